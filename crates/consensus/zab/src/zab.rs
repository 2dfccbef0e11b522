//! One ZAB replica: what it adds to [`Replica`], and which handler takes which message.
//!
//! Each child module implements one part of [`Zab`], next to the state that only this part needs.

mod discovery;
mod election;
mod invariants;
mod synchronisation;

use consensus::{Config, Out, Recovered, Role};
use leader_log::{Core, HardState, Replica, planted};
use types::{Epoch, NodeId, Now, Slot};

use self::election::Campaign;
use crate::{Acceptor, Message, Meta};

/// One replica.
#[derive(Clone, Debug, Hash)]
pub struct Zab {
    /// All that does not depend on how a leader is found. Its epoch is the latest that was accepted.
    pub(crate) replica: Replica,
    /// The latest epoch whose leader's history this log follows; durable before anybody relies on it.
    pub(crate) current: u64,
    /// The latest round of an election that it took part in. Forgotten when it restarts.
    pub(crate) round: u64,
    pub(crate) campaign: Campaign,
}

leader_log::protocol! { Zab: "zab", Message, Meta }

impl Core for Zab {
    fn restored(config: Config, seed: u64, disk: Recovered<Zab>, now: Now) -> Zab {
        let (replica, meta) = Replica::restored(config, seed, disk, now);
        let current = meta.map_or(0, |meta| meta.current);
        Zab { replica, current, round: 0, campaign: Campaign::None }
    }

    fn remembered(meta: &Meta) -> (Epoch, HardState) {
        (Epoch::of(meta.accepted), meta.hard_state)
    }

    /// R3: nobody follows the history of an epoch that it has not accepted.
    fn is_sensible_meta(meta: &Meta) -> bool {
        meta.current <= meta.accepted
    }

    /// Z1: once an epoch's history is taken over, nothing older stands above it.
    fn may_begin_after(&self, start: Slot) -> bool {
        let is_own = |epoch| epoch == self.epoch;
        self.current < self.epoch.number || self.log.epoch_at(start.next()).is_none_or(is_own)
    }

    fn meta(&self) -> Meta {
        let is_forgotten = planted!(self, ForgetsAccepted);
        let accepted = if is_forgotten { self.history().latest() } else { self.epoch.number };
        Meta { accepted, current: self.current, hard_state: self.hard_state() }
    }

    fn alone(epoch: Epoch, hard_state: HardState) -> Meta {
        Meta { accepted: epoch.number, current: epoch.number, hard_state }
    }

    fn campaign(&self) -> Role {
        match self.campaign {
            Campaign::None | Campaign::Accepted(..) => Role::Follower,
            Campaign::Looking(_) => Role::PreCandidate,
            Campaign::Discovering(_) | Campaign::Elected => Role::Candidate,
        }
    }

    fn settle(&mut self, _is_new: bool) {
        self.campaign = Campaign::None;
    }

    fn miss_leader(&mut self, now: Now, out: &mut Out<Zab>) {
        match self.campaign {
            Campaign::Looking(_) => self.go_on_looking(now, out),
            Campaign::Discovering(_) => self.go_on_discovering(now, out),
            Campaign::Elected => self.draw_deadline(now), // for its disk
            Campaign::None | Campaign::Accepted(..) => self.look(now, out),
        }
    }

    fn take_over(&mut self, now: Now, out: &mut Out<Zab>) {
        self.discover(now, self.epoch.number + 1, true, out);
    }

    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<Zab>) {
        let is_impostor = message.claimed_by().is_some_and(|disk| self.is_other_disk(from, disk));
        if is_impostor || !message.is_sensible() {
            return;
        }
        match message {
            Message::Vote { round, ballot, asks, .. } => self.on_vote(now, from, (round, asks), ballot, out),
            Message::NewEpoch { epoch, told, .. } => self.on_new_epoch(now, from, (epoch, told), out),
            Message::AckEpoch { epoch, incarnation, history } => {
                self.on_ack_epoch(Acceptor { node: from, incarnation }, epoch, history);
            }
            Message::Lead { epoch, accepted_by } => self.on_lead(from, epoch, &accepted_by),
            Message::Common(_) => {} // taken by `receive_common`
        }
    }

    fn on_written(&mut self, now: Now, _out: &mut Out<Zab>) {
        self.establish(now);
    }

    /// Whoever has no leader does not wait before it looks for one: looking disturbs nobody who has one.
    fn advance(&mut self, now: Now, out: &mut Out<Zab>) {
        self.count_histories(now, out);
        if planted!(self, LeadsEarly) {
            self.establish(now);
        }
        self.synchronise(out);
        let is_lost = matches!(self.campaign, Campaign::None) && self.leader.is_none();
        if is_lost && self.may_campaign() {
            self.look(now, out);
        }
    }
}
