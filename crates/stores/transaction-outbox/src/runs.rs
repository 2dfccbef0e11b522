//! The messages that a reader has taken ahead of its cursor, as runs of consecutive indexes.
//!
//! A waiting or discarded message precedes each run, so their number does not grow with the messages that overtake a stuck one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::log::Amount;

/// By the first index of each run. No two runs touch. It is stored as it stands here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs(BTreeMap<u64, Amount>);

impl Runs {
    /// Adds a message that is in no run.
    pub fn insert(&mut self, index: u64, bytes: u64) {
        let following = self.0.remove(&(index + 1)).unwrap_or_default();
        let preceding =
            self.0.range(..index).next_back().filter(|(start, run)| *start + run.messages == index);
        let start = preceding.map_or(index, |(start, _)| *start);
        let run = self.0.entry(start).or_default();
        run.messages += 1 + following.messages;
        run.bytes += bytes + following.bytes;
    }

    /// Removes the run that starts at `index`.
    pub fn remove(&mut self, index: u64) -> Option<Amount> {
        self.0.remove(&index)
    }

    /// Keeps the runs for whose first index and end `keep` holds.
    pub fn retain(&mut self, keep: impl Fn(u64, u64) -> bool) {
        self.0.retain(|start, run| keep(*start, start.saturating_add(run.messages)));
    }

    /// The end of the run that contains `index`.
    pub fn end_of(&self, index: u64) -> Option<u64> {
        let (start, run) = self.0.range(..=index).next_back()?;
        Some(start + run.messages).filter(|end| index < *end)
    }

    /// The start of the first run from `index` on.
    pub fn next_start(&self, index: u64) -> Option<u64> {
        self.0.range(index..).next().map(|(start, _)| *start)
    }

    /// The first `count` runs.
    pub fn first(&self, count: usize) -> Runs {
        Runs(self.0.iter().take(count).map(|(start, run)| (*start, *run)).collect())
    }

    pub fn total(&self) -> Amount {
        Amount {
            messages: self.0.values().map(|run| run.messages).sum(),
            bytes: self.0.values().map(|run| run.bytes).sum(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
