//! Keeps committed entries in the log until they are archived or mirrored, although the core has compacted them.
//!
//! The core does not know of this. Only the `CompactTo` that reaches the disk is lowered, and made up for later.
//!
//! **Invariant** (`BacklogIsBounded`): nothing is kept once the unarchived entries exceed the limit, or while the disk is short.

use std::collections::VecDeque;

use storage::LogOp;
use types::Slot;

/// The size of the backlog is known to within this fraction of its limit.
const MARKS: u64 = 64;

/// The disk thread's account of the entries that are not archived.
#[derive(Debug)]
pub(crate) struct Backlog {
    /// 0 keeps nothing.
    bytes_max: u64,
    archived: Slot,
    /// A compaction that the core has asked for, and that is not complete on the disk.
    deferred: Option<Slot>,
    /// Runs of unarchived entries, each with its last slot and its size.
    runs: VecDeque<(Slot, u64)>,
}

impl Backlog {
    /// For a log that ends at `last` and has `size_bytes`. All of it counts as unarchived at first.
    pub(crate) fn new(bytes_max: u64, last: Slot, size_bytes: u64) -> Backlog {
        Backlog { bytes_max, archived: Slot::ZERO, deferred: None, runs: [(last, size_bytes)].into() }
    }

    /// Entries up to `slot` may go. The entry in that slot stays, so that the next read can check that it continues the same log.
    pub(crate) fn set_archived(&mut self, slot: Slot) {
        self.archived = slot;
        while self.runs.front().is_some_and(|(last, _)| *last <= slot) {
            self.runs.pop_front();
        }
    }

    /// Takes the compactions out of a batch of writes, and appends the one that is allowed now. The log begins at `first`.
    /// `must_compact` is asked only if a compaction is due.
    pub(crate) fn adjust(
        &mut self,
        ops: &mut Vec<LogOp>,
        mut first: Slot,
        must_compact: impl FnOnce() -> bool,
    ) {
        if self.bytes_max == 0 {
            return;
        }
        ops.retain(|op| {
            match op {
                LogOp::Put(slot, record) => self.count(*slot, record.len() as u64),
                LogOp::CompactTo(slot) => self.deferred = self.deferred.max(Some(*slot)),
                LogOp::ResetTo { at } => {
                    (first, self.deferred) = (at.next(), None);
                    self.runs.clear();
                }
                LogOp::SetMeta(_) | LogOp::TruncateFrom(_) => {}
            }
            !matches!(op, LogOp::CompactTo(_))
        });
        let Some(wanted) = self.deferred else { return };
        let is_too_large = self.runs.iter().map(|(_, bytes)| bytes).sum::<u64>() > self.bytes_max;
        let allowed = match is_too_large || must_compact() {
            true => wanted,
            false => wanted.min(Slot(self.archived.0.saturating_sub(1))),
        };
        if allowed >= first {
            ops.push(LogOp::CompactTo(allowed));
        }
        self.deferred.take_if(|wanted| *wanted == allowed);
    }

    /// Counts the puts in `ops`, in place of [`adjust`](Backlog::adjust).
    pub(crate) fn count_puts(&mut self, ops: &[LogOp]) {
        for op in ops {
            if let LogOp::Put(slot, record) = op
                && self.bytes_max > 0
            {
                self.count(*slot, record.len() as u64);
            }
        }
    }

    /// Whether a compaction waits for the archive.
    pub(crate) fn is_deferring(&self) -> bool {
        self.deferred.is_some()
    }

    fn count(&mut self, slot: Slot, bytes: u64) {
        // Past the limit the exact size does not matter, and the list must not grow.
        let is_full = self.runs.len() as u64 > 2 * MARKS;
        match self.runs.back_mut() {
            Some((last, size)) if is_full || *size < self.bytes_max / MARKS => {
                (*last, *size) = (slot, *size + bytes)
            }
            _ => self.runs.push_back((slot, bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adjusted(backlog: &mut Backlog, mut ops: Vec<LogOp>, must_compact: bool) -> Vec<LogOp> {
        backlog.adjust(&mut ops, Slot(1), || must_compact);
        ops.retain(|op| !matches!(op, LogOp::Put(..)));
        ops
    }

    fn puts(slots: std::ops::RangeInclusive<u64>) -> Vec<LogOp> {
        slots.map(|slot| LogOp::Put(Slot(slot), vec![0; 100].into())).collect()
    }

    #[test]
    fn a_compaction_follows_the_archive() {
        let mut backlog = Backlog::new(6400, Slot::ZERO, 0);
        assert_eq!(
            adjusted(&mut backlog, [puts(1..=50), vec![LogOp::CompactTo(Slot(40))]].concat(), false),
            []
        );
        backlog.set_archived(Slot(21));
        assert_eq!(adjusted(&mut backlog, Vec::new(), false), [LogOp::CompactTo(Slot(20))]);
        backlog.set_archived(Slot(50));
        assert_eq!(adjusted(&mut backlog, Vec::new(), false), [LogOp::CompactTo(Slot(40))]);
        assert!(!backlog.is_deferring());
    }

    #[test]
    fn nothing_is_kept_past_the_limit_or_on_a_full_disk() {
        let compact = || vec![LogOp::CompactTo(Slot(40))];
        let mut backlog = Backlog::new(6400, Slot::ZERO, 0);
        assert_eq!(adjusted(&mut backlog, [puts(1..=64), compact()].concat(), false), []);
        assert_eq!(adjusted(&mut backlog, puts(65..=65), false), compact());
        assert_eq!(adjusted(&mut Backlog::new(6400, Slot(50), 0), compact(), true), compact());
        assert_eq!(adjusted(&mut Backlog::new(0, Slot(50), 0), compact(), false), compact());
    }

    #[test]
    fn a_checkpoint_from_a_peer_cancels_a_deferred_compaction() {
        let (mut backlog, reset) = (Backlog::new(6400, Slot(50), 0), LogOp::ResetTo { at: Slot(90) });
        assert_eq!(adjusted(&mut backlog, vec![LogOp::CompactTo(Slot(40)), reset.clone()], true), [reset]);
    }
}
