//! Phase 1, discovery: a new epoch, and the most recent history of a quorum.
//!
//! ```text
//!   elected ──NEWEPOCH──▶ voters accept it, durably, from one candidate only ──ACKEPOCH{history}──▶ a quorum:
//!                             mine is the most recent ──▶ I lead           another's is ──Lead──▶ that one leads
//! ```
//!
//! The paper's leader takes over the most recent history that it finds. Here whoever has that history leads the epoch
//! instead: nobody else was going to, and handing out a history is what leaders do. If a quorum does not hear it, it
//! steps down, and the one who found it has that history by then. So a replica that hears a quorum gets to lead in the
//! end, although it lacked entries and everybody who had them hears too few.

use std::collections::BTreeMap;

use consensus::{Out, WriteSeq};
use leader_log::{Core, gated, planted};
use types::{Epoch, NodeId, Now, Time, buggify};

use super::Zab;
use super::election::Campaign;
use crate::{Acceptor, History, Message};

/// A candidate's attempt to begin an epoch.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Discovery {
    /// The leader before it asked for it.
    told: bool,
    /// The histories of those who have accepted the epoch.
    histories: BTreeMap<Acceptor, History>,
    /// When to look for another leader.
    until: Time,
}

impl Zab {
    /// Wants to begin `epoch`; `told` if this epoch's leader asked for it.
    pub(crate) fn discover(&mut self, now: Now, epoch: u64, told: bool, out: &mut Out<Zab>) {
        self.follow(now, Epoch::of(epoch), None, out);
        let until = self.election_timer.deadline;
        self.campaign = Campaign::Discovering(Discovery { told, histories: BTreeMap::new(), until });
        self.propose_epoch(now, out);
    }

    /// Need not wait for this disk: the epoch is led, or given away, only once it is durable here, so that whoever restarts
    /// before that may propose it again.
    fn propose_epoch(&mut self, now: Now, out: &mut Out<Zab>) {
        let Campaign::Discovering(discovery) = &self.campaign else { return };
        let (epoch, incarnation, told) = (self.epoch.number, self.stamp.incarnation, discovery.told);
        self.election_timer.deadline = discovery.until.min(now.mono + self.config.heartbeat_interval);
        self.ask_voters(Message::NewEpoch { epoch, incarnation, told }, WriteSeq::NONE, out);
    }

    /// No quorum has accepted the epoch yet.
    pub(crate) fn go_on_discovering(&mut self, now: Now, out: &mut Out<Zab>) {
        match &self.campaign {
            Campaign::Discovering(discovery) if now.mono < discovery.until => self.propose_epoch(now, out),
            _ => self.look(now, out),
        }
    }

    pub(crate) fn on_new_epoch(
        &mut self,
        now: Now,
        from: NodeId,
        (epoch, told): (u64, bool),
        out: &mut Out<Zab>,
    ) {
        if epoch < self.epoch.number {
            return self.tell_epoch(from, out);
        }
        let is_loyal = self.hears_other_leader(now, from) || self.is_promised_to_other(now, from);
        if is_loyal && !told {
            return;
        }
        if epoch > self.epoch.number {
            self.follow(now, Epoch::of(epoch), None, out);
            self.campaign = Campaign::Accepted(from, self.election_timer.deadline);
        }
        let is_withheld = buggify!(self.config.buggify, "zab.epoch.withheld");
        if self.has_accepted_from(from) && self.is_sound() && !is_withheld {
            self.acknowledge_epoch(from, out);
        }
    }

    /// R1: nobody else gets this epoch from here, and after a restart nobody at all.
    fn has_accepted_from(&self, candidate: NodeId) -> bool {
        let Campaign::Accepted(first, _) = self.campaign else { return false };
        first == candidate || planted!(self, AcceptsTwice)
    }

    /// R1, R2: the epoch is durable, and so is the history that the candidate may rely on.
    fn acknowledge_epoch(&self, to: NodeId, out: &mut Out<Zab>) {
        let (epoch, incarnation, history) = (self.epoch.number, self.stamp.incarnation, self.history());
        let after = self.gate_meta().max(self.writes.gate_slot(history.last.slot));
        let after = gated!(self, AcceptsEarly, after);
        self.send_control(to, Message::AckEpoch { epoch, incarnation, history }, after, out);
    }

    pub(crate) fn on_ack_epoch(&mut self, from: Acceptor, epoch: u64, history: History) {
        if let Campaign::Discovering(discovery) = &mut self.campaign
            && epoch == self.replica.epoch.number
        {
            discovery.histories.insert(from, history);
        }
    }

    /// Ends the discovery once a quorum has accepted the epoch, this replica's own disk among it.
    pub(crate) fn count_histories(&mut self, now: Now, out: &mut Out<Zab>) {
        let Campaign::Discovering(Discovery { histories, .. }) = &self.campaign else { return };
        let own = Acceptor { node: self.config.id, incarnation: self.stamp.incarnation };
        let accepted_by: Vec<Acceptor> = histories.keys().copied().chain([own]).collect();
        if self.gate_meta() != WriteSeq::NONE || !self.is_accepted(&accepted_by) {
            return;
        }
        let best = histories.iter().max_by_key(|(_, history)| **history);
        let is_better = |history: History| history > self.history() && !planted!(self, LeadsWithLess);
        match best.filter(|(_, history)| is_better(**history)).map(|(acceptor, _)| acceptor.node) {
            Some(best) => self.let_lead(now, best, accepted_by, out),
            None => self.win(),
        }
    }

    /// Whether these are a quorum of the configuration that this replica's own history ends with.
    fn is_accepted(&self, by: &[Acceptor]) -> bool {
        let counts = |it: &Acceptor| !self.is_other_disk(it.node, it.incarnation);
        self.is_quorum(|node| by.iter().any(|it| it.node == node && counts(it)))
    }

    /// R1: whoever gives an epoch away never leads it.
    fn let_lead(&mut self, now: Now, to: NodeId, accepted_by: Vec<Acceptor>, out: &mut Out<Zab>) {
        self.draw_deadline(now);
        self.campaign = Campaign::Accepted(to, self.election_timer.deadline);
        let message = Message::Lead { epoch: self.epoch.number, accepted_by };
        self.send_control(to, message, WriteSeq::NONE, out);
    }

    /// Leads the epoch that it accepted from `from`, if a quorum has accepted it by the more recent configuration, too.
    /// It has done nothing since: a message that comes twice, or after a restart, finds it doing something else.
    pub(crate) fn on_lead(&mut self, from: NodeId, epoch: u64, accepted_by: &[Acceptor]) {
        let has_accepted = matches!(self.campaign, Campaign::Accepted(first, _) if first == from);
        let is_this = has_accepted && epoch == self.epoch.number;
        if is_this && self.may_campaign() && self.is_accepted(accepted_by) {
            self.win();
        }
    }
}
