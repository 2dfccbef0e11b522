//! One VSR replica: what it adds to [`Replica`], and which handler takes which message.
//!
//! Each child module implements one part of [`Vsr`], next to the state that only this part needs.

mod invariants;
mod new_view;
mod state_transfer;
mod view_change;

use consensus::{Config, Out, Recovered, Role};
use leader_log::{Core, HardState, Integrity, NUMBER_MAX, Record, Replica, planted};
use types::{Epoch, NodeId, Now, Slot, SlotState};

use self::new_view::NewView;
use self::view_change::ViewChange;
use crate::{Message, Meta};

/// One replica. Its epoch is the view, which names its primary.
#[derive(Clone, Debug, Hash)]
pub struct Vsr {
    /// All that does not depend on how views change.
    pub(crate) replica: Replica,
    /// The last view whose history it took over whole; durable before anything rests on it.
    pub(crate) log_view: Epoch,
    /// How far its log reached before records were lost; means nothing while it is whole.
    pub(crate) reach: Slot,
    /// What it does to get a primary.
    pub(crate) change: ViewChange,
    /// What it knows as the primary of a view that has not begun.
    pub(crate) new_view: NewView,
}

leader_log::protocol! { Vsr: "vsr", Message, Meta }

impl Core for Vsr {
    fn restored(config: Config, seed: u64, disk: Recovered<Vsr>, now: Now) -> Vsr {
        let found = reach(&disk);
        let (replica, meta) = Replica::restored(config, seed, disk, now);
        let meta = meta.unwrap_or_default();
        let (log_view, reach) = (meta.log_view, found.max(meta.reach));
        let change = ViewChange::after_start(replica.config.id, meta.view, log_view);
        Vsr { replica, log_view, reach, change, new_view: NewView::default() }
    }

    fn remembered(meta: &Meta) -> (Epoch, HardState) {
        (meta.view, meta.hard_state)
    }

    /// R3: nobody has the history of a view that it does not know of.
    fn is_sensible_meta(meta: &Meta) -> bool {
        meta.log_view <= meta.view
    }

    /// R1: a view names its primary.
    fn may_lead_in(view: Epoch, node: NodeId) -> bool {
        view.proposer == node
    }

    fn meta(&self) -> Meta {
        let log_view = if planted!(self, ForgetsLogView) { Epoch::default() } else { self.log_view };
        let reach = if self.integrity == Integrity::Intact { Slot::ZERO } else { self.reach };
        Meta { view: self.epoch, log_view, reach, hard_state: self.hard_state() }
    }

    fn alone(epoch: Epoch, hard_state: HardState) -> Meta {
        Meta { view: epoch, log_view: epoch, reach: Slot::ZERO, hard_state }
    }

    fn campaign(&self) -> Role {
        if self.change.is_asking() {
            Role::PreCandidate
        } else if self.is_to_begin() {
            Role::Candidate
        } else {
            Role::Follower
        }
    }

    fn settle(&mut self, is_new: bool) {
        let gave_up = self.leads() && !is_new;
        self.change.settle(is_new, gave_up);
        self.new_view = NewView::default();
    }

    fn miss_leader(&mut self, now: Now, out: &mut Out<Vsr>) {
        self.miss_primary(now, out);
    }

    /// The primary sends this replica into a view of its own: nobody needs to be asked whether it is missed.
    fn take_over(&mut self, now: Now, out: &mut Out<Vsr>) {
        let told = self.epoch;
        self.enter_view(now, self.own_view(), told, out);
    }

    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<Vsr>) {
        let is_impostor = message.claimed_by().is_some_and(|disk| self.is_other_disk(from, disk));
        if is_impostor || !message.is_sensible() {
            return;
        }
        match message {
            Message::StartViewChange { view, agreed, .. } => {
                self.on_start_view_change(now, from, view, agreed, out);
            }
            Message::DoViewChange { view, told, history, .. } => {
                self.on_do_view_change(now, from, (view, told), history, out);
            }
            Message::GetState { view, after, after_epoch, commit } => {
                self.on_get_state(now, from, view, (after, after_epoch, commit), out);
            }
            Message::NewState { view, prev, prev_epoch, entries } => {
                self.on_new_state(from, view, (prev, prev_epoch), entries);
            }
            Message::Common(_) => {} // taken by `receive_common`
        }
    }

    fn on_written(&mut self, now: Now, _out: &mut Out<Vsr>) {
        self.begin_once_durable(now);
    }

    fn on_read_back(&mut self, now: Now, first: Slot, records: Vec<Record>, out: &mut Out<Vsr>) {
        self.lend_from_disk(now, first, records, out);
    }

    fn advance(&mut self, now: Now, out: &mut Out<Vsr>) {
        self.note_primary(now, out);
        self.join_view(now, out);
        self.prepare_view(now, out);
    }
}

/// The last slot that was ever written, as far as the disk can tell.
fn reach(disk: &Recovered<Vsr>) -> Slot {
    if disk.tail_damaged {
        return Slot(NUMBER_MAX - 1);
    }
    let unwritten = disk.log.iter().rev().take_while(|record| matches!(record, SlotState::Missing)).count();
    disk.first.prev().plus((disk.log.len() - unwritten) as u64)
}
