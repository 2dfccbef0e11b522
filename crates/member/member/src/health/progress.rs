//! Judges one replica by its progress over time. It reads no clock.

use std::time::Duration;

use node::Outage;
use types::Slot;

/// The limits are in election timeouts, of at least this length.
const UNIT_MIN: Duration = Duration::from_secs(1);
const CUT_OFF_UNITS: u32 = 3;
/// The same once an election has begun. A quorum has then answered the pre-vote, and its votes may be waiting for slow disks.
const ELECTION_UNITS: u32 = 10;
const STALLED_UNITS: u32 = 5;
const STUCK_UNITS: u32 = 10;
/// A client whose write has timed out repeats it within this time, and then still waits.
const RETRY_UNITS: u32 = 2;
/// How long a replica that has just started may take to find a leader before its group counts as down.
const START_UNITS: u32 = 10;

/// A replica at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    pub has_caught_up: bool,
    pub has_leader: bool,
    /// `None` under BFT, where a replica raises its epoch without a pre-vote.
    pub epoch: Option<u64>,
    pub durable: Slot,
    pub applied: Slot,
    /// It has entries to sync or to apply.
    pub has_work: bool,
    /// It has committed entries to apply.
    pub is_applying: bool,
    /// Writes of its clients have no answer yet.
    pub has_requests: bool,
    /// The most that another replica has applied.
    pub applied_elsewhere: Slot,
    pub is_served_elsewhere: bool,
}

#[derive(Debug, Default)]
pub struct Progress {
    unit: Duration,
    last: Sample,
    leaderless_for: Duration,
    /// The epoch in which it last knew a leader.
    led_epoch: Option<u64>,
    unmoved_for: Duration,
    /// What another replica had applied `behind_for` ago.
    target: Slot,
    behind_for: Duration,
    /// How long the current entry has kept all replicas busy. This one may take as much longer than the fastest.
    allowance: Duration,
    is_stalled: bool,
    /// How long writes have been waiting with nothing applied.
    unanswered_for: Duration,
    unasked_for: Duration,
}

/// What a replica's writes wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Leader,
    Apply,
    Disk,
    Quorum,
}

impl Progress {
    pub fn new(election_timeout: Duration) -> Progress {
        Progress { unit: election_timeout.max(UNIT_MIN), ..Progress::default() }
    }

    pub fn observe(&mut self, now: Sample, elapsed: Duration) {
        let extended = |so_far, goes_on| if goes_on { so_far + elapsed } else { Duration::ZERO };
        let has_moved = (now.durable, now.applied) != (self.last.durable, self.last.applied);
        self.leaderless_for = extended(self.leaderless_for, !now.has_leader);
        if now.has_leader {
            self.led_epoch = now.epoch;
        }
        self.unmoved_for = extended(self.unmoved_for, now.has_work && !has_moved);
        self.unasked_for = extended(self.unasked_for, !now.has_requests);
        let is_asked =
            now.has_requests || !self.unanswered_for.is_zero() && self.unasked_for < RETRY_UNITS * self.unit;
        self.unanswered_for = extended(self.unanswered_for, is_asked && now.applied == self.last.applied);
        if !now.has_work || now.applied != self.last.applied {
            self.allowance = Duration::ZERO;
        }
        self.behind_for += elapsed.saturating_sub(self.allowance);
        // Waiting for a sync earns no allowance: a leader whose disk hangs holds up the whole group until it is replaced.
        if now.is_applying && now.is_served_elsewhere && now.applied >= now.applied_elsewhere {
            self.allowance += elapsed;
        } else {
            self.allowance = self.allowance.saturating_sub(elapsed);
        }
        let is_late = now.has_caught_up && self.behind_for >= STALLED_UNITS * self.unit;
        if now.applied >= self.target || !now.has_caught_up {
            // Reaching an old target late does not show that it keeps up.
            self.is_stalled &= is_late && now.applied < now.applied_elsewhere;
            (self.target, self.behind_for) = (now.applied_elsewhere, Duration::ZERO);
        } else {
            self.is_stalled |= is_late;
        }
        self.last = now;
    }

    pub fn outage(&self) -> Option<Outage> {
        let units = if self.last.epoch == self.led_epoch { CUT_OFF_UNITS } else { ELECTION_UNITS };
        let is_cut_off = self.last.has_caught_up && self.leaderless_for >= units * self.unit;
        is_cut_off.then_some(Outage::CutOff).or(self.is_stalled.then_some(Outage::Stalled))
    }

    /// How long its clients' writes have waited, and for what, once that is longer than an election timeout.
    pub fn wait(&self) -> Option<(Duration, Obstacle)> {
        let obstacle = match self.last {
            Sample { has_leader: false, .. } => Obstacle::Leader,
            Sample { is_applying: true, .. } => Obstacle::Apply,
            // Entries that are proposed again keep a healthy disk busy, too.
            Sample { has_work: true, .. } if self.unmoved_for >= self.unit => Obstacle::Disk,
            Sample { .. } => Obstacle::Quorum,
        };
        (self.last.has_caught_up && self.unanswered_for >= self.unit)
            .then_some((self.unanswered_for, obstacle))
    }

