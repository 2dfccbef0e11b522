//! View change: leaving a view whose primary is silent, and joining the next. `T` is the election timeout.
//!
//! ```text
//!   no primary for [T, 2T) ──▶ StartViewChange{v+1} ──a quorum agrees──▶ enter view v+1, durably ──▶ DoViewChange
//!                                   ▲                                                                    │
//!                                   └── the view does not start within [T/4, T/2), doubling up to [T, 2T) ┘
//! ```
//!
//! A replica first requests the view of the next voter in id order, so all replicas that time out request the same view. If that view
//! does not start, the first replica to time out again requests a view with itself as primary. It enters that view only if a quorum
//! replies. So a view can start even if only one replica is connected to a quorum.
//!
//! StartViewChange works like a pre-vote: agreeing changes neither the view nor any durable state. A view is entered only when a quorum
//! has stopped hearing from the primary, so an isolated replica cannot disturb the others.
//!
//! A *lease* is a backup's promise not to help elect another primary for some time, during which the primary serves reads locally.
//! `log_view` is the paper's "last normal view": the latest view whose whole starting log a replica has adopted. `self.epoch` is the
//! current view, and its `proposer` is that view's primary. An *incarnation* is a random number that identifies a replica's disk. A
//! *gate* is the disk write that must be durable before a message is sent or a step is taken. `planted!` lets tests inject
//! known bugs, and changes nothing otherwise. `buggify!` marks rare but legal behaviour that only a simulator switches on.
//!
//! # Source
//! Liskov and Cowling 2012, §4.2. Unlike in the paper, a view contains its primary's id, and is requested before it is entered. The
//! paper assumes a fixed configuration, and that no replica keeps timing out on a primary that works.

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::{Action, Dest, Lane, Out, WriteSeq};
use leader_log::{Core, Integrity};
use types::{Epoch, NodeId, Now, Slot, assert_invariant, buggify, planted};

use super::Vsr;
use crate::{History, Message};

/// A replica's part in a view change.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ViewChange {
    /// The view that this replica has requested with StartViewChange, and the replicas that have agreed.
    requested: Option<(Epoch, BTreeSet<NodeId>)>,
    /// Whether this replica still has to send DoViewChange for the current view.
    do_view_change_due: bool,
    /// In a leadership transfer, the view of the primary that started the transfer. A lease granted to that primary is void. In any other
    /// view change, this is view 0.
    transferred_from: Epoch,
    /// Whether this replica was the primary of the current view, and has just lost its quorum or restarted.
    stepped_down: bool,
    /// How many views this replica has requested since it last heard a primary.
    attempts: u32,
}

/// At the first attempt, a new primary gets at least the election timeout divided by this to start its view.
const START_TIMEOUT_DIVISOR: u32 = 4;

impl ViewChange {
    /// The state of the replica `id` after a restart. If it had not adopted its view's log, the view may not have started, so it sends
    /// DoViewChange again. If it was the primary of a started view, it steps down.
    pub fn after_restart(id: NodeId, view: Epoch, log_view: Epoch) -> ViewChange {
        let stepped_down = view == log_view && view.proposer == id;
        ViewChange { do_view_change_due: view > log_view, stepped_down, ..ViewChange::default() }
    }

    /// Whether the replica is waiting for a quorum to agree to a view.
    pub fn is_requesting(&self) -> bool {
        self.requested.is_some()
    }

    /// Drops the pending request, because the view or its known primary has changed.
    pub fn reset(&mut self, is_new_view: bool, stepped_down: bool) {
        self.requested = None;
        self.stepped_down = stepped_down;
        if is_new_view {
            self.do_view_change_due = true;
            self.transferred_from = Epoch::default();
        }
    }

    /// Ends the view change, because the view has a primary.
    pub fn finish(&mut self) {
        self.do_view_change_due = false;
        self.attempts = 0;
    }

    /// Makes the replica send DoViewChange again after the current batch of inputs.
    pub fn repeat_do_view_change(&mut self) {
        self.do_view_change_due = true;
    }
}

/// StartViewChange: agreeing on a new view.
impl Vsr {
    /// The next view, with the next voter in id order as its primary.
    fn next_round_robin_view(&self) -> Epoch {
        let mut voters = self.membership().voters();
        let next = voters.clone().find(|node| *node > self.epoch.proposer).or_else(|| voters.next());
        Epoch { number: self.epoch.number + 1, proposer: next.unwrap_or(self.config.id) }
    }

    /// The next view, with this replica as its primary.
    pub(super) fn next_own_view(&self) -> Epoch {
        Epoch { number: self.epoch.number + 1, proposer: self.config.id }
    }

