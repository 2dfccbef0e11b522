//! Membership changes, by joint consensus.
//!
//! A *slot* is a log index. The entries that a leader *inherited* from earlier leaders lie at or below its slot `start`. A configuration
//! *pins* a voter's disk by recording the disk's random id, its *incarnation*, so that a wiped voter does not count. A new group's
//! *bootstrap* is complete (`founded`) once a committed configuration pins the disks of all voters. A *flush* ends each batch of inputs.
//! `buggify!` (rare but legal behaviour) and `planted!` (a known bug) act only in tests and simulations.
//!
//! ```text
//!   Reconfigure ──▶ C_old,new appended, in force ──both majorities──▶ committed ──▶ C_new appended ──▶ committed: reply
//!        │                                                                          └─ a removed leader hands over
//!        └─ the voters stay the same: one step        a Joining member has caught up ──▶ promoted automatically
//! ```
//!
//! A change starts only when the configuration in force is committed, and so is all that the leader inherited (`OneChangeAtATime`).
//! Single-step changes are unsafe without the second condition (Ongaro on raft-dev, 2015). Joint consensus does not need it, and keeps
//! it as a second line of defence.
//!
//! A new member is a learner until it has caught up, so adding one never blocks a quorum. A *joining* member is a learner that the leader
//! then promotes without a further request.
//!
//! # Source
//! Raft §6; Ongaro's Raft dissertation §4.2 (catching up, removing the leader, disruptive servers).

use consensus::{
    Change, ChangeRefusal, Dest, Entry, EntryKind, Event, Lane, Membership, Out, Refusal, Standing,
};
use consensus::{Token, WriteSeq};
use types::{NodeId, Now, Slot, Wire, assert_invariant, buggify, planted};

use super::Replica;
use super::progress::{Flow, Progress};
use crate::{Common, Core, Leading};

/// The origin of a membership change: a local request, or a follower's request with its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Requester {
    Local(Token),
    Peer(NodeId, u64),
}

/// The most forwarded changes that a follower tracks. Replies may be lost, so it drops the oldest one to make room.
const ASKED_MAX: usize = 64;

impl Replica {
    /// Handles a local request for a change. A follower forwards it to the leader and does not retry.
    pub(crate) fn on_reconfigure(
        &mut self,
        now: Now,
        token: Token,
        changes: Vec<Change>,
        out: &mut Out<impl Core>,
    ) {
        match self.leader {
            _ if self.leads() => self.reconfigure(now, Requester::Local(token), &changes, out),
            None => self.refuse(token, Refusal::NoLeader, out),
            Some(leader) => {
                // Requests to the leader share one sequence of numbers, whether they ask for a read index or for a change.
                let ask = self.following.read_requests.number();
                let asked = &mut self.following.reconfiguring;
                if asked.len() >= ASKED_MAX {
                    asked.pop_front();
                }
                asked.push_back((ask, token));
                let message = Common::ReconfigureAsk { ask, changes };
                self.send_now(Dest::Node(leader), message, Lane::Control, out);
            }
        }
    }

    /// Handles a change that a follower has forwarded. Only a leader answers.
    pub(crate) fn on_reconfigure_ask(
        &mut self,
        now: Now,
        from: NodeId,
        ask: u64,
        changes: &[Change],
        out: &mut Out<impl Core>,
    ) {
        if self.leads() {
            self.reconfigure(now, Requester::Peer(from, ask), changes, out);
        }
    }

    /// Passes the leader's answer on to the local requester.
    pub(crate) fn on_reconfigure_answer(
        &mut self,
        ask: u64,
        answer: Result<Slot, ChangeRefusal>,
        out: &mut Out<impl Core>,
    ) {
        let asked = &mut self.following.reconfiguring;
        let Some(at) = asked.iter().position(|(number, _)| *number == ask) else { return };
        let Some((_, token)) = asked.remove(at) else { return };
        self.reply_to_requester(Requester::Local(token), answer, out);
    }

    fn reply_to_requester(
        &self,
        requester: Requester,
        answer: Result<Slot, ChangeRefusal>,
        out: &mut Out<impl Core>,
    ) {
        match (requester, answer) {
            (Requester::Local(token), Ok(at)) => {
                self.emit(Event::Reconfigured { token, at }, WriteSeq::NONE, out)
            }
            (Requester::Local(token), Err(refusal)) => self.refuse(token, refusal.into(), out),
            (Requester::Peer(peer, ask), Ok(at)) => {
                self.send_now(Dest::Node(peer), Common::Reconfigured { ask, at }, Lane::Control, out);
            }
            (Requester::Peer(peer, ask), Err(refusal)) => {
                let message = Common::ReconfigureRefused { ask, refusal };
                self.send_now(Dest::Node(peer), message, Lane::Control, out);
            }
        }
    }

