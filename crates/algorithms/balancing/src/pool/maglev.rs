//! Maglev's lookup table (Eisenbud et al., NSDI 2016, §3.4), with weights as quotas of entries.
//!
//! Backends take turns in proportion to their weights. With equal turns, the heavy ones would share what the light ones leave, and
//! any change would reshuffle that.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use types::{ColdSort, Rng};

use super::backend::Backend;

/// A prime, so that every stride visits every entry.
const SIZE: usize = 65_537;
const EMPTY: u32 = u32::MAX;

#[derive(Debug)]
pub(super) struct Maglev {
    /// Backends' slots.
    entries: Vec<u32>,
}

/// One backend's walk through the table in the order of its preference.
struct Preference {
    slot: u32,
    next: usize,
    stride: usize,
    /// How many entries it still takes.
    quota: u64,
    /// The virtual time between its turns.
    period: u64,
}

impl Maglev {
    /// The table depends on the names and weights alone, not on the order of `backends`.
    pub(super) fn new<'a>(backends: impl Iterator<Item = &'a Backend>) -> Maglev {
        let mut turns = preferences(backends.collect());
        let mut entries = vec![EMPTY; if turns.is_empty() { 0 } else { SIZE }];
        let mut queue: BinaryHeap<_> =
            turns.iter().enumerate().map(|(index, turn)| Reverse((turn.period, index))).collect();
        while let Some(Reverse((time, index))) = queue.pop() {
            let turn = &mut turns[index];
            if turn.quota == 0 {
                continue;
            }
            while entries[turn.next] != EMPTY {
                turn.next = (turn.next + turn.stride) % SIZE;
            }
            entries[turn.next] = turn.slot;
            turn.quota -= 1;
            queue.push(Reverse((time + turn.period, index)));
        }
        Maglev { entries }
    }

    /// The slot for `hash`, and then those to fall back on.
    pub(super) fn walk(&self, hash: u64) -> impl Iterator<Item = usize> {
        let start = hash.checked_rem(self.entries.len() as u64).unwrap_or(0) as usize;
        let (before, after) = self.entries.split_at(start);
        after.iter().chain(before).map(|slot| *slot as usize)
    }
}

/// In the order of the names. The quotas add up to [`SIZE`].
fn preferences(mut backends: Vec<&Backend>) -> Vec<Preference> {
    backends.cold_sort_by(|a, b| a.member.name.cmp(&b.member.name));
    let total: u64 = backends.iter().map(|backend| u64::from(backend.weight())).sum();
    let preference = |backend: &&Backend| {
        let mut rng = Rng::new(backend.token);
        Preference {
            slot: backend.id.slot as u32,
            next: rng.below(SIZE as u64) as usize,
            stride: rng.between(1, SIZE as u64 - 1) as usize,
            quota: SIZE as u64 * u64::from(backend.weight()) / total,
            period: (1 << 44) / u64::from(backend.weight()),
        }
    };
    let mut preferences: Vec<Preference> = backends.iter().map(preference).collect();
    let remainder = SIZE as u64 - preferences.iter().map(|preference| preference.quota).sum::<u64>();
    for preference in preferences.iter_mut().take(remainder as usize) {
        preference.quota += 1;
    }
    preferences
}