    /// Whether this replica may take part in view changes: it still knows which views it has entered, and its disk has not been replaced.
    ///
    /// This does not ask whether it is a voter. It may have been promoted by a configuration that it has not received yet, and then the
    /// others need it for their quorum.
    fn may_participate(&self) -> bool {
        let (me, incarnation) = (self.config.id, self.stamp.incarnation);
        self.counts_in_quorums() && !self.is_other_disk(me, incarnation)
    }

    /// A primary that has stepped down knows that its view is over, so it requests the next one without waiting for a timeout.
    pub(super) fn request_view_if_stepped_down(&mut self, now: Now, out: &mut Out<Vsr>) {
        if std::mem::take(&mut self.change.stepped_down) && self.may_campaign() {
            self.on_primary_timeout(now, out);
        }
    }

    /// Requests the next view, because the primary is silent or has not started its view in time.
    pub(super) fn on_primary_timeout(&mut self, now: Now, out: &mut Out<Vsr>) {
        if self.change.do_view_change_due || self.new_view.is_starting() {
            // The delay is our own: we are waiting for a lease to expire, or for our disk.
            return self.reset_view_change_timer(now);
        }
        let is_first = self.change.attempts == 0 && !buggify!(self.config.buggify, "vsr.change.own_at_once");
        let view = if is_first { self.next_round_robin_view() } else { self.next_own_view() };
        self.request_view(now, view, out);
    }

    /// Sends StartViewChange for `view` to all voters.
    pub(super) fn request_view(&mut self, now: Now, view: Epoch, out: &mut Out<Vsr>) {
        let current = self.epoch;
        assert_invariant!(!self.leads(), HandlerMatchesRole, "the primary of {current:?} requests {view:?}");
        assert_invariant!(view > current, EpochNeverFalls, "requests {view:?} in {current:?}");
        if self.leader.is_some() {
            // Stay in the current view, but forget its primary.
            self.follow(now, current, None, out);
        }
        self.change.attempts += 1;
        self.change.requested = Some((view, [self.config.id].into()));
        self.reset_view_change_timer(now);
        let message = Message::StartViewChange { view, incarnation: self.stamp.incarnation, agreed: false };
        self.broadcast(message, WriteSeq::NONE, out);
        // A sole voter is already a quorum.
        self.count_agreements(now, out);
    }

    /// Restarts the wait for the next primary. The wait doubles with each failed attempt, up to the election timeout.
    fn reset_view_change_timer(&mut self, now: Now) {
        // 1, 2, and then 4 for all further attempts.
        let backoff = 1 << self.change.attempts.saturating_sub(1).min(2);
        let least: Duration = self.config.election_timeout * backoff / START_TIMEOUT_DIVISOR;
        self.wait_at_least(now, least);
    }

    /// Handles a StartViewChange request: agrees to `view`, unless this replica still has a primary.
    pub(super) fn on_start_view_change(&mut self, now: Now, from: NodeId, view: Epoch, out: &mut Out<Vsr>) {
        if view <= self.epoch {
            // Send our view, or the sender would keep requesting an outdated one.
            return self.tell_epoch(from, out);
        }
        // A single replica must not depose a primary that we still hear, or that holds our lease (`LeaderStickiness`).
        let has_primary = self.hears_other_leader(now, from) || self.is_promised_to_other(now, from);
        if has_primary || !self.may_participate() || buggify!(self.config.buggify, "vsr.change.not_agreed") {
            return;
        }
        let message = Message::StartViewChange { view, incarnation: self.stamp.incarnation, agreed: true };
        self.send_control(from, message, WriteSeq::NONE, out);
        self.shorten_election_timer(now);
    }

    /// Makes this replica request a view itself if none starts soon. This replica may be connected to a quorum although the current
    /// requester is not.
    fn shorten_election_timer(&mut self, now: Now) {
        let before = self.election_timer.deadline;
        // Forget when the primary was last heard. If it is the requester, it has stepped down, and we may agree to others' requests too.
        self.election_timer.contact = None;
        self.reset_view_change_timer(now);
        self.election_timer.deadline = self.election_timer.deadline.min(before);
    }

    /// Handles a StartViewChange reply: counts it if it is for the view that this replica has requested.
    pub(super) fn on_agreement(&mut self, now: Now, from: NodeId, view: Epoch, out: &mut Out<Vsr>) {
        if let Some((requested, agreed)) = &mut self.change.requested
            && *requested == view
        {
            agreed.insert(from);
        }
        self.count_agreements(now, out);
    }

    /// Enters the requested view if a quorum has agreed.
    fn count_agreements(&mut self, now: Now, out: &mut Out<Vsr>) {
        let Some((view, agreed)) = &self.change.requested else { return };
        let view = *view;
        if self.is_quorum(|node| agreed.contains(&node)) {
            // View 0 as `transferred_from`: this is not a leadership transfer.
            self.enter_view(now, view, Epoch::default(), out);
        }
    }
}

