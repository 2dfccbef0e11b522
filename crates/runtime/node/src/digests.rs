//! The state digests that this member's audits have computed, and their encoding for peers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use types::sync::lock;
use types::{Slot, Wire};

/// How many of the latest digests are kept. A member of release 0.6.0 never hurries, and may finish one audit while this one does dozens.
const KEPT: usize = 256;

/// The digests of this replica's state with their slots, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Digests(Mutex<VecDeque<(Slot, u128)>>);

impl Digests {
    pub(crate) fn add(&self, slot: Slot, digest: u128) {
        let mut found = self.lock();
        found.push_back((slot, digest));
        if found.len() > KEPT {
            found.pop_front();
        }
    }

    pub(crate) fn all(&self) -> Vec<(Slot, u128)> {
        self.lock().iter().copied().collect()
    }

    /// The answer to a peer's audit.
    pub(crate) fn answer(&self) -> Bytes {
        let mut out = Vec::new();
        for (slot, digest) in self.lock().iter() {
            slot.encode(&mut out);
            digest.encode(&mut out);
        }
        out.into()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Slot, u128)>> {
        lock(&self.0)
    }
}

/// Decodes a peer's digests. Bytes in an unknown format yield none.
pub(crate) fn decode_digests(answer: Bytes) -> BTreeMap<Slot, u128> {
    let mut input = types::Reader::new(answer);
    let mut found = BTreeMap::new();
    while let (Ok(slot), Ok(digest)) = (Slot::decode(&mut input), u128::decode(&mut input)) {
        found.insert(slot, digest);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_survive_the_trip_and_others_say_nothing() {
        let digests = Digests::default();
        for number in 0..300u64 {
            digests.add(Slot(number), u128::from(number) << 70);
        }
        let found = decode_digests(digests.answer());
        assert_eq!(found.len(), KEPT);
        assert_eq!(found[&Slot(299)], 299 << 70);
        assert!(decode_digests(Bytes::from_static(b"another version")).is_empty());
    }
}