    /// Validates a change, and queues it until the protocol allows the leader to append a configuration. That is the next flush, except
    /// in Multi-Paxos, which first waits for its whole log to be committed.
    fn reconfigure(&mut self, now: Now, requester: Requester, changes: &[Change], out: &mut Out<impl Core>) {
        match self.next_membership(now, changes) {
            Err(refusal) => self.reply_to_requester(requester, Err(refusal), out),
            Ok(_) => {
                if let Some(leading) = self.leading.as_deref_mut() {
                    leading.queued_change = Some((requester, changes.to_vec()));
                }
            }
        }
    }

    /// Appends the queued change. It is validated again, because the state may have changed since it was queued.
    pub(crate) fn start_queued_change(&mut self, now: Now, out: &mut Out<impl Core>) {
        let Some(leading) = self.leading.as_deref_mut() else { return };
        let Some((requester, changes)) = leading.queued_change.take() else { return };
        match self.next_membership(now, &changes) {
            Err(refusal) => self.reply_to_requester(requester, Err(refusal), out),
            Ok(next) => {
                self.append_membership(now, &next);
                if let Some(leading) = self.leading.as_deref_mut() {
                    leading.reconfiguring = Some(requester);
                }
            }
        }
    }

    /// Whether this leader has a configuration to append as soon as the protocol allows it.
    pub(crate) fn is_configuration_due(&self, now: Now) -> bool {
        let Some(leading) = &self.leading else { return false };
        let has_joined = |node| self.has_caught_up(now, node);
        // Slot 0 means that the configuration comes from the settings, and is in no log yet.
        let needs_initial_entry = !self.founded || self.configurations.slot() == Slot::ZERO;
        let is_changing = leading.queued_change.is_some() || self.membership().is_joint();
        needs_initial_entry
            || is_changing
            || self.membership().with(Standing::Joining).any(has_joined)
            || self.readmission_step(now).is_some()
    }

    /// Returns the first configuration of a change, with the disks of new voters pinned, or the reason why the change cannot start now.
    fn next_membership(&self, now: Now, changes: &[Change]) -> Result<Membership, ChangeRefusal> {
        let Some(leading) = &self.leading else { return Err(ChangeRefusal::Pending) };
        let is_settled =
            self.founded && self.commit >= leading.start && self.commit >= self.configurations.slot();
        planted!(SkipsJoint in self.config => let is_settled = true);
        let is_refused = buggify!(self.config.buggify, "replica.member.pending");
        let is_busy = leading.queued_change.is_some() || leading.handover.is_some();
        if !is_settled || is_busy || is_refused {
            return Err(ChangeRefusal::Pending);
        }
        let next = self.membership().changed(changes)?;
        planted!(SkipsJoint in self.config => let next = next.settled());
        let next = self.pin_new_voters(now, leading, next)?;
        // Refuse a joint configuration whose quorum cannot be reached. It takes effect at once, so the group could commit nothing more.
        let is_reachable = |node| node == self.config.id || self.is_reachable(now, node);
        if next.is_joint() && !next.is_quorum(is_reachable) {
            return Err(ChangeRefusal::Unhealthy);
        }
        Ok(next)
    }

    /// Pins the disk of each member that `next` promotes. Refuses if one of them has not caught up.
    fn pin_new_voters(
        &self,
        now: Now,
        leading: &Leading,
        mut next: Membership,
    ) -> Result<Membership, ChangeRefusal> {
        let is_new = |node: &NodeId| !self.membership().votes(*node);
        for node in next.voters().filter(is_new).collect::<Vec<_>>() {
            let stamp = leading.progress.get(&node).and_then(|progress| progress.stamp);
            match (stamp, next.members.get_mut(&node)) {
                (Some(stamp), Some(member)) if self.has_caught_up(now, node) => {
                    member.incarnation = stamp.incarnation;
                }
                _ => return Err(ChangeRefusal::NotCaughtUp(node)),
            }
        }
        Ok(next)
    }

    fn is_reachable(&self, now: Now, node: NodeId) -> bool {
        let Some(leading) = &self.leading else { return false };
        let is_heard = |it: &Progress| now.mono.since(it.contact) < self.config.election_timeout;
        leading.progress.get(&node).is_some_and(is_heard)
    }

    /// Whether a learner may be promoted. It must reply, hold all that the leader inherited, and lag by at most `promotion_lag_max`
    /// entries.
    fn has_caught_up(&self, now: Now, node: NodeId) -> bool {
        let Some(leading) = &self.leading else { return false };
        let Some(progress) = leading.progress.get(&node) else { return false };
        let lag = self.log.last().above(progress.matched);
        let is_replicating = matches!(progress.flow, Flow::Replicate) && progress.matched >= leading.start;
        self.counts(node, progress)
            && is_replicating
            && lag <= self.config.promotion_lag_max
            && self.is_reachable(now, node)
    }

