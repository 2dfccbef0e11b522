//! Compares two systems that may both be changing.
//!
//! The two sides are never read at the same instant, and one may lag. So the first pass only finds suspects, which are read again:
//!
//! ```text
//!   suspect ──equal in a recheck──────────────────────▶ same
//!           ──unequal, and unchanged on both sides────▶ different
//!           ──still changing, or unreadable───────────▶ not compared
//! ```

mod listing;
mod result;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use report::failure::Failure;

use crate::assessment::excerpt;
pub(crate) use listing::{Listing, differences};
use result::Comparison;

/// The pause before each recheck.
const PAUSES_MS: [u64; 10] = [250, 500, 1000, 1000, 500, 500, 500, 500, 1000, 1000];
/// A difference counts once it has lasted through so many rechecks, which is longer than a working follower lags.
const STEADY_RECHECKS: u32 = 4;

pub(crate) const ONLY_IN_SOURCE: &str = "only the source has it";
pub(crate) const ONLY_IN_ALTHING: &str = "only Althing has it";

/// A source and a keyspace.
pub(crate) trait Sides {
    /// What an item is called, such as "key".
    fn noun(&self) -> &'static str;

    /// Reads and compares everything, or at least the given items.
    fn compare<'a>(&'a mut self, only: Option<&'a [Item]>) -> LocalBoxFuture<'a, Result<Pass, Failure>>;
}

/// Something that is compared as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Item {
    /// A key or a node. Only Redis has other databases than 0.
    Key { db: u32, name: Vec<u8> },
    /// All of Redis' function libraries.
    Functions,
    /// The databases of a Redis that cannot be listed.
    Databases,
}

/// The result of reading both sides once.
#[derive(Debug, Default)]
pub(crate) struct Pass {
    /// How many keys are on either side.
    pub(crate) keys: u64,
    pub(crate) suspects: BTreeMap<Item, Suspect>,
    /// What a comparison of this system leaves out.
    pub(crate) left_out: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Suspect {
    /// `state` is a digest of both sides, which shows whether either changes.
    Differs { what: &'static str, state: u64 },
    /// With the reason.
    Unreadable(String),
}

/// The items that have not been equal yet, each with the number of rechecks in a row that saw it unchanged.
struct Rechecks(BTreeMap<Item, (Suspect, u32)>);

pub(crate) async fn run(sides: &mut dyn Sides) -> Result<Comparison, Failure> {
    let Pass { keys, suspects, left_out } = sides.compare(None).await?;
    let mut rechecks = Rechecks::new(suspects);
    for pause_ms in PAUSES_MS {
        if rechecks.is_settled() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let items: Vec<Item> = rechecks.0.keys().cloned().collect();
        rechecks.observe(sides.compare(Some(&items)).await?.suspects);
    }
    Ok(rechecks.conclude(sides.noun(), keys, left_out))
}

pub(crate) fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Rechecks {
    fn new(suspects: BTreeMap<Item, Suspect>) -> Rechecks {
        Rechecks(suspects.into_iter().map(|(item, suspect)| (item, (suspect, 0))).collect())
    }

    /// A suspect that was not one before has been equal once, and is ignored.
    fn observe(&mut self, mut suspects: BTreeMap<Item, Suspect>) {
        self.0.retain(|item, (last, steady)| {
            let Some(suspect) = suspects.remove(item) else { return false };
            *steady = if suspect == *last { *steady + 1 } else { 0 };
            *last = suspect;
            true
        });
    }

    fn is_settled(&self) -> bool {
        self.0.values().all(|(_, steady)| *steady >= STEADY_RECHECKS)
    }

    fn conclude(self, noun: &'static str, keys: u64, left_out: Vec<String>) -> Comparison {
        let unequal = self.0.keys().filter(|item| matches!(item, Item::Key { .. })).count() as u64;
        let mut comparison =
            Comparison { noun, equal: keys.saturating_sub(unequal), left_out, ..Comparison::default() };
        for (item, (suspect, steady)) in self.0 {
            match suspect {
                Suspect::Differs { what, .. } if steady >= STEADY_RECHECKS => {
                    comparison.different.push((item, what.to_owned()))
                }
                Suspect::Differs { .. } => {
                    comparison.undecided.push((item, "it kept changing, and was never equal".to_owned()))
                }
                Suspect::Unreadable(why) => comparison.undecided.push((item, why)),
            }
        }
        comparison
    }
}

impl Item {
    pub(crate) fn key(name: impl AsRef<[u8]>) -> Item {
        Item::Key { db: 0, name: name.as_ref().to_vec() }
    }

    pub(crate) fn name(&self) -> Option<&[u8]> {
        match self {
            Item::Key { name, .. } => Some(name),
            Item::Functions | Item::Databases => None,
        }
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Key { db: 0, name } => write!(f, "\"{}\"", excerpt(name)),
            Item::Key { db, name } => write!(f, "\"{}\" in database {db}", excerpt(name)),
            Item::Functions => f.write_str("the function libraries"),
            Item::Databases => f.write_str("further databases"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is one pass over one key: `=` is equal, `?` is unreadable, and a digit is the state of an unequal pair.
    #[test]
    fn only_a_steady_difference_is_reported_and_only_an_equal_key_is_the_same() {
        for (passes, expected) in [
            ("=", "same"),
            ("=1111", "same"),
            ("1=", "same"),
            ("1234=6789", "same"),
            ("11111", "different"),
            ("1233333", "different"),
            ("1111", "incomplete"),
            ("111112", "incomplete"),
            ("123456789", "incomplete"),
            ("?????", "incomplete"),
            ("?=", "same"),
        ] {
            let mut passes = passes.chars().map(|state| match state {
                '=' => BTreeMap::new(),
                '?' => [(Item::key("k"), Suspect::Unreadable(String::new()))].into(),
                state => [(Item::key("k"), Suspect::Differs { what: "", state: state.into() })].into(),
            });
            let mut rechecks = Rechecks::new(passes.next().unwrap());
            passes.for_each(|suspects| rechecks.observe(suspects));
            let comparison = rechecks.conclude("key", 1, Vec::new());
            assert_eq!(
                (comparison.verdict().word(), comparison.equal),
                (expected, (expected == "same").into())
            );
        }
    }
}
