//! Leaving a view, and joining the next.
//!
//! ```text
//!   no primary for [T, 2T) ──▶ StartViewChange{v+1} ──a quorum agrees──▶ in view v+1, durably ──▶ DoViewChange
//!                                   ▲                                         │
//!                                   └── its primary does not begin: [T/4, T/2), then twice as long, up to T
//! ```
//!
//! The first view that is asked for belongs to the next voter in turn, so that all who miss the primary ask for the same
//! one. If that fails, whoever notices first asks for a view of its own: a quorum has just answered it, so that it is no
//! useless primary, even where no other replica can reach a quorum.
//!
//! Agreeing changes nothing at whoever agrees. A view begins only where a quorum hears no primary, so that nobody who is cut
//! off disturbs the others.
//!
//! # Source
//! Liskov and Cowling 2012, §4.2. That a view names its primary, and is asked for before it is entered, is our own: the
//! paper counts on a fixed configuration and on time-outs that are never wrong for long.

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::{Action, Dest, Lane, Out, WriteSeq};
use leader_log::{Core, Integrity, gated, planted};
use types::{Epoch, NodeId, Now, Slot, buggify};

use super::Vsr;
use crate::{History, Message};

/// What a replica does to get a primary.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ViewChange {
    /// The view that it asks for, and who agrees.
    asked: Option<(Epoch, BTreeSet<NodeId>)>,
    /// Nobody knows yet that it takes part in its view.
    is_due: bool,
    /// The view whose primary asked for the change itself, so that a promise to it is void.
    told: Epoch,
    /// It led, and heard from no quorum or restarted.
    gave_up: bool,
    /// Views that it asked for since a primary was heard.
    failures: u32,
}

/// A primary has at first this part of an election time-out to begin its view.
const BEGIN_WITHIN: u32 = 4;

impl ViewChange {
    /// What it is after a start. The view that it takes part in may not have begun; or it has, and this replica led it, which
    /// is over.
    pub fn after_start(id: NodeId, view: Epoch, log_view: Epoch) -> ViewChange {
        let has_led = view == log_view && view.proposer == id;
        ViewChange { is_due: view > log_view, gave_up: has_led, ..ViewChange::default() }
    }

    pub fn is_asking(&self) -> bool {
        self.asked.is_some()
    }

    /// Another view, or another primary, or none.
    pub fn settle(&mut self, is_new: bool, gave_up: bool) {
        self.asked = None;
        self.gave_up = gave_up;
        if is_new {
            self.is_due = true;
            self.told = Epoch::default();
        }
    }
}

impl Vsr {
    /// The view after this one, led by the next voter in turn.
    fn next_view(&self) -> Epoch {
        let mut voters = self.membership().voters();
        let next = voters.clone().find(|node| *node > self.epoch.proposer).or_else(|| voters.next());
        Epoch { number: self.epoch.number + 1, proposer: next.unwrap_or(self.config.id) }
    }

    /// The view after this one, led by this replica.
    pub(crate) fn own_view(&self) -> Epoch {
        Epoch { number: self.epoch.number + 1, proposer: self.config.id }
    }

    /// Whether it remembers which views it took part in (R9). Whether it votes is not for itself to say: the configuration
    /// that gives it its vote may not have reached it yet.
    fn has_voice(&self) -> bool {
        let (me, incarnation) = (self.config.id, self.stamp.incarnation);
        self.integrity != Integrity::MetaLost && !self.is_other_disk(me, incarnation)
    }

    /// Looks whether there is a primary, and whether its history is here.
    pub(crate) fn note_primary(&mut self, now: Now, out: &mut Out<Vsr>) {
        if self.leader.is_some() {
            (self.change.is_due, self.change.failures) = (false, 0);
            self.take_over_history();
        } else if std::mem::take(&mut self.change.gave_up) && self.may_campaign() {
            self.miss_primary(now, out);
        }
    }

    /// R3: whoever has the whole history of a view notes it durably, before that is acknowledged.
    fn take_over_history(&mut self) {
        // It cannot tell what it would acknowledge.
        self.following.ack_due &= self.following.start.is_some();
        if self.holds_history() && self.log_view < self.epoch && !planted!(self, TakesOverLate) {
            self.cut_off_rest();
            self.log_view = self.epoch;
            self.save_meta();
        }
    }

    /// R2: what this log has beyond the history that it takes over is no part of it, and must not make it look longer.
    fn cut_off_rest(&mut self) {
        let Some(beyond) = self.following.start.map(Slot::next) else { return };
        let is_older = self.log.epoch_at(beyond).is_some_and(|epoch| epoch < self.epoch);
        if is_older && !planted!(self, KeepsRest) {
            self.truncate_from(beyond);
        }
    }

    /// Nobody leads for too long.
    pub(crate) fn miss_primary(&mut self, now: Now, out: &mut Out<Vsr>) {
        if self.change.is_due || self.new_view.is_beginning() {
            return self.wait_for_view(now); // something is on its way: a promise that ends, or a write
        }
        let is_first = self.change.failures == 0 && !buggify!(self.config.buggify, "vsr.change.own_at_once");
        let view = if is_first { self.next_view() } else { self.own_view() };
        self.ask_for(now, view, out);
    }

