//! Quiescence: an idle group stops its heartbeats and election timers, so that it costs nothing.
//!
//! ```text
//!   leader idle for `quiesce_after`, all peers up to date ──Heartbeat{rest}──▶ followers stop their election timers
//!   a request, a candidate or a broken connection ──▶ wakes the replica: a leader resumes heartbeats, a follower its timer
//!   the driver reports its leader absent ──▶ wakes a follower; a peer is back, or no quorum is left ──▶ wakes the leader
//!   a restarted member that may not campaign ──ReadAsk to all members──▶ wakes the leader
//! ```
//!
//! Safety never depends on a timeout, so quiescence only delays failure detection. If the leader dies and the driver does not notice, it
//! is replaced an election timeout after the next request. Peers that the driver reports absent need not be up to date, so one dead member
//! keeps no group awake.
//!
//! The flag `rest` marks the leader's last heartbeat before quiescence. `ReadAsk` is a follower's ordinary request for a read index.
//!
//! # Source
//! CockroachDB's quiescent replicas; Dragonboat's `Quiesce`.

use consensus::{Lane, Out, ReadLevel, Request};
use types::{NodeId, Now};

use super::progress::{Flow, Progress};
use super::{Replica, dest};
use crate::{Common, Core};

impl Replica {
    /// Restarts the leader's idle time and ends quiescence, unless the input is routine traffic (`is_activity` is false).
    #[inline]
    pub(crate) fn wake(&mut self, now: Now, is_activity: bool) {
        if self.config.quiesce_after.is_none() || !is_activity {
            return;
        }
        let was_quiescent = std::mem::take(&mut self.quiescent);
        let wait = self.election_timer.wait;
        let Some(leading) = &mut self.leading else {
            if was_quiescent {
                // Give the leader a full timeout to resume its heartbeats.
                self.election_timer.contact = self.leader.is_some().then_some(now.mono);
                self.election_timer.deadline = now.mono + wait;
            }
            return;
        };
        leading.active = now.mono;
        if was_quiescent {
            // The peers were silent by agreement. Count them as just heard, or the leader would step down for lack of a quorum.
            leading.heartbeat_due = true;
            leading.heartbeat_at = now.mono + self.config.heartbeat_interval;
            leading.check_at = now.mono + self.config.election_timeout;
            leading.progress.values_mut().for_each(|progress| progress.contact = now.mono);
        }
    }

    /// Takes the driver's list of absent peers. It wakes this replica only if there is something to do: a member that dies has replicas
    /// in many groups, and led few of them.
    pub(crate) fn on_absent(&mut self, now: Now, peers: Vec<NodeId>) {
        let before = std::mem::replace(&mut self.absent, peers);
        let lost: Vec<NodeId> = self.absent.iter().copied().filter(|peer| !before.contains(peer)).collect();
        let has_work = match self.leads() {
            true => {
                before.iter().any(|peer| !self.absent.contains(peer))
                    || !self.is_quorum(|node| !self.absent.contains(&node))
            }
            false => self.leader.is_some_and(|leader| lost.contains(&leader)),
        };
        self.wake(now, has_work);
        if !self.quiescent {
            lost.into_iter().for_each(|peer| self.on_unreachable(now, peer));
        }
    }

    /// Whether this leader has been idle for long enough, and every peer that is present has all entries and the commit index.
    pub(crate) fn may_quiesce(&self, now: Now) -> bool {
        let (Some(after), Some(leading)) = (self.config.quiesce_after, &self.leading) else {
            return false;
        };
        if now.mono.since(leading.active) < after {
            return false;
        }
        let last = self.log.last();
        let needs_nothing = |(peer, it): (&NodeId, &Progress)| match it.flow {
            // A transfer holds a snapshot and the log, and only the heartbeat timer ends it.
            Flow::Checkpoint(_) => false,
            _ if self.absent.contains(peer) => true,
            Flow::Probe { .. } => false,
            Flow::Replicate => it.matched == last && it.commit_sent == last,
        };
        // No entry, membership change or bootstrap (`founded` says that it is complete) may be unfinished.
        let is_settled = self.commit == last && !self.membership().is_joint() && self.founded;
        // No read, leadership transfer or proposal may be waiting.
        let is_idle = leading.rounds.is_idle() && leading.handover.is_none() && self.proposals.is_empty();
        // A quiescent leader sends no heartbeats, so it cannot detect that it has lost its quorum. So require that a quorum has replied
        // since the last activity.
        let me = self.config.id;
        let answers = |node| leading.progress.get(&node).is_some_and(|it| it.contact > leading.active);
        let is_heard = self.is_quorum(|node| node == me || (answers(node) && !self.absent.contains(&node)));
        is_heard && is_settled && is_idle && leading.progress.iter().all(needs_nothing)
    }

    /// Whether this replica must ask who leads. A member that knows no leader normally campaigns, which wakes a quiescent leader. A
    /// member that may not campaign has to wake the leader with a request instead.
    pub(crate) fn must_ask_for_leader(&self) -> bool {
        let is_member = self.membership().members.contains_key(&self.config.id);
        self.config.quiesce_after.is_some() && self.leader.is_none() && is_member && !self.may_campaign()
    }

    /// Sends all members a request for a read index, only to wake the leader and get its next heartbeat.
    pub(crate) fn ask_for_leader(&mut self, now: Now, out: &mut Out<impl Core>) {
        let me = self.config.id;
        let others = self.membership().members.keys().copied().filter(|node| *node != me).collect();
        let ask = self.following.read_requests.number();
        if let Some(to) = dest(others) {
            self.send_now(to, Common::ReadAsk { ask }, Lane::Control, out);
        }
        self.draw_deadline(now);
    }
}

/// Whether a request comes from a client and needs the group, unlike a local read or a report of the state machine.
#[inline]
pub(crate) fn is_client_request(request: &Request) -> bool {
    match request {
        Request::Read { level, .. } => *level != ReadLevel::Local,
        request => matches!(
            request,
            Request::Propose { .. } | Request::Reconfigure { .. } | Request::TransferLeadership { .. }
        ),
    }
}

impl Common {
    /// Whether this message counts as activity. Heartbeats, commit notices and routine replies do not.
    pub(crate) fn is_activity(&self) -> bool {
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
