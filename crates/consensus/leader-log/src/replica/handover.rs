//! Leadership transfer: the leader brings a chosen voter up to date, and tells it to start an election.
//!
//! ```text
//!   TransferLeadership ──▶ hold back proposals ──▶ the target holds the whole log ──TimeoutNow──▶ it campaigns at once
//!                                 └── still leading after an election timeout, and a few of the target's syncs: resume
//! ```
//!
//! The target marks its vote requests as part of a transfer, so that voters grant them although they have recently heard from the old
//! leader. `TimeoutNow` may be delayed for any time, so a leader that has sent one serves no lease reads for the rest of its epoch (its
//! term, ballot or view).
//!
//! A leader also starts a transfer by itself when its disk stalls while another voter's is much faster, or when a voter with a higher
//! configured priority is up to date. `buggify!` (rare but legal behaviour) and `planted!` (a known bug) act only in tests and simulations.
//!
//! # Source
//! Ongaro's Raft dissertation §3.10.

use std::time::Duration;

use consensus::{Dest, Lane, Out, Refusal, Token};
use types::{NodeId, Now, Slot, Time, buggify, planted};

use super::Replica;
use super::progress::Progress;
use crate::{Common, Core};

/// A leadership transfer in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Handover {
    to: NodeId,
    since: Time,
    /// When to abandon the transfer.
    pub until: Time,
    /// Whether `TimeoutNow` has been sent.
    sent: bool,
}

/// The syncs that a target may need: one for the rest of the log and one for its vote, each behind one that is under way.
const TARGET_SYNCS: u32 = 4;

/// Commands wait during a transfer, so the target's syncs get at most this many election timeouts.
const TARGET_TIMEOUTS_MAX: u32 = 8;

/// A leader with a stalled disk hands over only to a voter that is this many times faster. Between equal disks, a transfer would cost an
/// election and gain nothing, and the next leader would hand over again.
const SPEEDUP_MIN: u32 = 4;

impl Replica {
    /// Starts a transfer to `to`, or by default to the most up-to-date voter. Only a refusal gets a reply. If the target is not eligible
    /// or there is none, the refusal is `NoLeader`.
    pub(crate) fn on_transfer_leadership(
        &mut self,
        now: Now,
        token: Token,
        to: Option<NodeId>,
        out: &mut Out<impl Core>,
    ) {
        let to = to.or_else(|| self.best_successor(now));
        let refusal = match (&self.leading, to) {
            (None, _) => Refusal::NotLeader,
            (Some(leading), _) if leading.handover.is_some() => Refusal::Transferring,
            (_, Some(to)) if to == self.config.id => return,
            (_, Some(to)) if self.is_eligible_successor(now, to) => return self.hand_over(now, to),
            _ => Refusal::NoLeader,
        };
        self.refuse(token, refusal, out);
    }

    fn hand_over(&mut self, now: Now, to: NodeId) {
        self.assert_leads();
        let until = now.mono + self.config.election_timeout;
        if let Some(leading) = self.leading.as_deref_mut() {
            leading.handover = Some(Handover { to, since: now.mono, until, sent: false });
        }
    }

    /// Once per heartbeat interval: measures how slow each peer is, and gives the target of a transfer the time that it needs. A leader
    /// that resumed while the target was writing its vote would append entries that the target lacks. The target would then depose it, and
    /// lose the election.
    pub(crate) fn time_acknowledgements(&mut self, now: Now) {
        planted!(TransferIgnoresDisks in self.config => return);
        let (last, timeout) = (self.log.last(), self.config.election_timeout);
        let Some(leading) = self.leading.as_deref_mut() else { return };
        leading.progress.values_mut().for_each(|it| it.ack_timer.observe(now.mono, it.matched, last));
        if let Some(handover) = &mut leading.handover
            && let Some(target) = leading.progress.get(&handover.to)
        {
            // Only a completed sync counts, so that a target which has died gets no extra time.
            let for_syncs = (target.ack_timer.latest * TARGET_SYNCS).min(timeout * TARGET_TIMEOUTS_MAX);
            handover.until = handover.until.max(handover.since + timeout + for_syncs);
        }
    }

    /// Starts a transfer if this leader's disk has completed no write for an election timeout. Such a leader cannot apply entries, but
    /// no follower would time out, because heartbeats need no disk.
    pub(crate) fn hand_over_if_disk_stalled(&mut self, now: Now) {
        let stalled_for = self.writes.stalled_for(now.mono);
        let is_stalled = stalled_for >= self.config.election_timeout;
        let is_unasked = !is_stalled && buggify!(self.config.buggify, "replica.handover.unasked");
        if (is_stalled || is_unasked)
            && !self.is_handing_over()
            && let Some(to) = self.best_successor(now)
            && (is_unasked || self.ack_delay(to) * SPEEDUP_MIN <= stalled_for)
        {
            self.hand_over(now, to);
        }
    }

