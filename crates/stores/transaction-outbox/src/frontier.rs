//! How far a subscriber has come in each key.
//!
//! A stuck key splits the delivered messages into more runs than can be stored. A frontier names them in one entry for each waiting
//! key, so a new leader reads them again but does not repeat their calls. An old frontier stays true, and merely covers less.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Stands for a message's key, also in stored rows. Keys that collide merely wait for each other.
pub type KeyHash = u64;

/// It is stored as it stands here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frontier {
    /// The messages that it describes.
    pub indexes: Range<u64>,
    /// The oldest of them that waits, for each key that has one.
    pub waiting: BTreeMap<KeyHash, u64>,
}

impl Frontier {
    /// Whether this message, which must not be parked, is known to be delivered, set aside or discarded.
    pub fn has_passed(&self, index: u64, key: KeyHash) -> bool {
        self.indexes.contains(&index) && self.waiting.get(&key).is_none_or(|oldest| index < *oldest)
    }
}

/// The messages without a key count as one key.
pub fn hash(key: Option<&str>) -> KeyHash {
    key.map_or(0, |key| {
        u64::from_be_bytes(Sha256::digest(key)[..8].try_into().expect("the slice has 8 bytes"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number is the start of SHA-256("abc") in FIPS 180.
    #[test]
    fn a_stored_frontier_keeps_its_meaning() {
        let stored = format!(
            r#"{{"indexes":{{"start":2,"end":6}},"waiting":{{"0":2,"{}":4}}}}"#,
            0xba78_16bf_8f01_cfea_u64
        );
        let frontier: Frontier = serde_json::from_str(&stored).unwrap();
        let passed = |key| Vec::from_iter((0..9).filter(|index| frontier.has_passed(*index, hash(key))));
        assert_eq!([None, Some("abc"), Some("x")].map(passed), [vec![], vec![2, 3], vec![2, 3, 4, 5]]);
    }
}
