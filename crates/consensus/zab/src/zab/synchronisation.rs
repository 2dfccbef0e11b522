//! Phase 2, synchronisation: a quorum takes over the leader's history.
//!
//! ```text
//!   leader:    its epoch durable as `current` ──▶ leads: Append{start: where its history ends} is NEWLEADER
//!   follower:  has all up to there ──▶ cuts off the rest, current = epoch ──one write──▶ Appended is the ACK
//! ```
//!
//! `current` decides, before anything else, whose history is the most recent, so that it must never be durable before
//! the history that it vouches for (R3), nor an acknowledgement leave before it (R4). Writes are atomic and keep their
//! order: the last piece of the history and `current` are one write, and the acknowledgement waits for it.

use consensus::{Out, WriteSeq};
use leader_log::{Common, gated, planted};
use types::Now;

use super::Zab;
use super::election::Campaign;

impl Zab {
    /// The epoch is this replica's to lead, as soon as its disk knows.
    pub(crate) fn win(&mut self) {
        self.campaign = Campaign::Elected;
        self.take_over_history();
    }

    fn take_over_history(&mut self) {
        self.current = self.epoch.number;
        self.save_meta();
    }

    /// Begins to lead.
    pub(crate) fn establish(&mut self, now: Now) {
        let gate = gated!(self, LeadsEarly, self.gate_meta());
        if !matches!(self.campaign, Campaign::Elected) || gate != WriteSeq::NONE {
            return;
        }
        self.campaign = Campaign::None;
        let start = self.log.last();
        self.lead(now, start);
    }

    /// Follows the leader's history from now on, if it has all of it.
    pub(crate) fn synchronise(&mut self, out: &mut Out<Zab>) {
        let is_behind = self.current < self.epoch.number && self.leader.is_some();
        if !is_behind || !(self.holds_history() || self.is_hasty()) {
            return;
        }
        let first = self.following.verified.next();
        if first <= self.log.last() && !planted!(self, KeepsTail) {
            self.truncate_from(first); // TRUNC
        }
        self.take_over_history();
        if planted!(self, AcksNewLeaderEarly)
            && let Some(leader) = self.leader
        {
            let (epoch, by, matched) = (self.epoch, self.stamp, self.following.verified);
            self.send_control(leader, Common::Appended { epoch, by, matched }, WriteSeq::NONE, out);
        }
    }

    /// Whether it does not wait for the whole history, where such a bug is planted.
    fn is_hasty(&self) -> bool {
        let lacks_one = self.following.start.is_some_and(|start| self.log.last().next() >= start);
        let takes_part = planted!(self, TakesOverInPart);
        planted!(self, EpochBeforeHistory) || (takes_part && lacks_one)
    }
}
