//! The identity of a history, and how a position relates to it (decision 45).
//!
//! ```text
//!   first   ●━━━━━━━┯━━━━━━┫          before the fork: an ancestor of `a`. After it: diverged, and lost to `a`
//!   a               ╰━━━━━━━━━━━▶
//! ```
//!
//! All of it is stored as JSON, so fields may be added but not renamed. Nothing here reads a clock.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A position in an older history is [`Relation::Unknown`].
const ANCESTORS_MAX: usize = 16;
/// The low bits of an id. The others are the milliseconds since 1970.
const RANDOM_BITS: u32 = 22;

/// 16 hexadecimal digits. An id is greater than its parent's, and ids of unrelated forks are in the order of their clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline)]
pub struct HistoryId(pub u64);

/// What a cluster's data has come from. Until its first fork, a cluster has the id 0 and no ancestors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct History {
    /// Drawn at the fork that began it.
    pub id: HistoryId,
    /// The history since which the cluster's logs have lost no entry. A restore only appends to them.
    pub log: HistoryId,
    /// Its parent comes first.
    pub ancestors: Vec<Ancestor>,
    /// Whether it counts as an exercise, which takes the place of no other cluster's history until it is promoted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_drill: bool,
}

/// A history that another has forked from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Ancestor {
    /// Its id.
    pub id: HistoryId,
    /// Its writes after this time may be lost, in milliseconds since 1970. Null if that time is not known.
    pub until_ms: Option<i64>,
}

/// What something that outlives a history remembers of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// A backup or an id: its [`History::id`], and its time if that is known.
    Moment(HistoryId, Option<i64>),
    /// The cursors of a mirror or an archive: the [`History::log`] that they were read from.
    Log(HistoryId),
}

/// How a [`Position`] relates to a [`History`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// It is in that history.
    Same,
    /// It is in an earlier one, and no fork has lost it.
    Ancestor,
    /// It is in a part of an earlier one that a fork has left behind.
    Diverged,
    /// Nothing tells.
    Unknown,
}

impl History {
    /// How `position` relates to this history. All clusters begin with the same id, so the caller must know that both are of one cluster
    /// or its successors.
    pub fn relation_of(&self, position: Position) -> Relation {
        let ancestor = |id| self.ancestors.iter().find(|ancestor| ancestor.id == id);
        match position {
            Position::Moment(id, _) | Position::Log(id) if id == self.id => Relation::Same,
            Position::Log(id) if id == self.log => Relation::Ancestor,
            Position::Log(id) => ancestor(id).map_or(Relation::Unknown, |_| Relation::Diverged),
            Position::Moment(id, time_ms) => match time_ms.zip(ancestor(id).and_then(|it| it.until_ms)) {
                Some((time_ms, until_ms)) if time_ms <= until_ms => Relation::Ancestor,
                Some(_) => Relation::Diverged,
                None => Relation::Unknown,
            },
        }
    }

    /// An id for a child. It is greater than this history's, even if the clock is behind.
    pub fn next_id(&self, now_ms: i64, random: u64) -> HistoryId {
        let time_ms = now_ms.max(0).cast_unsigned().max((self.id.0 >> RANDOM_BITS) + 1);
        HistoryId(time_ms.min(u64::MAX >> RANDOM_BITS) << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS))
    }

    /// The history `id`, which has this one's writes up to `until_ms`, and logs of its own.
    #[must_use]
    pub fn child(&self, id: HistoryId, until_ms: Option<i64>) -> History {
        // A restore can go back past earlier forks. An unknown time is less than any other.
        let earlier = self.ancestors.iter().map(|it| Ancestor { until_ms: it.until_ms.min(until_ms), ..*it });
        let ancestors = [Ancestor { id: self.id, until_ms }].into_iter().chain(earlier);
        History { id, log: id, ancestors: ancestors.take(ANCESTORS_MAX).collect(), is_drill: self.is_drill }
    }
}

impl Relation {
    /// Whether the history has all that the position has. Only then may anything be presumed or discarded.
    pub fn is_contained(self) -> bool {
        matches!(self, Relation::Same | Relation::Ancestor)
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for HistoryId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<HistoryId, ParseIntError> {
        u64::from_str_radix(text, 16).map(HistoryId)
    }
}

impl TryFrom<String> for HistoryId {
    type Error = ParseIntError;

    fn try_from(text: String) -> Result<HistoryId, ParseIntError> {
        text.parse()
    }
}

impl From<HistoryId> for String {
    fn from(id: HistoryId) -> String {
        id.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::Position::{Log, Moment};
    use super::*;

    #[test]
    fn only_what_no_fork_has_left_behind_is_contained() {
        let [first, a, b, sibling] = [0, 1, 2, 3].map(HistoryId);
        let repaired = History::default().child(a, Some(100));
        let restored = |until_ms| History { log: a, ..repaired.child(b, until_ms) };
        for (history, position, expected) in [
            (repaired.clone(), Moment(a, None), Relation::Same),
            (repaired.clone(), Moment(first, Some(100)), Relation::Ancestor),
            (repaired.clone(), Moment(first, Some(101)), Relation::Diverged),
            (repaired.clone(), Moment(first, None), Relation::Unknown),
            (repaired.clone(), Moment(sibling, Some(1)), Relation::Unknown),
            (repaired.clone(), Log(a), Relation::Same),
            (repaired.clone(), Log(first), Relation::Diverged),
            (History::default(), Log(a), Relation::Unknown),
            (restored(Some(200)), Log(a), Relation::Ancestor),
            (restored(Some(200)), Moment(first, Some(150)), Relation::Diverged),
            (restored(Some(50)), Moment(first, Some(70)), Relation::Diverged),
            (restored(None), Moment(first, Some(70)), Relation::Unknown),
        ] {
            assert_eq!(history.relation_of(position), expected, "{position:?} in {history:?}");
        }
    }

    #[test]
    fn ids_rise_with_the_clock_and_against_it() {
        const NOW_MS: i64 = 1_800_000_000_000;
        let first = History::default();
        let child = first.child(first.next_id(NOW_MS, u64::MAX), None);
        assert!(first.next_id(NOW_MS + 1, 0) > child.id);
        assert!(child.next_id(NOW_MS - 60_000, 0) > child.id);
    }

    #[test]
    fn the_stored_form_has_no_number_that_json_would_round() {
        let history = History::default().child(HistoryId(u64::MAX), Some(7));
        let json = r#"{"id":"ffffffffffffffff","log":"ffffffffffffffff","ancestors":[{"id":"0000000000000000","until_ms":7}]}"#;
        assert_eq!(serde_json::to_string(&history).unwrap(), json);
        assert_eq!(serde_json::from_str::<History>(json).unwrap(), history);
    }
}
