//! The state digests that this member's audits have computed, and their encoding for peers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use types::{Slot, Wire};

/// So many of the latest digests are kept.
const KEPT: usize = 16;

/// What this node has found, oldest first: what its state was at some slots.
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads an answer; an answer of another version says nothing.
pub(crate) fn found_by(answer: Bytes) -> BTreeMap<Slot, u128> {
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
        for number in 0..20u64 {
            digests.add(Slot(number), u128::from(number) << 70);
        }
        let found = found_by(digests.answer());
        assert_eq!(found.len(), KEPT);
        assert_eq!(found[&Slot(19)], 19 << 70);
        assert!(found_by(Bytes::from_static(b"another version")).is_empty());
    }
}
