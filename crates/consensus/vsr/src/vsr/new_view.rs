//! The primary of a new view chooses a history, gets it, and leads.
//!
//! ```text
//!   DoViewChange from a quorum ──▶ the best history ──here?──▶ log_view = view, durably ──▶ lead
//!                                        └──no: GetState ──▶ NewState ──▲
//! ```
//!
//! **Why the best history has everything that is committed.** Let an entry be committed in view *c*: a quorum acknowledged it,
//! each of them having noted before that it took over the whole history of *c*. One of them, *M*, also vouched for a later
//! view, and its log still held the entry, because a log loses only what contradicts a history that was chosen like this. The
//! chosen history has a later log view than *M*'s, and then it began with the entry; or the same, and is at least as long.
//!
//! Damage changes nothing in this (R9). A damaged replica says how good its history was before. If the chosen one is no
//! worse, it would have been chosen all the same had the other been whole.
//!
//! # Source
//! Liskov and Cowling 2012, §4.2. That a log view is durable before anything rests on it is TigerBeetle's repair (#2253).

use std::collections::BTreeMap;

use consensus::{Out, WriteSeq};
use leader_log::{Core, gated, planted};
use types::{Epoch, NodeId, Now, Slot};

use super::Vsr;
use crate::History;

/// What a replica knows as the primary of a view that has not begun.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct NewView {
    /// What each replica that takes part in the view has.
    histories: BTreeMap<NodeId, History>,
    /// Whom it asked for the rest of its history, and after which slot.
    pub asked: Option<(NodeId, Slot)>,
    /// It has the history, and leads as soon as that is durable.
    is_beginning: bool,
}

impl NewView {
    pub fn note(&mut self, from: NodeId, history: History) {
        self.histories.insert(from, history);
    }

    pub fn is_beginning(&self) -> bool {
        self.is_beginning
    }
}

impl Vsr {
    /// R1: whether this replica is the primary of a view that it has never led.
    pub(crate) fn is_to_begin(&self) -> bool {
        let is_primary = self.epoch.proposer == self.config.id && self.leader.is_none();
        let is_new = self.log_view < self.epoch || self.new_view.is_beginning;
        is_primary && is_new && self.may_campaign()
    }

    /// Begins the view as soon as it has the best history of a quorum.
    pub(crate) fn prepare_view(&mut self, now: Now, out: &mut Out<Vsr>) {
        if !self.is_to_begin() || self.new_view.is_beginning {
            return;
        }
        let Some((holder, best)) = self.best_history() else { return };
        if self.has(best) || planted!(self, BeginsWithItsOwn) {
            self.take_as_own();
            self.begin_once_durable(now);
        } else {
            self.ask_for_state(holder, best, out);
        }
    }

    /// The best history that can be read, once a quorum has nothing better. The configuration that decides who is a quorum may
    /// itself come with the history.
    fn best_history(&self) -> Option<(NodeId, History)> {
        let histories = &self.new_view.histories;
        let rank = |history: &History| match history.rank() {
            (_, last) if planted!(self, ComparesLength) => (Epoch::default(), last),
            (log_view, _) if planted!(self, ComparesView) => (log_view, Slot::ZERO),
            rank => rank,
        };
        let whole = histories.iter().filter(|(_, history)| history.is_whole);
        let (holder, best) = whole.max_by_key(|(node, history)| (rank(history), **node == self.config.id))?;
        let is_no_better = |history: &History| history.is_whole || history.rank() <= best.rank();
        let counts = |history: &History| is_no_better(history) || planted!(self, CountsDamaged);
        let is_enough = self.is_quorum(|node| histories.get(&node).is_some_and(counts));
        is_enough.then_some((*holder, *best))
    }

    /// Whether this log holds a history: two logs that have the same epoch at a slot agree up to there.
    fn has(&self, history: History) -> bool {
        let is_committed = history.last <= self.commit;
        is_committed || self.log.epoch_at(history.last) == Some(history.last_epoch)
    }

    /// R3: that it took over the history of its own view is durable before it leads.
    fn take_as_own(&mut self) {
        self.log_view = self.epoch;
        self.new_view.is_beginning = true;
        self.save_meta();
    }

    /// Leads, if all that it rests on is durable.
    pub(crate) fn begin_once_durable(&mut self, now: Now) {
        let gate = gated!(self, LeadsEarly, self.writes.gate_meta());
        if !self.new_view.is_beginning || gate != WriteSeq::NONE {
            return;
        }
        self.settle(false); // it may have asked for the next view already
        let start = self.log.last();
        self.lead(now, start);
    }
}
