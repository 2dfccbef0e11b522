//! The election timer: how long a replica waits for a leader, and which leaders it accepts.
//!
//! ```text
//!   a leader is heard ──▶ wait for [T, 2T) ──▶ nobody: the protocol looks for another
//!        ▲                      └── the connection broke: a few heartbeats are enough
//! ```

use std::time::Duration;

use consensus::Out;
use types::{Epoch, NodeId, Now, Time, buggify};

use super::Replica;
use super::lease::Promise;
use crate::{Core, Integrity};

/// When to start an election, and when the leader was last heard.
#[derive(Clone, Debug, Hash)]
pub struct ElectionTimer {
    /// When the timer fires.
    pub deadline: Time,
    /// The wait that was drawn for this round, from `[T, 2T)`.
    pub wait: Duration,
    /// When the leader of this epoch was last heard.
    pub contact: Option<Time>,
    /// Nobody else is elected for a while; only if there are leases.
    pub(crate) promise: Option<Promise>,
}

/// Heartbeat intervals after which a leader whose connection broke is given up, at least.
const LOST_LEADER_HEARTBEATS: u32 = 2;

impl Replica {
    /// Whether this replica may lead: it votes, as far as that is settled, remembers everything that it promised
    /// (R9), and shall lead at all. Not while a checkpoint takes the place of its log: a leader never rewrites that (R2).
    pub fn may_campaign(&self) -> bool {
        let is_able = self.config.priority > 0 && self.is_sound();
        self.configurations.may_matter(self.config.id) && is_able && !self.is_installing()
    }

    /// Whether this replica remembers all that it ever promised, and is the member that the others know.
    pub fn is_sound(&self) -> bool {
        self.integrity == Integrity::Intact && !self.is_estranged()
    }

    /// Whether a leader other than `from` was heard within the least election timeout. The leader itself may
    /// be asked to be replaced: if it asks, it no longer leads.
    pub fn hears_other_leader(&self, now: Now, from: NodeId) -> bool {
        if self.leads() {
            return true;
        }
        let is_recent = |contact: Time| now.mono.since(contact) < self.config.election_timeout;
        self.leader.is_some_and(|leader| leader != from) && self.election_timer.contact.is_some_and(is_recent)
    }

    /// A message of this epoch's leader arrived.
    pub(crate) fn note_leader(&mut self, now: Now) {
        self.resting = false;
        self.election_timer.contact = Some(now.mono);
        self.election_timer.deadline = now.mono + self.election_timer.wait;
    }

    /// Takes part in a later epoch from now on.
    pub(crate) fn enter_epoch(&mut self, epoch: Epoch) {
        self.epoch = epoch;
        self.repair.enter_epoch();
        self.following.verified = types::Slot::ZERO;
        self.save_meta();
    }

    /// Follows `leader`, or waits for one, and lets go of what only a leader has.
    pub(crate) fn wait_for(&mut self, now: Now, leader: Option<NodeId>, out: &mut Out<impl Core>) {
        // Whatever is committed matches any later leader's log.
        self.following.verified = self.following.verified.max(self.commit);
        self.proposals.clear();
        self.proposals_bytes = 0;
        self.abandon_transfers(out);
        self.refuse_reads(out);
        self.leading = None;
        self.resting = false;
        self.leader = leader;
        self.election_timer.contact = None;
        self.following.restart();
        self.draw_deadline(now);
    }

    /// Waits from now on for as long as is drawn from `[least, 2 * least)`, until a leader is heard.
    pub fn wait_at_least(&mut self, now: Now, least: Duration) {
        self.election_timer.deadline = now.mono + self.draw(least);
    }

    /// Waits for a whole new round.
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

    /// The connection to the leader broke. If a majority lost theirs, the leader is probably gone: then there is
    /// no need to wait for an election timeout. If it is heard again before, nothing has happened; and whoever
    /// still hears it refuses.
    pub(crate) fn lose_leader(&mut self, now: Now) {
        let wait = self.draw(self.config.heartbeat_interval * LOST_LEADER_HEARTBEATS);
        if self.is_promised_to_other(now, self.config.id) {
            return; // and it would have to wait anyway
        }
        self.election_timer.contact = None;
        self.election_timer.deadline = self.election_timer.deadline.min(now.mono + wait);
    }

    /// How much of its wait for a leader it does without: nothing, unless a simulator asks for it.
    pub(crate) fn spurious_timeout_lead(&self) -> Duration {
        let is_spurious = buggify!(self.config.buggify, "replica.patience.spurious");
        if is_spurious { self.election_timer.wait / 2 } else { Duration::ZERO }
    }
}
