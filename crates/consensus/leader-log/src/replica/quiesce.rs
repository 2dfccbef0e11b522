//! Quiescence: a group that has nothing to do falls silent, and costs nothing.
//!
//! ```text
//!   leader: idle for `quiesce_after`, everybody level ──Heartbeat{rest}──▶ follower: no time-out
//!   a request, a candidate, a broken connection ──▶ whoever it reaches stirs: the leader speaks, a follower waits for it
//!   a member that starts, and may not stand ──ReadAsk──▶ everybody: the leader speaks
//! ```
//!
//! Nobody's safety rests on a time-out, so that silence costs only what time-outs are for: a leader that dies without its
//! connections breaking is missed by the first who wants something, and replaced an election time-out later.
//!
//! # Source
//! CockroachDB's quiescent replicas; Dragonboat's `Quiesce`.

use consensus::{Lane, Out, ReadLevel, Request};
use types::Now;

use super::progress::{Flow, Progress};
use super::{Replica, dest};
use crate::{Common, Core};

impl Replica {
    /// Ends a rest, if what has just come in is a reason to.
    pub(crate) fn stir(&mut self, now: Now, is_reason: bool) {
        if self.config.quiesce_after.is_none() || !is_reason {
            return;
        }
        let was_resting = std::mem::take(&mut self.resting);
        let wait = self.election_timer.wait;
        let Some(leading) = &mut self.leading else {
            if was_resting {
                // As if the leader had just been heard: it gets its chance to speak.
                self.election_timer.contact = self.leader.is_some().then_some(now.mono);
                self.election_timer.deadline = now.mono + wait;
            }
            return;
        };
        leading.active = now.mono;
        if was_resting {
            leading.heartbeat_due = true;
            leading.heartbeat_at = now.mono + self.config.heartbeat_interval;
            leading.check_at = now.mono + self.config.election_timeout;
            leading.progress.values_mut().for_each(|progress| progress.contact = now.mono);
        }
    }

    /// Whether this leader has had nothing to do for long enough, and nobody lacks anything.
    pub(crate) fn may_rest(&self, now: Now) -> bool {
        let (Some(after), Some(leading)) = (self.config.quiesce_after, &self.leading) else {
            return false;
        };
        let last = self.log.last();
        let is_level = |it: &Progress| {
            matches!(it.flow, Flow::Replicate) && it.matched == last && it.commit_sent == last
        };
        let is_settled = self.commit == last && !self.membership().is_joint() && self.founded;
        let is_idle = leading.rounds.is_idle() && leading.handover.is_none() && self.proposals.is_empty();
        let is_long = now.mono.since(leading.active) >= after;
        // Whoever rests notices no more that nobody answers.
        let me = self.config.id;
        let answers = |node| leading.progress.get(&node).is_some_and(|it| it.contact > leading.active);
        let is_heard = self.is_quorum(|node| node == me || answers(node));
        is_long && is_heard && is_settled && is_idle && leading.progress.values().all(is_level)
    }
}

impl Replica {
    /// Whether this replica misses a leader and may not stand for election, which would wake one: it has to ask. A leader that
    /// does not rest needs no waking.
    pub(crate) fn must_ask_for_leader(&self) -> bool {
        let is_member = self.membership().members.contains_key(&self.config.id);
        self.config.quiesce_after.is_some() && self.leader.is_none() && is_member && !self.may_campaign()
    }

    /// Asks everybody anything that only a leader takes: it will speak.
    pub(crate) fn ask_for_leader(&mut self, now: Now, out: &mut Out<impl Core>) {
        let me = self.config.id;
        let others = self.membership().members.keys().copied().filter(|node| *node != me).collect();
        let ask = self.following.asking.number();
        if let Some(to) = dest(others) {
            self.send_now(to, Common::ReadAsk { ask }, Lane::Control, out);
        }
        self.draw_deadline(now);
    }
}

/// Whether a driver's request is somebody's wish, rather than news of the state machine.
pub(crate) fn is_wish(request: &Request) -> bool {
    match request {
        Request::Read { level, .. } => *level != ReadLevel::Local,
        request => matches!(
            request,
            Request::Propose { .. } | Request::Reconfigure { .. } | Request::TransferLeadership { .. }
        ),
    }
}

impl Common {
    /// Whether somebody wants something. Answers, and what a leader says by itself, are no news.
    pub(crate) fn stirs(&self) -> bool {
        !matches!(
            self,
            Common::Heartbeat { .. }
                | Common::HeartbeatAck { .. }
                | Common::Commit { .. }
                | Common::Appended { .. }
                | Common::ReadAnswer { .. }
        )
    }
}
