//! Asserts the invariants of [`redis_machine::reshard`] on the steps that a driver sends, and on the reports that it reads.
//!
//! Each assertion rests only on what this driver was told. So neither another mover nor a shard that has lost its log can break one;
//! those cause refusals.

use redis_machine::reshard::{Attempt, Report, Side, SlotRange, SlotSet, Step, Transfer};
use types::assert_invariant;

/// What the two shards of one transfer have reported.
#[derive(Debug, Default)]
pub(super) struct TransferCheck {
    /// `None` until the source has reported.
    source_slots: Option<SlotSet>,
    target_slots: SlotSet,
    /// The attempt whose last chunk the target has accepted.
    copied: Option<Attempt>,
}

impl TransferCheck {
    pub(super) fn before(&self, step: &Step) {
        match step {
            Step::Release(attempt) if count_in(&self.target_slots, attempt.slots) == attempt.slots.len() => {}
            Step::Surrender(attempt) | Step::Release(attempt) => {
                assert_invariant!(
                    self.copied == Some(*attempt),
                    CopiedBeforeReleased,
                    "releasing {attempt:?}, but the target has the copy of {:?}",
                    self.copied
                );
            }
            Step::Activate { attempt, .. } => {
                let is_released =
                    self.source_slots.as_ref().is_some_and(|it| count_in(it, attempt.slots) == 0);
                assert_invariant!(
                    is_released,
                    SingleOwner,
                    "activating {attempt:?}, which the source may own"
                );
            }
            _ => {}
        }
    }

    pub(super) fn after(&mut self, side: Side, step: &Step, report: &Report) {
        match side {
            Side::Source => self.source_slots = Some(report.owned.clone()),
            Side::Target => self.target_slots.clone_from(&report.owned),
        }
        if !report.is_accepted {
            return;
        }
        match step {
            Step::Freeze { epoch, .. } => check_epoch(*epoch, report),
            Step::Load(chunk) => {
                check_epoch(chunk.attempt.epoch, report);
                self.copied = chunk.is_last.then_some(chunk.attempt);
            }
            Step::Surrender(attempt) | Step::Release(attempt) => {
                let kept = count_in(&report.owned, attempt.slots);
                assert_invariant!(kept == 0, SingleOwner, "the source keeps {kept} slots of {attempt:?}");
            }
            _ => {}
        }
    }

    /// The catalog sends clients to the target for the slots that have `moved`, and no mover looks at them again.
    pub(super) fn before_recording(&self, moved: Transfer) {
        let owned = count_in(&self.target_slots, moved.slots);
        assert_invariant!(
            owned == moved.slots.len(),
            MovesOnce,
            "recording {moved:?} as done, of which the target owns {owned} slots"
        );
    }
}

fn count_in(owned: &SlotSet, range: SlotRange) -> usize {
    owned.intersection(&range.into()).len()
}

fn check_epoch(epoch: u32, report: &Report) {
    assert_invariant!(
        report.epoch == epoch,
        MovesOnce,
        "a shard in epoch {} took a step of {epoch}",
        report.epoch
    );
}

/// A cancelled reshard of `epoch` is about to give up slots, going by these reports.
pub(super) fn check_fenced(epoch: u32, reports: &[Report]) {
    for (shard, report) in reports.iter().enumerate() {
        assert_invariant!(
            report.epoch > epoch,
            CancelledAfterFence,
            "shard {shard} is in epoch {}",
            report.epoch
        );
    }
}

#[cfg(test)]
mod tests {
    use redis_machine::reshard::Chunk;

    use super::*;

    const SLOTS: SlotRange = SlotRange { start: 8, end: 16 };
    const ATTEMPT: Attempt = Attempt { epoch: 1, slots: SLOTS, number: 1 };
    const ACTIVATE: Step = Step::Activate { attempt: ATTEMPT, now_ms: 0 };
    const MOVED: Transfer = Transfer { slots: SLOTS, source: 0, target: 1 };

    #[test]
    fn a_whole_attempt_breaks_no_invariant() {
        let mut check = after_load(true);
        for (side, step, owned) in [
            (Side::Source, Step::Release(ATTEMPT), SlotSet::default()),
            (Side::Target, ACTIVATE, SLOTS.into()),
        ] {
            check.before(&step);
            check.after(side, &step, &accepted(owned));
        }
        check.before_recording(MOVED);
        assert_eq!(check.target_slots, SLOTS.into());
    }

    #[test]
    #[should_panic(expected = "CopiedBeforeReleased")]
    fn slots_are_not_released_before_their_last_chunk() {
        after_load(false).before(&Step::Release(ATTEMPT));
    }

    #[test]
    #[should_panic(expected = "SingleOwner")]
    fn slots_are_not_activated_before_their_release() {
        after_load(true).before(&ACTIVATE);
    }

    #[test]
    #[should_panic(expected = "MovesOnce")]
    fn slots_are_not_recorded_before_their_activation() {
        after_load(true).before_recording(MOVED);
    }

    #[test]
    #[should_panic(expected = "CancelledAfterFence")]
    fn a_cancellation_is_not_settled_while_a_shard_is_in_its_epoch() {
        check_fenced(1, &[Report { epoch: 2, ..Report::default() }, accepted(SLOTS.into())]);
    }

    fn accepted(owned: SlotSet) -> Report {
        Report { is_accepted: true, epoch: 1, owned, ..Report::default() }
    }

    fn after_load(is_last: bool) -> TransferCheck {
        let mut check = TransferCheck::default();
        check.after(Side::Source, &Step::Freeze { epoch: 1, slots: SLOTS }, &accepted(SLOTS.into()));
        let chunk = Chunk { attempt: ATTEMPT, index: 0, is_last, pieces: bytes::Bytes::new() };
        check.after(Side::Target, &Step::Load(chunk), &accepted(SlotSet::default()));
        check
    }
}
