//! One VSR replica: its state, its callbacks for the shared replication layer, and the routing of messages to handlers.
//!
//! Each child module implements one part of [`Vsr`], and defines the state that only this part needs.
//!
//! The shared layer, [`Replica`], does everything that needs only an established primary, and calls a view an *epoch*. A view's *initial
//! log* is the log with which its primary starts it. A *slot* is a log index. The *meta record* is the durable state besides the log.
//! `planted!` injects a known bug in tests, and does nothing otherwise.

mod invariants;
mod new_view;
mod state_transfer;
mod view_change;

use consensus::{Config, Out, Recovered, Role};
use leader_log::{Core, HardState, Integrity, NUMBER_MAX, Record, Replica};
use types::{Epoch, NodeId, Now, Slot, SlotState, planted};

use self::new_view::NewView;
use self::state_transfer::{StateReply, StateRequest};
use self::view_change::ViewChange;
use crate::{Message, Meta};

/// One replica. It dereferences to its [`Replica`].
#[derive(Clone, Debug, Hash)]
pub struct Vsr {
    /// The shared replication layer. Its `epoch` is the view: a number, and the id of the view's primary as `proposer`.
    pub(crate) replica: Replica,
    /// The latest view whose whole initial log this replica has adopted: the paper's "last normal view".
    pub(crate) log_view: Epoch,
    /// The last slot that the log held before it was damaged. Unused while the log is intact.
    pub(crate) last_before_damage: Slot,
    /// This replica's part in a view change.
    pub(crate) change: ViewChange,
    /// This replica's state as the primary of a view that has not started yet.
    pub(crate) new_view: NewView,
}

// Implements the traits through which the server and the simulators run a replica.
leader_log::protocol! { Vsr: "vsr", Message, Meta }

impl Core for Vsr {
    fn restored(config: Config, seed: u64, disk: Recovered<Vsr>, now: Now) -> Vsr {
        let last_written = last_written(&disk);
        let (replica, meta) = Replica::restored(config, seed, disk, now);
        let meta = meta.unwrap_or_default();
        // An unfinished repair of the log may have truncated the damaged records already. `meta.reach` still holds their last slot.
        let last_before_damage = last_written.max(meta.reach);
        let change = ViewChange::after_restart(replica.config.id, meta.view, meta.log_view);
        Vsr { replica, log_view: meta.log_view, last_before_damage, change, new_view: NewView::default() }
    }

    /// Extracts the view and the shared durable state from a meta record.
    fn remembered(meta: &Meta) -> (Epoch, HardState) {
        (meta.view, meta.hard_state)
    }

    /// A replica enters a view before it adopts that view's log, so a record that says otherwise is corrupt.
    fn is_sensible_meta(meta: &Meta) -> bool {
        meta.log_view <= meta.view
    }

    /// Only the replica that a view names may be its primary.
    fn may_lead_in(view: Epoch, node: NodeId) -> bool {
        view.proposer == node
    }

    fn meta(&self) -> Meta {
        let log_view = self.log_view;
        planted!(ForgetsLogView in self.config => let log_view = Epoch::default());
        let reach = if self.integrity == Integrity::Intact { Slot::ZERO } else { self.last_before_damage };
        Meta { view: self.epoch, log_view, reach, hard_state: self.hard_state() }
    }

    /// The meta record of a new disk, or of a survivor that an operator forces to continue after the loss of a quorum.
    fn alone(epoch: Epoch, hard_state: HardState) -> Meta {
        Meta { view: epoch, log_view: epoch, reach: Slot::ZERO, hard_state }
    }

    /// The view change in Raft's terms: requesting a view is a pre-vote, and the primary of a view that has not started is a candidate.
    fn campaign(&self) -> Role {
        if self.change.is_requesting() {
            Role::PreCandidate
        } else if self.is_primary_elect() {
            Role::Candidate
        } else {
            Role::Follower
        }
    }

    /// Abandons a requested view, and any preparation for starting the current one. `is_new` says whether the replica has entered a later
    /// view. If it has not, a primary is stepping down, for example because it lost its quorum.
    fn settle(&mut self, is_new: bool) {
        let stepped_down = self.leads() && !is_new;
        self.change.reset(is_new, stepped_down);
        self.new_view = NewView::default();
    }

    /// The election timer has expired.
    fn miss_leader(&mut self, now: Now, out: &mut Out<Vsr>) {
        if !self.wait_for_round(now) {
            self.on_primary_timeout(now, out);
        }
    }

    /// A leadership transfer skips StartViewChange, which would fail because the backups still hear the old primary.
    fn take_over(&mut self, now: Now, out: &mut Out<Vsr>) {
        let transferred_from = self.epoch;
        self.enter_view(now, self.next_own_view(), transferred_from, out);
    }

    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<Vsr>) {
        // An incarnation identifies the sender's disk. A member with a new disk has forgotten its views and its log, and must not count.
        let is_replaced_disk = message.incarnation().is_some_and(|disk| self.is_other_disk(from, disk));
        if is_replaced_disk || !message.is_well_formed() {
            return;
        }
        match message {
            Message::StartViewChange { view, agreed: false, .. } => {
                self.on_start_view_change(now, from, view, out);
            }
            Message::StartViewChange { view, agreed: true, .. } => self.on_agreement(now, from, view, out),
            Message::DoViewChange { view, told, history, .. } => {
                self.on_do_view_change(now, from, view, told, history, out);
            }
            Message::GetState { view, after, after_epoch, commit } => {
                self.on_get_state(now, from, StateRequest { view, after, after_epoch, commit }, out);
            }
            Message::NewState { view, prev, prev_epoch, entries } => {
                self.on_new_state(from, StateReply { view, prev, prev_epoch, entries });
            }
            Message::Common(_) => {} // the shared layer handles these itself
        }
    }

    /// A write has become durable. It may hold a new primary's `log_view`.
    fn on_written(&mut self, now: Now, _out: &mut Out<Vsr>) {
        self.start_view_if_durable(now);
    }

    /// The disk has returned the records that a new primary asked for with `GetState`.
    fn on_read_back(&mut self, now: Now, first: Slot, records: Vec<Record>, out: &mut Out<Vsr>) {
        self.on_state_read(now, first, records, out);
    }

    /// Runs at the end of each batch of inputs, before the batch's disk write is issued. It takes whichever steps of a view change are
    /// due.
    fn advance(&mut self, now: Now, out: &mut Out<Vsr>) {
        if self.leader.is_some() {
            self.change.finish();
            self.adopt_initial_log();
        } else {
            self.request_view_if_stepped_down(now, out);
        }
        self.join_view(now, out);
        self.prepare_view(now, out);
    }
}

/// The last slot that may ever have been written. If the end of the log is damaged, that could be any slot.
fn last_written(disk: &Recovered<Vsr>) -> Slot {
    if disk.tail_damaged {
        // The highest slot that a valid message may carry.
        return Slot(NUMBER_MAX - 1);
    }
    let unwritten = disk.log.iter().rev().take_while(|record| matches!(record, SlotState::Missing)).count();
    disk.first.prev().plus((disk.log.len() - unwritten) as u64)
}
