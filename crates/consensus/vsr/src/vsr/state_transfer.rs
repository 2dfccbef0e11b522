//! How a new primary gets the history that it has to begin with.
//!
//! ```text
//!   primary ── GetState{after} ──▶ who has the best history ── NewState{entries} ──▶ append, cut off what contradicts ──▶ …
//!                                        └── compacted: it can only lead itself, and asks for a view of its own
//! ```
//!
//! R2: the primary keeps what it has until it can put something better in its place, entry by entry. The paper lets it cut its
//! log off when it asks; if it then takes part in another change of view, what it had acknowledged is gone (Vanlightly's
//! `VSR.tla`). Whoever has lent its history does not change it in the meantime: it follows nobody in this view yet.
//!
//! # Source
//! Liskov and Cowling 2012, §5.2.

use consensus::{Action, Dest, Lane, Out, WriteSeq};
use leader_log::{Record, planted};
use types::{Epoch, NodeId, Now, Slot, buggify};

use super::Vsr;
use crate::{History, Message};

impl Vsr {
    /// Asks for what is missing, once for each step forward.
    pub(crate) fn ask_for_state(&mut self, holder: NodeId, best: History, out: &mut Out<Vsr>) {
        if planted!(self, CutsBeforeAsking) && self.log.last() > self.commit {
            let uncommitted = self.commit.next();
            self.truncate_from(uncommitted);
        }
        let (meet, meet_epoch) = self.log.highest_at_most(best.last, best.last_epoch);
        let commit = self.commit;
        let Some(commit_epoch) = self.log.epoch_at(commit) else { return };
        let (after, after_epoch) = if meet > commit { (meet, meet_epoch) } else { (commit, commit_epoch) };
        if self.new_view.asked == Some((holder, after)) {
            return;
        }
        self.new_view.asked = Some((holder, after));
        let message = Message::GetState { view: self.epoch, after, after_epoch, commit };
        self.send_control(holder, message, WriteSeq::NONE, out);
    }

    pub(crate) fn on_get_state(
        &mut self,
        now: Now,
        from: NodeId,
        view: Epoch,
        (after, after_epoch, commit): (Slot, Epoch, Slot),
        out: &mut Out<Vsr>,
    ) {
        if view != self.epoch || from != view.proposer || self.leader.is_some() {
            return;
        }
        let meets = self.log.epoch_at(after) == Some(after_epoch);
        let prev = if meets { after } else { commit };
        let (first, last) = (prev.next(), self.log.last());
        let is_here = self.log.epoch_at(prev).is_some() && first <= last;
        let by_one = buggify!(self.config.buggify, "vsr.state.lent_by_one");
        let bytes_max = if by_one { 1 } else { self.config.append_bytes_max };
        match self.log.read(first, last, bytes_max) {
            _ if !is_here => self.lead_instead(now, out),
            Some(entries) => self.lend(prev, entries, out),
            None => {
                let last = self.log.cache_first().prev();
                out.actions.push(Action::ReadLog { first, last, bytes_max });
            }
        }
    }

    /// The records that were only on disk are there.
    pub(crate) fn lend_from_disk(&mut self, now: Now, first: Slot, records: Vec<Record>, out: &mut Out<Vsr>) {
        let slots = (0..).map(|offset| first.plus(offset));
        let is_ours = slots.zip(&records).all(|(slot, record)| self.log.epoch_at(slot) == Some(record.epoch));
        if self.leader.is_some() {
        } else if is_ours && !records.is_empty() {
            self.lend(first.prev(), records, out);
        } else {
            self.lead_instead(now, out);
        }
    }

    fn lend(&self, prev: Slot, entries: Vec<Record>, out: &mut Out<Vsr>) {
        let Some(prev_epoch) = self.log.epoch_at(prev) else { return };
        let view = self.epoch;
        let message = Message::NewState { view, prev, prev_epoch, entries };
        let to = Dest::Node(view.proposer);
        out.actions.push(Action::Send { to, message, after: WriteSeq::NONE, lane: Lane::Bulk });
    }

    /// What the primary needs is compacted away. A checkpoint comes only from whoever leads.
    fn lead_instead(&mut self, now: Now, out: &mut Out<Vsr>) {
        if self.may_campaign() {
            self.ask_for(now, self.own_view(), out);
        }
    }

    pub(crate) fn on_new_state(
        &mut self,
        from: NodeId,
        view: Epoch,
        (prev, prev_epoch): (Slot, Epoch),
        entries: Vec<Record>,
    ) {
        let is_asked = self.new_view.asked.is_some_and(|(holder, _)| holder == from);
        let meets = prev >= self.commit && self.log.epoch_at(prev) == Some(prev_epoch);
        if view != self.epoch || !self.is_to_begin() || !is_asked || !meets {
            return;
        }
        if self.append_new(prev.next(), entries) {
            self.stay_in_view();
        }
    }
}
