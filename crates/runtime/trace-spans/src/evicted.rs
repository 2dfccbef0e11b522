//! Remembers which traces have been evicted, so that one that goes on is known to be incomplete (LossIsKnown).
//!
//! Two generations of fingerprints bound the memory. Of a generation that is dropped, only the time of its last span remains.

use serde::{Deserialize, Serialize};

use crate::ids::TraceId;

/// 2^64 divided by the golden ratio.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
const FREE: u32 = 0;

/// What a process may have lost of a trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Whether it has evicted spans of the trace.
    pub is_evicted: bool,
    /// It cannot tell whether it had spans of the trace before this time.
    pub unknown_before_unix_ns: u64,
}

pub(crate) struct Evicted {
    current: Generation,
    previous: Generation,
    unknown_before_unix_ns: u64,
    /// Clients choose the ids, and must not be able to make them collide.
    seed: u64,
}

/// A hash set with linear probing, at most half full. It is on the path of every recorded span, where SipHash costs too much.
#[derive(Default)]
struct Generation {
    slots: Vec<u32>,
    count: usize,
    latest_unix_ns: u64,
}

impl Evicted {
    pub(crate) fn new(started_unix_ns: u64) -> Evicted {
        Evicted {
            current: Generation::default(),
            previous: Generation::default(),
            unknown_before_unix_ns: started_unix_ns,
            seed: rand::random(),
        }
    }

    pub(crate) fn insert(&mut self, id: TraceId, touched_unix_ns: u64, bytes_max: usize) {
        if 2 * self.current.count >= self.current.slots.len() {
            self.rotate(bytes_max);
        }
        let hash = self.hash(id);
        let current = &mut self.current;
        let index = current.position(hash);
        current.slots[index] = fingerprint(hash);
        current.count += 1;
        current.latest_unix_ns = current.latest_unix_ns.max(touched_unix_ns);
    }

    pub(crate) fn loss(&self, id: TraceId) -> Loss {
        let hash = self.hash(id);
        Loss {
            is_evicted: self.current.contains(hash) || self.previous.contains(hash),
            unknown_before_unix_ns: self.unknown_before_unix_ns,
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        (self.current.slots.len() + self.previous.slots.len()) * size_of::<u32>()
    }

    #[cold]
    fn rotate(&mut self, bytes_max: usize) {
        self.unknown_before_unix_ns = self.unknown_before_unix_ns.max(self.previous.latest_unix_ns);
        self.previous = std::mem::take(&mut self.current);
        self.current.slots = vec![FREE; (bytes_max / 2 / size_of::<u32>()).max(2)];
    }

    fn hash(&self, id: TraceId) -> u64 {
        let mix = |word: u64| {
            let product = u128::from(word) * u128::from(MULTIPLIER);
            product as u64 ^ (product >> 64) as u64
        };
        let id = u128::from_be_bytes(id.to_bytes());
        mix(mix(id as u64 ^ self.seed) ^ (id >> 64) as u64)
    }
}

impl Generation {
    fn contains(&self, hash: u64) -> bool {
        self.count > 0 && self.slots[self.position(hash)] != FREE
    }

    /// The slot that has the fingerprint, or else the free slot where it belongs.
    fn position(&self, hash: u64) -> usize {
        let mut index = (hash >> 32) as usize % self.slots.len();
        while self.slots[index] != FREE && self.slots[index] != fingerprint(hash) {
            index = (index + 1) % self.slots.len();
        }
        index
    }
}

fn fingerprint(hash: u64) -> u32 {
    hash as u32 | 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evicted_trace_is_remembered_or_lies_in_the_unknown_past() {
        let id = |number: u64| TraceId::from_bytes(&u128::from(number).to_be_bytes()).unwrap();
        let mut evicted = Evicted { seed: 1, ..Evicted::new(0) };
        (1..=1000).for_each(|number| evicted.insert(id(number), number, 1600));

        assert_eq!(evicted.size_bytes(), 1600);
        for number in 1..2000 {
            let expected = Loss { is_evicted: (801..=1000).contains(&number), unknown_before_unix_ns: 800 };
            assert_eq!(evicted.loss(id(number)), expected, "{number}");
        }
    }
}
