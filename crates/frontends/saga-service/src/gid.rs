//! The gids that `newGid` assigns. They tell when, and in which history of the cluster, they were assigned.
//!
//! ```text
//!   z 1a32f1c7b40 3fa2c1 9c0e5d7a41b286      a mark, the time, the end of the history's id, and random digits
//! ```
//!
//! They have 32 characters, as dtm's own have at most, since services store them in columns and in the ids of XA branches.

use saga_core::Millis;
use service_kit::fork::HistoryId;

/// No hexadecimal digit, so that a UUID is not taken for an assigned gid.
const MARK: char = 'z';
const TIME_DIGITS: usize = 11;
/// These are random bits of the id.
const HISTORY_DIGITS: usize = 6;
const RANDOM_DIGITS: usize = 14;

/// What an assigned gid says about itself.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Assigned {
    pub at: Millis,
    history: u64,
}

impl Assigned {
    pub(crate) fn new(at: Millis, history: HistoryId) -> Assigned {
        Assigned { at: last_digits(at, TIME_DIGITS), history: last_digits(history.0, HISTORY_DIGITS) }
    }

    /// `None` for a gid that a client has chosen. An assigned one may follow its user's prefix.
    pub(crate) fn of(gid: &str) -> Option<Assigned> {
        let (_, digits) = gid.rsplit_once(MARK)?;
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if digits.len() != TIME_DIGITS + HISTORY_DIGITS + RANDOM_DIGITS || !digits.bytes().all(is_digit) {
            return None;
        }
        let (at, rest) = digits.split_at(TIME_DIGITS);
        Some(Assigned {
            at: u64::from_str_radix(at, 16).ok()?,
            history: u64::from_str_radix(&rest[..HISTORY_DIGITS], 16).ok()?,
        })
    }

    pub(crate) fn to_gid(&self, random: u64) -> String {
        let (Assigned { at, history }, random) = (self, last_digits(random, RANDOM_DIGITS));
        format!("{MARK}{at:0TIME_DIGITS$x}{history:0HISTORY_DIGITS$x}{random:0RANDOM_DIGITS$x}")
    }

    pub(crate) fn is_of(&self, history: HistoryId) -> bool {
        self.history == last_digits(history.0, HISTORY_DIGITS)
    }
}

fn last_digits(number: u64, count: usize) -> u64 {
    number & ((1 << (4 * count)) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assigned_gid_is_recognised_after_any_prefix() {
        let assigned = Assigned::new(1_800_000_000_000, HistoryId(0x1234_5678_9abc_def0));
        let gid = assigned.to_gid(u64::MAX);
        assert_eq!(gid, "z1a3185c5000bcdef0ffffffffffffff");
        for prefix in ["", "zoé-"] {
            assert_eq!(Assigned::of(&format!("{prefix}{gid}")).as_ref(), Some(&assigned));
        }
    }

    #[test]
    fn a_clients_own_gid_says_nothing() {
        let uuid = "0f8fad5bd9cb469fa16570867728950e";
        for gid in [uuid, &format!("xyz{uuid}"), "z", "order-7", "z+a3185c5000bcdef0ffffffffffffff"] {
            assert_eq!(Assigned::of(gid), None, "{gid}");
        }
    }
}
