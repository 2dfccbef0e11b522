//! A coordinator's row in a database's marker table, and what another coordinator concludes from it.

use std::fmt;

use service_kit::fork::HistoryId;

use crate::fence::Progress;

/// Says how far a leader had durably written. Each true successor of that leader has all those writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    pub family: u64,
    pub history: HistoryId,
    pub origin: u64,
    pub progress: Progress,
}

/// Who has written a claim with the reader's own origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    /// The reader, or a leader before it.
    Own,
    /// A twin that came after the reader, or the reader's successor.
    Newcomer,
    /// A twin that was there first, or the reader's successor.
    Original,
}

impl Claim {
    /// Starts the claims of a cluster and all its forks.
    pub fn prefix(family: u64) -> String {
        format!("claim-{family:016x}-")
    }

    /// Reads what `Display` wrote.
    pub fn parse(row: &str) -> Option<Claim> {
        let mut numbers = row.split('-').skip(1);
        let mut next = || u64::from_str_radix(numbers.next()?, 16).ok();
        let claim = Claim {
            family: next()?,
            history: HistoryId(next()?),
            origin: next()?,
            progress: Progress { epoch: next()?, holder: next()?, writes: next()? },
        };
        (claim.to_string() == row).then_some(claim)
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Claim { family, history, origin, progress: Progress { epoch, holder, writes } } = self;
        write!(f, "{}{:x}-{origin:x}-{epoch:x}-{holder:x}-{writes:x}", Claim::prefix(*family), history.0)
    }
}

impl Author {
    /// `has_claimed`: whether the reader has written a claim to this database in its `current` epoch.
    pub fn of(found: Progress, current: Progress, earlier: &[Progress], has_claimed: bool) -> Author {
        match earlier.iter().chain([&current]).find(|known| known.epoch == found.epoch) {
            Some(known) if known.holder == found.holder && found.writes <= known.writes => Author::Own,
            // The database was out of reach for many epochs, or has gone back in time.
            None if found.epoch < current.epoch => Author::Own,
            _ if has_claimed && (found.epoch, found.holder) > (current.epoch, current.holder) => {
                Author::Newcomer
            }
            _ => Author::Original,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Author::{Newcomer, Original, Own};
    use super::*;

    #[test]
    fn only_a_write_that_the_reader_lacks_shows_a_twin() {
        let at = |epoch, holder, writes| Progress { epoch, holder, writes };
        for (what, found, before_own_claim, after) in [
            ("its own claim", at(5, 50, 2), Own, Own),
            ("the last write of a dead leader", at(4, 40, 9), Own, Own),
            ("a forgotten epoch", at(1, 10, 99), Own, Own),
            ("a leader that has gone on", at(4, 40, 10), Original, Original),
            ("a clone of the running process", at(5, 50, 4), Original, Original),
            ("another leader of an earlier epoch", at(4, 41, 0), Original, Original),
            ("a later epoch", at(6, 1, 0), Original, Newcomer),
            ("a tie that it wins", at(5, 51, 0), Original, Newcomer),
            ("a tie that it loses", at(5, 49, 0), Original, Original),
        ] {
            let authors = [false, true].map(|it| Author::of(found, at(5, 50, 3), &[at(4, 40, 9)], it));
            assert_eq!(authors, [before_own_claim, after], "{what}");
        }
    }

    #[test]
    fn the_format_is_stable_and_strict() {
        let row = "claim-0000000000000001-0-2-3-4-a";
        assert_eq!(Claim::parse(row).unwrap().progress, Progress { epoch: 3, holder: 4, writes: 10 });
        assert_eq!(Claim::parse(&format!("{row}-'")), None);
    }
}
