//! The client requests that a schedule can make at a chosen moment.

use super::{Fault, Timed};

/// The keys that scheduled requests can use. The first is the default.
pub const REQUEST_KEYS: [&str; 3] = ["cart", "a", "b"];
/// The kinds of lock that can be asked for. The first is the default.
pub const LOCK_KINDS: [&str; 3] = ["consensus", "token", "ticket"];
const VALUES: [&str; 8] = ["milk", "eggs", "tea", "rice", "jam", "figs", "salt", "oats"];

/// What a client asks of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// `write WHO [key=KEY]`: puts the next [`written_value`].
    Write {
        /// One of [`REQUEST_KEYS`].
        key: &'static str,
    },
    /// `read WHO [key=KEY]`.
    Read {
        /// One of [`REQUEST_KEYS`].
        key: &'static str,
    },
    /// `lock WHO [kind=KIND]`: asks for the lock, and holds it for the statement's duration once it is granted.
    Lock {
        /// One of [`LOCK_KINDS`].
        kind: &'static str,
    },
    /// `saga WHO [refuse=NODE]`: submits a saga.
    Saga {
        /// The service that refuses its step.
        refused_by: Option<types::NodeId>,
    },
}

impl Request {
    /// The word that begins its text.
    pub fn kind(self) -> &'static str {
        match self {
            Request::Write { .. } => "write",
            Request::Read { .. } => "read",
            Request::Lock { .. } => "lock",
            Request::Saga { .. } => "saga",
        }
    }
}

/// The value of the `write` that follows the statements `earlier`. The checkers need every write to have its own.
pub fn written_value(earlier: &[Timed]) -> String {
    let is_write =
        |timed: &&Timed| matches!(timed.fault, Fault::Request { request: Request::Write { .. }, .. });
    let count = earlier.iter().filter(is_write).count();
    let word = VALUES[count % VALUES.len()];
    match count / VALUES.len() {
        0 => word.to_owned(),
        round => format!("{word}{}", round + 1),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::schedule::Schedule;

    #[test]
    fn every_write_has_its_own_value() {
        let schedule: Schedule = "at 1s for 0s write n1\n".repeat(30).parse().unwrap();
        let values: BTreeSet<String> =
            (0..30).map(|count| written_value(&schedule.faults[..count])).collect();
        assert_eq!(values.len(), 30);
    }
}
