//! How far a mirror has applied its relay log, and which cut it applies next.
//!
//! A target is stored before any item up to it is applied, and every later driver goes on to that target. So a crash in the middle of a cut
//! never leaves some shards ahead of the others for good.

use types::assert_invariant;

/// The stored position of the applying side.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// No driver of an earlier generation of the role may move `target`.
    fence: u64,
    /// Items up to here may have been applied, and all of them will be.
    target: Mark,
    /// Items up to this sequence number have been.
    applied: u64,
    /// The size of those items.
    bytes: u64,
    /// The last cut that was reached.
    moment: Option<Moment>,
}

/// A place in the relay log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// Its sequence number.
    pub sequence: u64,
    /// Only a cut has one.
    pub moment: Option<Moment>,
}

/// When a cut was taken, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// By the source's clock.
    pub source_ms: i64,
    /// By the mirror's clock, and never later than it was.
    pub own_ms: i64,
}

/// The result of [`Progress::seal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seal {
    /// The target is fixed now. Store the progress.
    Fixed,
    /// An earlier driver of this generation has fixed it.
    AlreadyFixed,
    /// The relay log has no cut to stop at.
    NoCut,
}

types::wire_fields! {
    Progress { fence, target, applied, bytes, moment }
    Mark { sequence, moment }
    Moment { source_ms, own_ms }
}

impl Progress {
    /// That of a relay log that `generation` has emptied. Its first item will follow `sequence`.
    pub fn new(generation: u64, sequence: u64) -> Progress {
        let target = Mark { sequence, moment: None };
        Progress { fence: generation, target, applied: sequence, ..Progress::default() }
    }

    /// Whether a driver of `generation` may move it.
    pub fn admits(&self, generation: u64) -> bool {
        self.fence <= generation
    }

    /// Whether the cut of `moment` is old enough to be applied. The first copy is not delayed.
    pub fn is_due(&self, moment: Moment, delay_ms: u64, now_ms: i64) -> bool {
        self.is_first_copy() || delay_ms == 0 || moment.own_ms <= now_ms.saturating_sub_unsigned(delay_ms)
    }

    /// Moves the target to `due`, the last cut that is due. Without one, the first copy is applied as it comes, up to the relay log's
    /// `head`. Returns whether the target has moved.
    pub fn retarget(&mut self, generation: u64, due: Option<Mark>, head: u64) -> bool {
        let uncut = self.is_first_copy().then_some(Mark { sequence: head, moment: None });
        let Some(next) = due.or(uncut).filter(|next| next.sequence > self.target.sequence) else {
            return false;
        };
        self.set_target(generation, next);
        true
    }

    /// Fixes the last cut that will ever be applied: `last`, or else the present target.
    pub fn seal(&mut self, generation: u64, last: Option<Mark>) -> Seal {
        if self.fence >= generation {
            return Seal::AlreadyFixed;
        }
        let last = last.unwrap_or(self.target);
        if last.moment.is_none() {
            return Seal::NoCut;
        }
        self.set_target(generation, last);
        Seal::Fixed
    }

    /// Records that the items up to `sequence` are applied, and that the new ones had `bytes`.
    pub fn record_applied(&mut self, sequence: u64, bytes: u64) {
        let is_within = (self.applied..=self.target.sequence).contains(&sequence);
        assert_invariant!(is_within, ProgressNeverRetreats, "item {sequence} is applied at {self:?}");
        self.applied = sequence;
        self.bytes += bytes;
        if sequence == self.target.sequence {
            self.moment = self.target.moment;
        }
    }

    /// Items up to here may have been applied, and all of them will be.
    pub fn target(&self) -> Mark {
        self.target
    }

    /// The sequence number up to which all items are applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The size of those items.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The last cut that was reached. `None` during the first copy.
    pub fn moment(&self) -> Option<Moment> {
        self.moment
    }

    fn is_first_copy(&self) -> bool {
        self.target.moment.is_none()
    }

    fn set_target(&mut self, generation: u64, next: Mark) {
        let advances = self.admits(generation) && next.sequence >= self.target.sequence;
        assert_invariant!(
            advances,
            ProgressNeverRetreats,
            "generation {generation} aims at {next:?} from {self:?}"
        );
        let is_whole = next.moment.is_some() || self.is_first_copy();
        assert_invariant!(is_whole, WholeCutsOnly, "the target {next:?} follows {self:?}");
        self.target = next;
        self.fence = generation;
    }
}

#[cfg(test)]
mod tests {
    use super::super::role::tests::broken_invariant;
    use super::*;

    #[test]
    fn only_the_first_copy_is_applied_before_its_cut_has_come() {
        let cases = [
            (Progress::new(2, 10), None, Some(40)),
            (Progress::new(2, 10), Some(cut(30)), Some(30)),
            (Progress::new(2, 40), None, None),
            (at_cut(20), Some(cut(30)), Some(30)),
            (at_cut(20), None, None),
        ];
        for (mut progress, due, expected) in cases {
            let target = progress.retarget(2, due, 40).then(|| progress.target().sequence);
            assert_eq!(target, expected, "{due:?} at {progress:?}");
        }
    }

    #[test]
    fn a_delay_holds_back_every_cut_but_the_first() {
        let moment = Moment { source_ms: 0, own_ms: 1_000 };
        let cases = [
            (Progress::new(2, 10), 500, 1_000, true),
            (at_cut(20), 500, 1_499, false),
            (at_cut(20), 500, 1_500, true),
            // The clock has gone back.
            (at_cut(20), 0, 900, true),
        ];
        for (progress, delay_ms, now_ms, expected) in cases {
            assert_eq!(progress.is_due(moment, delay_ms, now_ms), expected, "{delay_ms} ms at {now_ms}");
        }
    }

    #[test]
    fn a_seal_is_made_once_and_keeps_earlier_drivers_out() {
        assert_eq!(Progress::new(2, 10).seal(3, None), Seal::NoCut);
        let mut progress = at_cut(20);
        assert_eq!(progress.seal(3, Some(cut(30))), Seal::Fixed);
        assert_eq!(progress.seal(3, Some(cut(40))), Seal::AlreadyFixed);
        assert_eq!(progress.target(), cut(30));
        assert!(!progress.admits(2));
    }

    #[test]
    fn a_moment_is_reached_with_the_last_item_of_its_cut() {
        let mut progress = at_cut(20);
        progress.retarget(2, Some(cut(30)), 40);
        progress.record_applied(29, 5);
        assert_eq!(progress.moment(), cut(20).moment);
        progress.record_applied(30, 5);
        assert_eq!(progress.moment(), cut(30).moment);
        assert_eq!(progress.bytes(), 10);
    }

    #[test]
    fn a_move_that_breaks_an_invariant_is_stopped() {
        let uncut = Mark { sequence: 30, moment: None };
        assert_eq!(broken_invariant(|| at_cut(20).retarget(2, Some(uncut), 40)), "WholeCutsOnly");
        assert_eq!(broken_invariant(|| at_cut(20).retarget(1, Some(cut(30)), 40)), "ProgressNeverRetreats");
        assert_eq!(broken_invariant(|| at_cut(20).record_applied(21, 0)), "ProgressNeverRetreats");
    }

    fn cut(sequence: u64) -> Mark {
        let time_ms = sequence.cast_signed();
        Mark { sequence, moment: Some(Moment { source_ms: time_ms, own_ms: time_ms }) }
    }

    fn at_cut(sequence: u64) -> Progress {
        let mut progress = Progress::new(2, 10);
        progress.retarget(2, Some(cut(sequence)), sequence);
        progress.record_applied(sequence, 0);
        progress
    }
}
