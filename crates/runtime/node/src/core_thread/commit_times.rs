//! When the entries that are being applied were committed, for the traces of writes and for the queue.

use std::collections::VecDeque;

use types::{Slot, Time};

use crate::inputs::ApplyInput;

/// For each run of entries that waits to be applied: the slot after it, and when it was passed to the lender.
#[derive(Default)]
pub(super) struct CommitTimes(VecDeque<(Slot, Time)>);

impl CommitTimes {
    pub(super) fn note(&mut self, now: Time, inputs: &[ApplyInput]) {
        for input in inputs {
            if let ApplyInput::Committed { first, entries, .. } = input {
                self.0.push_back((first.plus(entries.len() as u64), now));
            }
        }
    }

    pub(super) fn of(&self, slot: Slot) -> Option<Time> {
        let index = self.0.partition_point(|(end, _)| *end <= slot);
        self.0.get(index).map(|(_, time)| *time)
    }

    #[inline]
    pub(super) fn oldest(&self) -> Option<Time> {
        self.0.front().map(|(_, time)| *time)
    }

    pub(super) fn forget(&mut self, applied: Slot) {
        while self.0.front().is_some_and(|(end, _)| *end <= applied.next()) {
            self.0.pop_front();
        }
    }
}