    /// Whether it has had work for long and done none. All replicas may be, so this alone sends no client away.
    pub fn is_stuck(&self) -> bool {
        self.last.has_caught_up && self.unmoved_for >= STUCK_UNITS * self.unit
    }

    /// Whether it has yet to catch up with a group that is not down as a whole.
    pub fn is_starting(&self) -> bool {
        !self.last.has_caught_up
            && (self.last.is_served_elsewhere || self.leaderless_for < START_UNITS * self.unit)
    }

    /// Whether its clients would be served by another member, and are not by this one.
    pub fn fails_alone(&self) -> bool {
        self.outage().is_some() && self.last.is_served_elsewhere
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_follower_that_is_always_a_little_behind_serves() {
        let mut progress = Progress::new(SECOND);
        for second in 0..60 {
            progress.observe(at(100 * second, 100 * (second + 2)), SECOND);
            assert_eq!(progress.outage(), None);
        }
    }

    #[test]
    fn a_stalled_follower_serves_again_only_when_it_keeps_up() {
        let mut progress = after(6, at(1, 2));
        assert_eq!((progress.outage(), progress.fails_alone()), (Some(Outage::Stalled), true));
        progress.observe(at(2, 900), SECOND);
        assert_eq!(progress.outage(), Some(Outage::Stalled));
        progress.observe(at(900, 901), SECOND);
        assert_eq!(progress.outage(), None);
    }

    #[test]
    fn an_election_is_no_outage_and_a_group_that_is_down_everywhere_leaves_members_ready() {
        let leaderless = Sample { has_leader: false, is_served_elsewhere: false, ..at(1, 1) };
        assert_eq!(after(2, leaderless).outage(), None);
        let down = after(3, leaderless);
        assert_eq!((down.outage(), down.fails_alone()), (Some(Outage::CutOff), false));
        let restarted = Sample { has_caught_up: false, ..leaderless };
        assert!(after(9, restarted).is_starting() && !after(10, restarted).is_starting());
        assert!(after(600, Sample { has_leader: true, ..restarted }).is_starting(), "a long replay");
        assert!(after(600, Sample { is_served_elsewhere: true, ..restarted }).is_starting());
    }

    #[test]
    fn an_election_that_has_begun_gets_time_for_slow_disks() {
        for (epoch, seconds, is_cut_off) in [(1, 3, true), (2, 9, false), (2, 10, true)] {
            let mut progress = after(1, Sample { epoch: Some(1), ..at(1, 1) });
            progress.observe(Sample { has_leader: false, epoch: Some(epoch), ..at(1, 1) }, seconds * SECOND);
            assert_eq!(progress.outage().is_some(), is_cut_off, "epoch {epoch}, after {seconds} s");
        }
    }

    #[test]
    fn a_command_that_is_slow_on_every_replica_is_named_and_sends_no_client_away() {
        let busy = after(11, Sample { has_work: true, ..at(1, 1) });
        assert_eq!((busy.is_stuck(), busy.outage()), (true, None));
        assert!(!after(11, at(1, 1)).is_stuck());
    }

    #[test]
    fn a_replica_may_take_twice_as_long_as_the_fastest_for_a_slow_command() {
        let mut progress = after(20, Sample { has_work: true, is_applying: true, ..at(1, 1) });
        for (seconds, outage) in [(20, None), (6, Some(Outage::Stalled))] {
            let behind = Sample { has_work: true, is_applying: true, ..at(1, 2) };
            (0..seconds).for_each(|_| progress.observe(behind, SECOND));
            assert_eq!(progress.outage(), outage);
        }
    }

    #[test]
    fn a_replica_whose_disk_held_up_the_group_gets_no_extra_time() {
        let mut progress = after(4, Sample { has_work: true, ..at(1, 1) });
        (0..6).for_each(|_| progress.observe(Sample { has_work: true, ..at(1, 2) }, SECOND));
        assert_eq!(progress.outage(), Some(Outage::Stalled));
    }

    #[test]
    fn writes_wait_until_one_is_applied_also_if_they_time_out_and_are_repeated() {
        let asked = Sample { has_requests: true, ..at(0, 0) };
        let mut progress = after(3, asked);
        progress.observe(at(0, 0), SECOND);
        progress.observe(asked, SECOND);
        assert_eq!(progress.wait(), Some((5 * SECOND, Obstacle::Quorum)));
        progress.observe(Sample { has_work: true, ..asked }, SECOND);
        assert_eq!(progress.wait(), Some((6 * SECOND, Obstacle::Disk)));
        progress.observe(Sample { has_requests: true, ..at(1, 1) }, SECOND);
        assert_eq!((progress.wait(), after(60, at(0, 0)).wait()), (None, None));
    }

    fn at(applied: u64, elsewhere: u64) -> Sample {
        let (applied, applied_elsewhere) = (Slot(applied), Slot(elsewhere));
        Sample {
            has_caught_up: true,
            has_leader: true,
            is_served_elsewhere: true,
            applied,
            applied_elsewhere,
            ..Sample::default()
        }
    }

    fn after(seconds: u32, sample: Sample) -> Progress {
        let mut progress = Progress::new(SECOND);
        (0..seconds).for_each(|_| progress.observe(sample, SECOND));
        progress
    }
}
