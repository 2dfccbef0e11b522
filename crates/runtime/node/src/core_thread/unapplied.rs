//! The committed entries that a leader has not applied yet, so that a renewal never overtakes the end of its lease.
//!
//! They are decoded only when a renewal has waited too long for them, and then each once.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consensus::{CommittedEntry, EntryKind};
use types::Slot;

#[derive(Default)]
pub(super) struct Unapplied {
    /// The payloads of the entries that have not been decoded.
    unread: VecDeque<(Slot, Bytes)>,
    /// The renewals that the other entries may undo, each with the last slot that does.
    undone: BTreeMap<Bytes, Slot>,
    /// The last slot that was noted.
    last: Slot,
}

impl Unapplied {
    pub(super) fn note(&mut self, first: Slot, entries: &[CommittedEntry]) {
        for (CommittedEntry { entry, .. }, slot) in entries.iter().zip(first.0..) {
            self.last = Slot(slot);
            if entry.kind == EntryKind::Commands {
                self.unread.push_back((self.last, entry.payload.clone()));
            }
        }
    }

    pub(super) fn forget(&mut self, applied: Slot) {
        while self.unread.front().is_some_and(|(slot, _)| *slot <= applied) {
            self.unread.pop_front();
        }
        self.undone.retain(|_, slot| *slot > applied);
    }

    /// Whether all entries up to `upto` are known, and no known entry may undo `renewal`. `undone_by` lists what a payload may undo.
    pub(super) fn may_overtake(
        &mut self,
        renewal: &Bytes,
        upto: Slot,
        undone_by: &dyn Fn(Bytes) -> Vec<Bytes>,
    ) -> bool {
        for (slot, payload) in self.unread.drain(..) {
            self.undone.extend(undone_by(payload).into_iter().map(|renewal| (renewal, slot)));
        }
        upto <= self.last && !self.undone.contains_key(renewal)
    }
}
