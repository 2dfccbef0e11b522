//! Phase 2 at the acceptor: slots are accepted in any order.
//!
//! ```text
//!   log    ... 5 6 7 │        accept 10 ──▶ window, Accepted{10}: the leader may count it
//!   window           │ . . 10 accept 8  ──▶ log
//!                             accept 9  ──▶ log, and 10 follows: Appended{10}
//! ```
//!
//! A leader's append is "accept these values in my ballot", whatever ballots its log shows: what it sends is chosen, or it has
//! found it in phase 1, or it is new. Nothing has to match before it.
//!
//! With another ballot all that is not known to be chosen goes back to the window (X3). It stays durable, and is told to
//! whoever asks for a promise.

use consensus::{EntryKind, Out, TransferId, WriteSeq};
use leader_log::{Append, Record, gated, planted};
use types::{NodeId, Slot};

use super::MultiPaxos;
use crate::Message;
use crate::record::blank;

/// What was accepted at one slot of the window.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Accepted {
    /// The ballot and the value.
    pub record: Record,
    /// The write that holds it.
    pub written: WriteSeq,
}

/// An acceptor takes nothing that is further above its last slot: the disk knows no gaps, and filling them costs a record for
/// each slot. A leader's windows hold less.
const GAP_MAX: u64 = 10_000;

impl MultiPaxos {
    /// Phase 2a: accepts what follows `prev`.
    pub(crate) fn on_accept(&mut self, from: NodeId, append: Append, out: &mut Out<MultiPaxos>) {
        let Append { prev, start, commit, entries, .. } = append;
        self.following.start = Some(start);
        self.connect();
        let end = prev.plus(entries.len() as u64);
        for (slot, record) in (prev.next().0..).map(Slot).zip(entries) {
            self.accept(slot, Record { epoch: self.epoch, ..record });
        }
        self.following.verified = self.log.last();
        if prev <= self.log.last() {
            self.following.ack_due = true;
        } else {
            self.tell_accepted(from, prev.next(), end, out);
            self.reject(from, prev, self.epoch, out);
        }
        self.learn_commit(commit);
    }

    fn accept(&mut self, slot: Slot, record: Record) {
        let is_known = |it: &Accepted| it.record.epoch == record.epoch;
        if slot <= self.log.last() || self.window.get(&slot).is_some_and(is_known) {
            return; // chosen, or accepted in this ballot already
        }
        let is_configuration = record.entry.kind == EntryKind::Membership;
        if !is_configuration {
            self.configurations.forget(slot);
        }
        if slot == self.log.last().next() {
            self.window.remove(&slot);
            self.append_record(record);
            self.connect();
        } else if !is_configuration || planted!(self, AcceptsConfigurationsAhead) {
            self.accept_ahead(slot, record); // R11: a configuration, only behind all below it
        }
    }

    /// Accepts a slot that the log does not reach yet.
    fn accept_ahead(&mut self, slot: Slot, record: Record) {
        let last = self.window.last_key_value().map_or(self.log.last(), |(last, _)| *last);
        if slot.above(last) > GAP_MAX {
            return;
        }
        for gap in (last.next().0..slot.0).map(Slot) {
            self.writes.put_ahead(gap, blank());
        }
        self.wall = self.wall.max(record.wall().unwrap_or_default());
        if let Some(membership) = record.entry.membership() {
            self.configurations.append(slot, membership);
        }
        let written = self.writes.put_ahead(slot, record.clone());
        self.window.insert(slot, Accepted { record, written });
    }

    /// Phase 2b for what lies beyond a gap, from `first` on, as soon as it is durable.
    fn tell_accepted(&mut self, leader: NodeId, first: Slot, end: Slot, out: &mut Out<MultiPaxos>) {
        let (ballot, by) = (self.epoch, self.stamp);
        let slots = (first.0..=end.0).map(Slot);
        let accepted = slots.map_while(|slot| self.window.get(&slot).filter(|it| it.record.epoch == ballot));
        let (count, written) =
            accepted.fold((0, WriteSeq::NONE), |(count, written), it| (count + 1, written.max(it.written)));
        if count > 0 {
            let after = gated!(self, AcceptsAheadEarly, written.max(self.gate_meta()));
            let message = Message::Accepted { ballot, by, first, last: first.plus(count - 1) };
            self.send_control(leader, message, after, out);
        }
    }

    /// What was accepted in this ballot and follows the log without a gap belongs to it.
    pub(crate) fn connect(&mut self) {
        while let Some(first) = self.window.first_entry()
            && *first.key() == self.replica.log.last().next()
            && first.get().record.epoch == self.replica.epoch
        {
            let (slot, Accepted { record, written }) = first.remove_entry();
            self.replica.log.append(record);
            self.replica.writes.reach(slot, written);
        }
    }

    /// X3: what is not known to be chosen goes back to the window.
    pub(crate) fn retract(&mut self) {
        let first = self.commit.next();
        let records = self.log.read(first, self.log.last(), u64::MAX).unwrap_or_default();
        if records.is_empty() {
            return;
        }
        for (slot, record) in (first.0..).map(Slot).zip(records) {
            let written = self.writes.gate_slot(slot);
            self.window.insert(slot, Accepted { record, written });
        }
        self.log.truncate_from(first);
        let end = self.commit;
        self.writes.retract_to(end);
        self.following.verified = end;
    }

    /// A checkpoint takes the place of the log, on disk too. What was accepted above it has to stay there (R2).
    pub(crate) fn install(&mut self, transfer: TransferId, installed: bool, out: &mut Out<MultiPaxos>) {
        let before = self.commit;
        self.retract();
        self.on_checkpoint_installed(transfer, installed, out);
        if self.commit > before {
            let above = self.window.split_off(&self.replica.commit.next());
            self.window.clear();
            above.into_iter().for_each(|(slot, accepted)| self.accept_ahead(slot, accepted.record));
        }
        self.connect();
        self.following.verified = self.log.last();
    }
}
