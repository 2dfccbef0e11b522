//! Compares two systems that may both be changing.
//!
//! The two sides are never read at the same instant, and one may lag. So the first pass only finds suspects, which are read again:
//!
//! ```text
//!   suspect ──equal in a recheck──────────────────────▶ same
//!           ──unequal, and unchanged on both sides────▶ different
//!           ──still changing, or unreadable───────────▶ not compared
//!           ──deleted or expired on both sides────────▶ gone
//! ```

pub(crate) mod itself;
mod listing;
mod result;

use std::collections::{BTreeMap, BTreeSet};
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
    /// The primary of a Redis replica that lags, or has lost its link.
    Primary,
}

/// The result of reading both sides once.
#[derive(Debug, Default)]
pub(crate) struct Pass {
    pub(crate) suspects: BTreeMap<Item, Suspect>,
    /// The keys that both sides have, and that are equal.
    pub(crate) equal: BTreeSet<Item>,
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

/// What the passes so far have shown.
struct Rechecks {
    /// The items that have not been equal yet, each with the number of rechecks in a row that saw it unchanged.
    open: BTreeMap<Item, (Suspect, u32)>,
    /// The keys that were equal once.
    equal: u64,
    /// The keys that were unequal, and then on neither side.
    gone: Vec<Item>,
    left_out: Vec<String>,
}

pub(crate) async fn run(sides: &mut dyn Sides) -> Result<Comparison, Failure> {
    let mut rechecks = Rechecks::new(sides.compare(None).await?);
    for pause_ms in PAUSES_MS {
        if rechecks.is_settled() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let items: Vec<Item> = rechecks.open.keys().cloned().collect();
        rechecks.observe(sides.compare(Some(&items)).await?);
    }
    Ok(rechecks.conclude(sides.noun()))
}

pub(crate) fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Rechecks {
    fn new(Pass { suspects, equal, left_out }: Pass) -> Rechecks {
        let open = suspects.into_iter().map(|(item, suspect)| (item, (suspect, 0))).collect();
        Rechecks { open, equal: equal.len() as u64, gone: Vec::new(), left_out }
    }

    /// A suspect that was not one before has been equal once, and is ignored.
    fn observe(&mut self, mut pass: Pass) {
        self.open.retain(|item, (last, steady)| {
            let Some(suspect) = pass.suspects.remove(item) else {
                match item {
                    Item::Key { .. } if pass.equal.contains(item) => self.equal += 1,
                    // The end of a key does not undo a difference that has lasted.
                    Item::Key { .. } if *steady >= STEADY_RECHECKS => return true,
                    Item::Key { .. } => self.gone.push(item.clone()),
                    Item::Functions | Item::Databases | Item::Primary => {}
                }
                return false;
            };
            *steady = if suspect == *last { *steady + 1 } else { 0 };
            *last = suspect;
            true
        });
    }

    fn is_settled(&self) -> bool {
        self.open.values().all(|(_, steady)| *steady >= STEADY_RECHECKS)
    }

    fn conclude(self, noun: &'static str) -> Comparison {
        let Rechecks { open, equal, gone, left_out } = self;
        let mut comparison = Comparison { noun, equal, left_out, ..Comparison::default() };
        // A busy system always loses a few keys in this way. If it is most of them, too little was compared.
        if gone.len() as u64 > equal {
            let why = "it was never equal, and is now on neither side";
            comparison.undecided.extend(gone.into_iter().map(|item| (item, why.to_owned())));
        } else {
            comparison.gone = gone.len() as u64;
        }
        for (item, (suspect, steady)) in open {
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
            Item::Functions | Item::Databases | Item::Primary => None,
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
            Item::Primary => f.write_str("the source's primary"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is one pass over one key: `=` is equal, `?` is unreadable, `-` is on neither side, and a digit is the state of an unequal pair.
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
            ("1-", "incomplete"),
            ("111-", "incomplete"),
            ("11111-", "different"),
        ] {
            let mut passes = passes.chars().map(pass);
            let mut rechecks = Rechecks::new(passes.next().unwrap());
            passes.for_each(|pass| rechecks.observe(pass));
            let comparison = rechecks.conclude("key");
            assert_eq!(
                (comparison.verdict().word(), comparison.equal),
                (expected, (expected == "same").into())
            );
        }
    }

    #[test]
    fn a_key_that_is_gone_is_counted_apart() {
        let mut rechecks = Rechecks::new(Pass { equal: [Item::key("other")].into(), ..pass('1') });
        rechecks.observe(pass('-'));
        let comparison = rechecks.conclude("key");
        assert_eq!((comparison.verdict().word(), comparison.equal, comparison.gone), ("same", 1, 1));
    }

    fn pass(state: char) -> Pass {
        let suspect = match state {
            '=' => return Pass { equal: [Item::key("k")].into(), ..Pass::default() },
            '-' => return Pass::default(),
            '?' => Suspect::Unreadable(String::new()),
            state => Suspect::Differs { what: "", state: state.into() },
        };
        Pass { suspects: [(Item::key("k"), suspect)].into(), ..Pass::default() }
    }
}