    fn ack_delay(&self, peer: NodeId) -> Duration {
        let progress = self.leading.as_ref().and_then(|leading| leading.progress.get(&peer));
        progress.map_or(Duration::ZERO, |it| it.ack_timer.delay())
    }

    /// Starts a transfer to an up-to-date voter with a higher priority. Commands wait during a transfer, so a failed attempt is
    /// repeated only after a long pause.
    pub(crate) fn yield_to_higher_priority(&mut self, now: Now) {
        let (last, own, later) = (self.log.last(), self.config.priority, self.config.election_timeout * 10);
        let Some(leading) = &self.leading else { return };
        // `yield_at` is the end of that pause. A new leader also waits until it has committed the entries that it inherited, which lie at
        // or below `start`.
        if now.mono < leading.yield_at || leading.handover.is_some() || self.commit < leading.start {
            return;
        }
        let priority = |node: &NodeId| leading.progress.get(node).and_then(|it| it.priority).unwrap_or(0);
        let is_up_to_date = |node: &NodeId| leading.progress.get(node).is_some_and(|it| it.matched == last);
        let is_preferred = |node: &NodeId| {
            priority(node) > own && is_up_to_date(node) && self.is_eligible_successor(now, *node)
        };
        let preferred = self.membership().voters().filter(is_preferred).max_by_key(priority);
        if let Some(to) = preferred {
            self.hand_over(now, to);
            self.leading.as_deref_mut().into_iter().for_each(|leading| leading.yield_at = now.mono + later);
        }
    }

    /// Records the priority that `peer` has reported in its reply to a heartbeat.
    pub(crate) fn note_priority(&mut self, peer: NodeId, priority: u64) {
        if let Some(progress) = self.progress(peer) {
            progress.priority = Some(priority);
        }
    }

    /// Whether `node` is a voter that counts in quorums, has replied recently, and does not have priority 0, which means that it never
    /// leads.
    fn is_eligible_successor(&self, now: Now, node: NodeId) -> bool {
        let Some(leading) = &self.leading else { return false };
        let is_recent = |it: &Progress| now.mono.since(it.contact) < self.config.election_timeout;
        let is_alive = |it: &Progress| self.counts(node, it) && is_recent(it) && it.priority != Some(0);
        let is_voter = self.membership().voters().any(|voter| voter == node);
        is_voter && leading.progress.get(&node).is_some_and(is_alive)
    }

    /// The eligible voter that holds the most of this leader's log.
    fn best_successor(&self, now: Now) -> Option<NodeId> {
        let Some(leading) = &self.leading else { return None };
        let matched = |node: &NodeId| leading.progress.get(node).map_or(Slot::ZERO, |it| it.matched);
        let mut eligible = self.membership().voters().filter(|node| self.is_eligible_successor(now, *node));
        if buggify!(self.config.buggify, "replica.handover.to_the_first") {
            return eligible.next();
        }
        eligible.max_by_key(matched)
    }

    /// Sends `TimeoutNow` once the target holds the whole log. Abandons a transfer that takes too long.
    pub(crate) fn advance_handover(&mut self, now: Now, out: &mut Out<impl Core>) {
        let last = self.log.last();
        let gives_up = buggify!(self.config.buggify, "replica.handover.given_up");
        let Some(leading) = self.leading.as_deref_mut() else { return };
        let Some(handover) = &mut leading.handover else { return };
        let matched = leading.progress.get(&handover.to).map_or(Slot::ZERO, |it| it.matched);
        let is_over = now.mono >= handover.until || gives_up;
        if is_over {
            leading.handover = None;
        } else if matched == last && !handover.sent {
            handover.sent = true;
            leading.has_sent_timeout_now = true;
            let to = Dest::Node(handover.to);
            if buggify!(self.config.buggify, "replica.handover.said_twice") {
                self.send_now(to.clone(), Common::TimeoutNow { epoch: self.epoch }, Lane::Control, out);
            }
            self.send_now(to, Common::TimeoutNow { epoch: self.epoch }, Lane::Control, out);
        }
    }

    /// Called on a leader that has committed its own removal or demotion, just before it steps down. Tells the best successor to
    /// campaign, which saves an election timeout.
    pub(crate) fn hand_over_after_removal(&mut self, now: Now, out: &mut Out<impl Core>) {
        if let Some(to) = self.best_successor(now) {
            self.send_now(Dest::Node(to), Common::TimeoutNow { epoch: self.epoch }, Lane::Control, out);
        }
        // This is the last chance to tell the peers that the change is committed.
        self.send_commits(out);
    }

    /// Whether a leadership transfer is in progress.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.leading.as_ref().is_some_and(|leading| leading.handover.is_some())
    }
}
