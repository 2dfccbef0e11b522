//! The election timer, the conditions for campaigning, and the transition to follower.
//!
//! An *epoch* is a term, ballot or view. A *checkpoint* is a durable snapshot of the state machine. `buggify!` marks rare but legal
//! behaviour that only a simulator switches on.
//!
//! Each message from the leader restarts the timer, with a wait drawn from `[T, 2T)`, where `T` is the election timeout. When it
//! fires, the protocol starts an election. If the connection to the leader breaks, the wait shrinks to a few heartbeat intervals. An
//! election that is under way can postpone the timer: see `election_round`.

use std::time::Duration;

use consensus::Out;
use types::{Epoch, NodeId, Now, Time, assert_invariant, buggify};

use super::Replica;
use super::lease::Promise;
use crate::{Core, Integrity};

/// When to start an election, and when the leader was last heard.
#[derive(Clone, Debug, Hash)]
pub struct ElectionTimer {
    /// When the timer fires.
    pub deadline: Time,
    /// The current randomised timeout, from `[T, 2T)`.
    pub wait: Duration,
    /// When the leader of this epoch was last heard.
    pub contact: Option<Time>,
    /// The lease that this replica has granted: its promise to help elect no other leader for a while, so that the leader can serve reads
    /// alone. Always `None` if leases are off.
    pub(crate) promise: Option<Promise>,
}

/// The minimum wait after the connection to the leader breaks, in heartbeat intervals.
const LOST_LEADER_HEARTBEATS: u32 = 2;

impl Replica {
    /// Whether this replica may start an election. It must be a voter in the latest committed configuration or a later one, have a
    /// priority above 0, and be [sound](Replica::is_sound). It must not be installing a checkpoint, which would replace its log after it
    /// has won (`LeaderAppendOnly`).
    pub fn may_campaign(&self) -> bool {
        let is_able = self.config.priority > 0 && self.is_sound();
        self.configurations.may_matter(self.config.id) && is_able && !self.is_installing()
    }

    /// Whether this replica may vote: it has lost no durable state, and its disk has not been replaced. The configuration records the
    /// identity of each voter's disk, and a wiped disk gets a new identity, which no longer matches.
    pub fn is_sound(&self) -> bool {
        self.integrity == Integrity::Intact && !self.has_other_disk()
    }

    /// Whether this replica leads, or has heard from a leader other than `from` within an election timeout (`LeaderStickiness`). If
    /// the candidate `from` is that leader, it has evidently stepped down.
    pub fn hears_other_leader(&self, now: Now, from: NodeId) -> bool {
        if self.leads() {
            return true;
        }
        let is_recent = |contact: Time| now.mono.since(contact) < self.config.election_timeout;
        self.leader.is_some_and(|leader| leader != from) && self.election_timer.contact.is_some_and(is_recent)
    }

    /// Restarts the timer after a message from the current leader.
    pub(crate) fn note_leader(&mut self, now: Now) {
        self.quiescent = false;
        self.election_rounds.count = 0;
        self.election_timer.contact = Some(now.mono);
        self.election_timer.deadline = now.mono + self.election_timer.wait;
    }

    /// Enters a later epoch. No entry is known yet to match the log of that epoch's leader.
    pub(crate) fn enter_epoch(&mut self, epoch: Epoch) {
        assert_invariant!(epoch > self.epoch, EpochNeverFalls, "entering {epoch:?} from {:?}", self.epoch);
        self.epoch = epoch;
        self.election_rounds.begin();
        // If this replica's log is being repaired, the new leader must say again how far the repair has to go.
        self.repair.enter_epoch();
        self.following.verified = types::Slot::ZERO;
        self.save_meta();
    }

    /// Becomes a follower of `leader`, or of no leader yet. Drops a leader's state and all that was queued for the previous leader.
    pub(crate) fn become_follower(&mut self, now: Now, leader: Option<NodeId>, out: &mut Out<impl Core>) {
        // Committed entries match the log of every later leader.
        self.following.verified = self.following.verified.max(self.commit);
        self.proposals.clear();
        self.proposals_bytes = 0;
        // A deposed leader stops sending checkpoints, and refuses the reads that it has not confirmed.
        self.abandon_transfers(out);
        self.refuse_reads(out);
        self.leading = None;
        self.quiescent = false;
        self.leader = leader;
        self.election_timer.contact = None;
        self.following.restart();
        self.draw_deadline(now);
    }

    /// Sets the next deadline, and only that one, to a random wait from `[least, 2 * least)`. A message from a leader restores the usual
    /// wait.
    pub fn wait_at_least(&mut self, now: Now, least: Duration) {
        self.election_timer.deadline = now.mono + self.draw(least);
    }

    /// Draws a new wait, and restarts the timer with it.
    pub fn draw_deadline(&mut self, now: Now) {
        self.election_timer.wait = self.draw(self.config.election_timeout);
        self.election_timer.deadline = now.mono + self.election_timer.wait;
    }

    /// Draws from `[least, 2 * least)`.
    fn draw(&mut self, least: Duration) -> Duration {
        if buggify!(self.config.buggify, "replica.patience.short") {
            return least;
        }
        let least = if buggify!(self.config.buggify, "replica.patience.long") { least * 3 } else { least };
        let nanos = u64::try_from(least.as_nanos()).unwrap_or(u64::MAX / 4);
        Duration::from_nanos(nanos.saturating_add(self.rng.below(nanos)))
    }

    /// Shortens the wait after the connection to the leader broke, because its process has probably ended. A false alarm is harmless:
    /// the leader's next message restarts the timer, and voters that still hear the leader refuse the candidate.
    pub(crate) fn on_leader_unreachable(&mut self, now: Now) {
        let wait = self.draw(self.config.heartbeat_interval * LOST_LEADER_HEARTBEATS);
        if self.is_promised_to_other(now, self.config.id) {
            return; // it may not campaign before the lease that it granted expires
        }
        // Without a recent contact, this replica also votes for other candidates at once.
        self.election_timer.contact = None;
        self.election_timer.deadline = self.election_timer.deadline.min(now.mono + wait);
    }

    /// How early the timer may fire. Zero, unless a simulator injects spurious timeouts.
    pub(crate) fn spurious_timeout_lead(&self) -> Duration {
        let is_spurious = buggify!(self.config.buggify, "replica.patience.spurious");
        if is_spurious { self.election_timer.wait / 2 } else { Duration::ZERO }
    }
}
