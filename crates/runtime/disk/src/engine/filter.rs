//! A layer's Bloom filter. A lookup in a layer costs a dozen cache misses, and most keys that are read were written long before.
//!
//! A Bloom filter with all bits of a key in one word (Putze, Sanders and Singler, "Cache-, Hash- and Space-Efficient Bloom
//! Filters", 2007).

use std::sync::atomic::{AtomicU64, Ordering};

use storage::Space;

/// Words of 64 bits: about ten bits for each row of a full layer of the smallest rows.
const WORDS: usize = 1 << 14;

/// Spreads a checksum's 32 bits over 64: 2⁶⁴ divided by the golden ratio (Knuth, TAOCP 6.4).
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Debug)]
pub(super) struct Filter(Box<[AtomicU64]>);

impl Default for Filter {
    fn default() -> Filter {
        Filter((0..WORDS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Filter {
    /// The layer is going to have this key. Whoever has heard of that sees it here.
    pub(super) fn insert(&self, space: Space, key: &[u8]) {
        let (word, bits) = self.place(space, key);
        word.fetch_or(bits, Ordering::Relaxed);
    }

    /// The layer has no keys.
    pub(super) fn clear(&mut self) {
        self.0.iter_mut().for_each(|word| *word.get_mut() = 0);
    }

    /// Whether the layer may have this key.
    pub(super) fn may_have(&self, space: Space, key: &[u8]) -> bool {
        let (word, bits) = self.place(space, key);
        word.load(Ordering::Relaxed) & bits == bits
    }

    /// The key's word, and four bits of it.
    fn place(&self, Space(space): Space, key: &[u8]) -> (&AtomicU64, u64) {
        let hash = u64::from(crc32c::crc32c_append(space.into(), key)).wrapping_mul(SPREAD);
        let bits = [40, 46, 52, 58].iter().fold(0, |bits, shift| bits | 1 << (hash >> shift & 63));
        (&self.0[(hash >> 26) as usize % WORDS], bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_knows_every_key_that_it_was_told_of_and_few_others() {
        let filter = Filter::default();
        let key = |number: u32| format!("/registry/pods/{number}");
        let told = 0..50_000;
        told.clone().for_each(|number| filter.insert(Space(1), key(number).as_bytes()));
        assert!(told.clone().all(|number| filter.may_have(Space(1), key(number).as_bytes())));
        let taken = |space, numbers: std::ops::Range<u32>| {
            numbers.filter(|number| filter.may_have(Space(space), key(*number).as_bytes())).count()
        };
        // One in forty, by the paper's formula for 21 bits a key, and some more for sharing a word.
        assert!(taken(1, 50_000..100_000) < 2_000);
        assert!(taken(2, told) < 2_000);
    }
}