    /// Asks everybody for a view.
    pub(crate) fn ask_for(&mut self, now: Now, view: Epoch, out: &mut Out<Vsr>) {
        if self.leader.is_some() {
            self.follow(now, self.epoch, None, out);
        }
        self.change.failures += 1;
        self.change.asked = Some((view, [self.config.id].into()));
        self.wait_for_view(now);
        let message = Message::StartViewChange { view, incarnation: self.stamp.incarnation, agreed: false };
        self.tell_voters(message, WriteSeq::NONE, out);
        self.count_agreement(now, out);
    }

    /// Gives the next primary a while, and more after each that did not come.
    fn wait_for_view(&mut self, now: Now) {
        let doubled = 1 << self.change.failures.saturating_sub(1).min(2);
        let least: Duration = self.config.election_timeout * doubled / BEGIN_WITHIN;
        self.wait_at_least(now, least);
    }

    pub(crate) fn on_start_view_change(
        &mut self,
        now: Now,
        from: NodeId,
        view: Epoch,
        agreed: bool,
        out: &mut Out<Vsr>,
    ) {
        if agreed {
            if let Some((asked, by)) = &mut self.change.asked
                && *asked == view
            {
                by.insert(from);
            }
            return self.count_agreement(now, out);
        }
        if view <= self.epoch {
            return self.tell_epoch(from, out); // it lags behind, and must not ask in vain for ever
        }
        if self.hears_other_leader(now, from) || self.is_promised_to_other(now, from) || !self.has_voice() {
            return; // R10
        }
        if buggify!(self.config.buggify, "vsr.change.not_agreed") {
            return;
        }
        let message = Message::StartViewChange { view, incarnation: self.stamp.incarnation, agreed: true };
        self.send_control(from, message, WriteSeq::NONE, out);
        self.shorten_election_timer(now);
    }

    /// Whoever is asked, and hears no primary either, soon asks itself: it may reach more replicas than the asker.
    fn shorten_election_timer(&mut self, now: Now) {
        let before = self.election_timer.deadline;
        self.election_timer.contact = None;
        self.wait_for_view(now);
        self.election_timer.deadline = self.election_timer.deadline.min(before);
    }

    fn count_agreement(&mut self, now: Now, out: &mut Out<Vsr>) {
        let Some((view, by)) = &self.change.asked else { return };
        let view = *view;
        if self.is_quorum(|node| by.contains(&node)) {
            self.enter_view(now, view, Epoch::default(), out);
        }
    }

    /// Takes part in a later view from now on; `told` as in [`Message::DoViewChange`].
    pub(crate) fn enter_view(&mut self, now: Now, view: Epoch, told: Epoch, out: &mut Out<Vsr>) {
        // A promise to a later primary than the one that asked for this is not void.
        let is_void = told >= self.epoch;
        self.follow(now, view, None, out);
        self.change.told = if is_void { told } else { Epoch::default() };
    }

    /// Tells everybody, once in each view that has not begun, that this replica takes part in it, and what it has.
    pub(crate) fn join_view(&mut self, now: Now, out: &mut Out<Vsr>) {
        let waits = buggify!(self.config.buggify, "vsr.view.joined_later");
        if !self.change.is_due || !self.has_voice() || waits {
            return;
        }
        let (view, told) = (self.epoch, self.change.told);
        let is_free = told > Epoch::default() || planted!(self, BreaksPromise);
        if let Some(until) = self.promised_until(now, view.proposer).filter(|_| !is_free) {
            self.election_timer.deadline = until;
            return;
        }
        self.change.is_due = false;
        self.wait_for_view(now);
        let history = self.history();
        if view.proposer == self.config.id {
            self.new_view.note(self.config.id, history);
        }
        let message = Message::DoViewChange { view, incarnation: self.stamp.incarnation, told, history };
        let gate = self.writes.gate_slot(self.log.last()).max(self.gate_meta());
        self.tell_voters(message, gated!(self, JoinsEarly, gate), out);
    }

    /// The next flush tells everybody again, so that nobody gives up a primary that is still getting its history.
    pub(crate) fn stay_in_view(&mut self) {
        self.change.is_due = true;
    }

    /// What this replica has. Of a damaged log it knows how far it once reached (R9).
    fn history(&self) -> History {
        let is_whole = self.integrity == Integrity::Intact;
        let reach = if is_whole { Slot::ZERO } else { self.reach };
        let (last, last_epoch) = (self.log.last().max(reach), self.log.last_epoch());
        History { log_view: self.log_view, last, last_epoch, is_whole }
    }

    pub(crate) fn on_do_view_change(
        &mut self,
        now: Now,
        from: NodeId,
        (view, told): (Epoch, Epoch),
        history: History,
        out: &mut Out<Vsr>,
    ) {
        if view < self.epoch {
            return self.tell_epoch(from, out);
        }
        if view > self.epoch {
            self.enter_view(now, view, told, out);
        }
        if self.is_to_begin() {
            self.new_view.note(from, history);
        } else if from == view.proposer && self.leader.is_none() {
            self.wait_for_view(now); // the primary is still at it
        }
    }

    /// Tells everybody else who votes, and the primary of this view, whatever configuration it is from.
    fn tell_voters(&self, message: Message, after: WriteSeq, out: &mut Out<Vsr>) {
        let others = self.other_voters();
        let mut to: BTreeSet<NodeId> = others.iter().flat_map(|dest| dest.nodes()).copied().collect();
        let primary = self.epoch.proposer;
        if primary != self.config.id && primary != NodeId(0) {
            to.insert(primary);
        }
        if !to.is_empty() {
            let to = Dest::Nodes(to.into_iter().collect());
            out.actions.push(Action::Send { to, message, after, lane: Lane::Control });
        }
    }
}