    /// Appends a configuration, which takes effect at once.
    pub(crate) fn append_membership(&mut self, now: Now, membership: &Membership) {
        let (current, slot, commit) =
            (self.configurations.current(), self.configurations.slot(), self.commit);
        // Bootstrap may pin the disks again before the previous pins are committed. It never changes the voters.
        assert_invariant!(
            commit >= slot || !self.founded,
            OneChangeAtATime,
            "the change at {slot:?} is pending, commit {commit:?}"
        );
        assert_invariant!(
            current.voters().eq(membership.voters())
                || current.voters().eq(membership.outgoing.iter().copied()),
            OneChangeAtATime,
            "voters {:?} become {:?} without a joint configuration",
            Vec::from_iter(current.voters()),
            Vec::from_iter(membership.voters())
        );
        let entry = Entry { kind: EntryKind::Membership, payload: membership.to_bytes() };
        self.append_own(entry);
        self.follow_membership(now);
    }

    /// Makes the leader's peers match the configuration in force. A removed member stays until its removal is committed, so that it
    /// learns of it.
    pub fn follow_membership(&mut self, now: Now) {
        let (me, last) = (self.config.id, self.log.last());
        let is_settled = self.commit >= self.configurations.slot();
        let Some(leading) = &mut self.leading else { return };
        let membership = self.configurations.current();
        for node in membership.members.keys().filter(|node| **node != me) {
            if !leading.progress.contains_key(node) {
                leading.progress.insert(*node, Progress::new(last, now.mono));
            }
        }
        if is_settled {
            leading.progress.retain(|node, _| membership.members.contains_key(node));
        }
    }

    /// Takes the next step once the configuration in force is committed: leaves a joint configuration, or replies to the requester and
    /// promotes a joining member. Returns true if this leader is no longer a voter and must step down.
    pub(crate) fn advance_membership(&mut self, now: Now, out: &mut Out<impl Core>) -> bool {
        self.advance_bootstrap(now);
        let slot = self.configurations.slot();
        let Some(leading) = &mut self.leading else { return false };
        let waits = buggify!(self.config.buggify, "replica.member.advances_later");
        if self.commit < slot || self.commit < leading.start || waits {
            return false;
        }
        let membership = self.configurations.current();
        if membership.is_joint() {
            let settled = membership.settled();
            self.append_membership(now, &settled);
            return false;
        }
        if let Some(requester) = leading.reconfiguring.take() {
            self.reply_to_requester(requester, Ok(slot), out);
        }
        if self.membership().standing(self.config.id) != Some(Standing::Voter) {
            self.hand_over_after_removal(now, out);
            return true;
        }
        match self.readmission_step(now) {
            Some(next) => self.append_membership(now, &next),
            None => self.promote_joining(now),
        }
        false
    }

    /// The next configuration on the way back to a vote for a member that replies from another disk than the pinned one.
    ///
    /// ```text
    ///   voter, old pin ──joint consensus──▶ joining, old pin ──▶ joining, no pin ──caught up, joint consensus──▶ voter, new pin
    /// ```
    ///
    /// The pin stays for as long as the member is in either half of a joint configuration, so the new disk never counts in a quorum
    /// of the old one. Only one member is joining at a time, so the group never has fewer voters than its full number less one.
    fn readmission_step(&self, now: Now) -> Option<Membership> {
        let leading = self.leading.as_ref().filter(|_| self.config.readmits_new_disks)?;
        let has_new_disk = |node: &NodeId| {
            let stamp = leading.progress.get(node).and_then(|progress| progress.stamp);
            stamp.is_some_and(|stamp| self.is_other_disk(*node, stamp.incarnation))
        };
        let current = self.membership();
        if let Some(node) = current.with(Standing::Joining).next() {
            let mut next = has_new_disk(&node).then(|| self.next_membership(now, &[]).ok())??;
            next.members.get_mut(&node)?.incarnation = 0;
            return Some(next);
        }
        let node = current.with(Standing::Voter).find(has_new_disk)?;
        let mut next = self.next_membership(now, &[Change::Demote { node }]).ok()?;
        next.members.get_mut(&node)?.standing = Standing::Joining;
        Some(next)
    }

    /// Stops replicating to members whose removal is committed. It runs after the flush has sent them that commit index.
    pub(crate) fn drop_removed(&mut self, now: Now, out: &mut Out<impl Core>) {
        let Some(leading) = &self.leading else { return };
        let membership = self.configurations.current();
        // `progress` has an entry for every member but the leader, so it can hold a removed peer only if it has at least as many entries
        // as there are members.
        let waits = self.commit < self.configurations.slot()
            || buggify!(self.config.buggify, "replica.member.dropped_later");
        if waits || leading.progress.len() < membership.members.len() {
            return;
        }
        let is_gone = |node: &&NodeId| !membership.members.contains_key(node);
        let gone: Vec<NodeId> = leading.progress.keys().filter(is_gone).copied().collect();
        for node in &gone {
            self.close_transfer(*node, out);
        }
        self.follow_membership(now);
    }

    /// Starts the promotion of one joining member that has caught up.
    fn promote_joining(&mut self, now: Now) {
        if buggify!(self.config.buggify, "replica.member.promoted_later") {
            return;
        }
        let joining = self.membership().with(Standing::Joining).find(|node| self.has_caught_up(now, *node));
        if let Some(node) = joining
            && let Ok(next) = self.next_membership(now, &[Change::Promote { node }])
        {
            self.append_membership(now, &next);
        }
    }
}
