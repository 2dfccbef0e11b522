//! Deadlines: which of them holds, and what it removes.
//!
//! **The rule.** A deadline removes all that was written before it, unless it was extended in time. A write that sets a later deadline
//! extends it, and so does one that leaves the key without a deadline. A write that comes after the deadline stays.
//!
//! Reads only hide what has expired. It is removed by the next write to the key, or by `reaper` once all members agree.
//! Such a write may not have seen all that came before the deadline, so it leaves an `Item::Lapsed`, which only `reaper` removes.

use types::WallTime;

use crate::counter::Total;
use crate::entry::{Entry, Item};
use crate::record::Record;
use crate::version::VersionVector;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    At(WallTime),
    Never,
}

/// A write's say on when the key expires. It holds from the timestamp of its entry on.
struct Claim<'a> {
    entry: &'a Entry,
    end: End,
    subject: Subject,
}

/// Which values of a string a claim has seen.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    /// The latest one, which Redis clients read.
    Winner,
    /// Only those that have lost to a concurrent one. It has no say on the winner.
    Losers,
    /// None of those that the key has.
    Other,
}

/// What [`Record::take_expired`] has removed.
pub(crate) struct Expired {
    /// The last deadline that has taken effect.
    pub until: WallTime,
    pub entries: Vec<Entry>,
}

impl Record {
    /// When the key expires, if it does.
    pub fn deadline(&self) -> Option<WallTime> {
        self.last_end().filter(|_| !self.is_empty())
    }

    /// The [sweep time](Record::sweep_time), if the whole key expires then. It needs none of the members or fields.
    pub(crate) fn end_of_key(&self) -> Option<WallTime> {
        self.last_end().filter(|end| self.sweep_time() == Some(*end))
    }

    fn last_end(&self) -> Option<WallTime> {
        let claims = self.claims();
        let counted = claims.iter().filter(|it| !it.entry.is_lapsed() && it.subject != Subject::Losers);
        counted.map(|claim| claim.end).max()?.time()
    }

    /// Removes what has expired once the time `passed` has come.
    pub fn expire(&mut self, passed: WallTime) {
        self.take_expired(passed);
    }

    /// The first time at which [`Record::expire`] removes something, if only the mark of a lapsed deadline.
    pub(crate) fn sweep_time(&self) -> Option<WallTime> {
        let claims = self.claims();
        claims.iter().filter_map(|claim| claim.extended(&claims)).min()
    }

    /// The first time at which a deadline takes effect that no write has acted on yet.
    pub(crate) fn due(&self) -> Option<WallTime> {
        let claims = self.claims();
        claims.iter().filter(|it| !it.entry.is_lapsed()).filter_map(|claim| claim.extended(&claims)).min()
    }

    pub(crate) fn is_due(&self, passed: WallTime) -> bool {
        self.due().is_some_and(|due| due <= passed)
    }

    /// `passed`, or a later time that an earlier writer has found to have passed.
    pub(crate) fn time_passed(&self, passed: WallTime) -> WallTime {
        self.entries.iter().filter(|it| it.is_lapsed()).map(|it| it.timestamp).fold(passed, WallTime::max)
    }

    pub(crate) fn take_expired(&mut self, passed: WallTime) -> Option<Expired> {
        let passed = self.time_passed(passed);
        let claims = self.claims();
        let end_of = |claim: &Claim<'_>| claim.extended(&claims).filter(|at| *at <= passed);
        let until = claims.iter().filter_map(end_of).max()?;
        let has_winner_expired =
            claims.iter().any(|it| it.subject == Subject::Winner && end_of(it).is_some());
        let has_ended =
            |it: &&Claim<'_>| end_of(it).is_some() || (has_winner_expired && it.subject == Subject::Losers);

        let mut ended = Vec::new();
        let mut all_seen = VersionVector::default();
        let mut all_totals = Vec::new();
        for claim in claims.iter().filter(has_ended) {
            ended.push(claim.entry.dot);
            if let Item::Deadline { seen, totals, .. } = &claim.entry.item {
                all_seen.merge(seen);
                all_totals.extend_from_slice(totals);
            }
        }
        let has_expired = |entry: &Entry| match entry.item {
            Item::Reset { .. } => false,
            Item::Deadline { .. } | Item::Lapsed => ended.contains(&entry.dot),
            // A string's value comes with its own deadline, or with none.
            Item::Value { field: None, .. } => has_winner_expired || all_seen.covers(entry.dot),
            _ => all_seen.covers(entry.dot) || entry.timestamp < until,
        };
        all_totals.retain(|total| self.entries.iter().any(|it| total.is_carried_by(it) && !has_expired(it)));
        let digest = (!all_totals.is_empty()).then(|| self.digest(&until.0.to_be_bytes()));
        let entries = self.entries.extract_if(.., |entry| has_expired(entry)).collect();
        if let Some(digest) = digest {
            self.add_resets(digest, until, all_totals);
        }
        Some(Expired { until, entries })
    }

    /// The replica id is a digest of the record, so all replicas that expire the same record add the same entries.
    fn add_resets(&mut self, digest: u64, timestamp: WallTime, totals: Vec<Total>) {
        for total in totals {
            let dot = self.clock.advance(digest);
            self.entries.push(Entry { dot, timestamp, item: Item::Reset { total } });
        }
        self.entries.sort_by_key(|entry| entry.dot);
    }

    fn claims(&self) -> Vec<Claim<'_>> {
        if !self.entries.iter().any(|entry| entry.is_deadline() || entry.is_lapsed()) {
            return Vec::new();
        }
        let siblings = || self.entries.iter().filter(|entry| entry.is_sibling());
        let winner = siblings().max_by_key(|entry| entry.rank());
        let subject_of = |seen: &VersionVector| match winner {
            Some(winner) if seen.covers(winner.dot) => Subject::Winner,
            Some(_) if siblings().any(|it| seen.covers(it.dot)) => Subject::Losers,
            _ => Subject::Other,
        };
        let mut claims = Vec::new();
        let mut unseen: Vec<&Entry> = siblings().collect();
        for entry in &self.entries {
            match &entry.item {
                Item::Deadline { at, seen, .. } => {
                    unseen.retain(|sibling| !seen.covers(sibling.dot));
                    claims.push(Claim {
                        entry,
                        end: at.map_or(End::Never, End::At),
                        subject: subject_of(seen),
                    });
                }
                Item::Lapsed => {
                    claims.push(Claim { entry, end: End::At(entry.timestamp), subject: Subject::Other });
                }
                _ => {}
            }
        }
        // A value that no deadline has seen was written without one.
        let has_winner = claims.iter().any(|claim| claim.subject == Subject::Winner);
        let subject = if has_winner { Subject::Losers } else { Subject::Winner };
        let lasting = unseen.into_iter().min_by_key(|entry| entry.rank());
        claims.extend(lasting.map(|entry| Claim { entry, end: End::Never, subject }));
        claims
    }
}

impl End {
    fn time(self) -> Option<WallTime> {
        match self {
            End::At(at) => Some(at),
            End::Never => None,
        }
    }
}

impl Claim<'_> {
    /// When it takes effect, after all extensions that were made in time.
    fn extended(&self, claims: &[Claim<'_>]) -> Option<WallTime> {
        let has_say = |other: &Claim<'_>| self.subject != Subject::Winner || other.subject != Subject::Losers;
        let mut at = self.end.time()?;
        while let Some(later) =
            claims.iter().find(|it| has_say(it) && it.entry.timestamp < at && End::At(at) < it.end)
        {
            at = later.end.time()?;
        }
        Some(at)
    }
}