/// DoViewChange: entering the new view.
impl Vsr {
    /// Leaves the current view for the later `view`. In a leadership transfer, `transferred_from` is the view of the primary that started
    /// the transfer.
    pub(super) fn enter_view(&mut self, now: Now, view: Epoch, transferred_from: Epoch, out: &mut Out<Vsr>) {
        let old = self.epoch;
        assert_invariant!(view > old, EpochNeverFalls, "enters {view:?} from {old:?}");
        self.follow(now, view, None, out);
        // A transfer by an earlier primary does not void the lease of a later one.
        self.change.transferred_from =
            if transferred_from >= old { transferred_from } else { Epoch::default() };
    }

    /// Sends DoViewChange if it is due, as soon as no lease forbids it.
    pub(super) fn join_view(&mut self, now: Now, out: &mut Out<Vsr>) {
        let is_delayed = buggify!(self.config.buggify, "vsr.view.joined_later");
        if !self.change.do_view_change_due || !self.may_participate() || is_delayed {
            return;
        }
        // We may have granted the old primary a lease after agreeing to this view. That primary serves reads locally until the lease
        // expires, so helping to start the view now could make those reads stale (`LeaseExcludesElection`).
        let is_lease_void = self.is_transfer();
        planted!(JoinsViewDuringLease in self.config => let is_lease_void = true);
        match self.promised_until(now, self.epoch.proposer) {
            Some(until) if !is_lease_void => self.election_timer.deadline = until,
            _ => self.send_do_view_change(now, out),
        }
    }

    /// Whether the previous primary started this view change itself, and so gave up its lease.
    fn is_transfer(&self) -> bool {
        self.change.transferred_from > Epoch::default()
    }

    /// Reports this replica's log to all voters. The message is held until the view and the log are durable: a replica that forgot the
    /// view in a crash could acknowledge entries of the old primary, which the new primary would never see (`DurableBeforeReply`).
    fn send_do_view_change(&mut self, now: Now, out: &mut Out<Vsr>) {
        let (view, leader) = (self.epoch, self.leader);
        assert_invariant!(
            leader.is_none(),
            HandlerMatchesRole,
            "joins {view:?}, which {leader:?} already leads"
        );
        let is_free = self.is_transfer() || !self.is_promised_to_other(now, view.proposer);
        assert_invariant!(is_free, LeaseExcludesElection, "joins {view:?} at {:?}, during a lease", now.mono);
        self.change.do_view_change_due = false;
        self.reset_view_change_timer(now);
        let history = self.history();
        if view.proposer == self.config.id {
            self.new_view.record(self.config.id, history);
        }
        // `told` is the message's name for `transferred_from`.
        let (incarnation, told) = (self.stamp.incarnation, self.change.transferred_from);
        let after = self.writes.gate_slot(self.log.last()).max(self.gate_meta());
        planted!(JoinsEarly in self.config => let after = WriteSeq::NONE);
        self.broadcast(Message::DoViewChange { view, incarnation, told, history }, after, out);
    }

    /// A summary of this replica's log. A damaged log is reported with its former length, because the lost entries may be committed.
    fn history(&self) -> History {
        let is_whole = self.integrity == Integrity::Intact;
        let last_lost = if is_whole { Slot::ZERO } else { self.last_before_damage };
        let (last, last_epoch) = (self.log.last().max(last_lost), self.log.last_epoch());
        History { log_view: self.log_view, last, last_epoch, is_whole }
    }

    /// Handles DoViewChange: enters `view` if it is new. The view's primary also records the sender's log.
    pub(super) fn on_do_view_change(
        &mut self,
        now: Now,
        from: NodeId,
        view: Epoch,
        transferred_from: Epoch,
        history: History,
        out: &mut Out<Vsr>,
    ) {
        if view < self.epoch {
            return self.tell_epoch(from, out);
        }
        if view > self.epoch {
            self.enter_view(now, view, transferred_from, out);
        }
        if self.is_primary_elect() {
            self.new_view.record(from, history);
        } else if from == view.proposer && self.leader.is_none() {
            // The new primary is alive, and repeats this message while it fetches entries. Give it more time.
            self.reset_view_change_timer(now);
        }
    }

    /// Sends `message`, once the write `after` is durable, to all other voters and to the current view's primary. The primary may be a
    /// voter only in a configuration that this replica lacks.
    fn broadcast(&self, message: Message, after: WriteSeq, out: &mut Out<Vsr>) {
        let others = self.other_voters();
        let mut to: BTreeSet<NodeId> = others.iter().flat_map(|dest| dest.nodes()).copied().collect();
        let primary = self.epoch.proposer;
        // View 0 has no primary.
        if primary != self.config.id && primary != NodeId(0) {
            to.insert(primary);
        }
        if !to.is_empty() {
            let to = Dest::Nodes(to.into_iter().collect());
            out.actions.push(Action::Send { to, message, after, lane: Lane::Control });
        }
    }
}
