//! The committed entries that a leader has not applied yet, so that a renewal never overtakes the end of its lease.
//!
//! They are decoded only when a renewal has waited too long for them, and then each once.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use consensus::{CommittedEntry, EntryKind};
use types::Slot;

use crate::binding::Undone;

#[derive(Default)]
pub(super) struct Unapplied {
    /// The payloads of the entries that have not been decoded.
    unread: VecDeque<(Slot, Bytes)>,
    /// The subjects that the other entries may end, each with the last slot that does.
    undone: BTreeMap<Bytes, Slot>,
    undone_ranges: Vec<(Range<Bytes>, Slot)>,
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
        if !self.undone.is_empty() {
            self.undone.retain(|_, slot| *slot > applied);
        }
        self.undone_ranges.retain(|(_, slot)| *slot > applied);
    }

    /// Whether all entries up to `upto` are known, and no known entry may end one of `subjects`. `undone_by` lists what a payload may end.
    pub(super) fn may_overtake(
        &mut self,
        subjects: &[Bytes],
        upto: Slot,
        undone_by: &dyn Fn(Bytes) -> Vec<Undone>,
    ) -> bool {
        for (slot, payload) in self.unread.drain(..) {
            for undone in undone_by(payload) {
                match undone {
                    Undone::One(subject) => self.undone.extend([(subject, slot)]),
                    Undone::Range(subjects) => self.undone_ranges.push((subjects, slot)),
                }
            }
        }
        let is_undone = |subject: &Bytes| {
            self.undone.contains_key(subject)
                || self.undone_ranges.iter().any(|(range, _)| range.contains(subject))
        };
        upto <= self.last && !subjects.iter().any(is_undone)
    }
}
