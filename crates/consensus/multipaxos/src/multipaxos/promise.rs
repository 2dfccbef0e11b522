//! Phase 1 at the acceptor: promising a ballot, and reporting accepted values. The proposer's side is in `prepare`.
//!
//! A promise must report every value from the requested slot on, including those that are chosen and executed. Otherwise a lagging
//! proposer would fill those slots with other values (`PromiseIsComplete`).
//!
//! An acceptor reports only from memory, so it ignores a proposer that needs older entries. The acceptor's own election timer then expires,
//! and it becomes a proposer itself. The replica with the highest commit index needs no such entries, so at least one proposer can always
//! get promises.
//!
//! A *slot* is a log index, and `self.epoch` is the ballot that this acceptor has promised. An acceptor's log has no gaps. Its *window*
//! holds the other accepted values: those beyond a gap, and those of older ballots. A *blank* is the placeholder for a slot without a
//! value. A *gate* is the disk write that must be durable before a message is sent or a step is taken. `planted!` lets tests
//! inject known bugs, and changes nothing otherwise. `buggify!` marks rare but legal behaviour that only a simulator switches on.

use consensus::{Action, Dest, Lane, Out};
use leader_log::{Core, Integrity, Record};
use types::{Epoch, NodeId, Now, Slot, assert_invariant, buggify, planted};

use super::{MultiPaxos, Peer};
use crate::Message;
use crate::record::blank;

/// The contents of a [`Message::Prepare`].
#[derive(Clone, Copy)]
pub(super) struct PrepareRequest {
    /// The ballot to promise.
    pub ballot: Epoch,
    /// Whether the old leader asked the proposer to take over.
    pub is_transfer: bool,
    /// The first slot to report.
    pub first: Slot,
}

impl MultiPaxos {
    /// Whether this acceptor has recently heard a leader other than `proposer`, or has granted such a leader a read lease that has not
    /// expired. It then ignores the proposer, so that a single replica cannot depose a working leader (`LeaderStickiness`).
    pub(super) fn is_bound_to_other_leader(&self, now: Now, proposer: NodeId) -> bool {
        self.hears_other_leader(now, proposer) || self.is_promised_to_other(now, proposer)
    }

    /// Whether this acceptor can make a complete promise to `proposer`: it has lost no durable state, it still has all slots from
    /// `first` on in memory, and the proposer's disk is the one that the configuration records.
    pub(super) fn may_promise(&self, proposer: Peer, first: Slot) -> bool {
        let can_report = first >= self.log.cache_first();
        planted!(IgnoresLaggingProposer in self.config => let can_report = can_report && first > self.commit);
        self.is_sound() && can_report && !self.is_other_disk(proposer.node, proposer.incarnation)
    }

    /// Handles `Prepare` (phase 1a). A request for the ballot that is already promised asks for the next part of the report.
    pub(super) fn on_prepare(
        &mut self,
        now: Now,
        from: Peer,
        request: PrepareRequest,
        out: &mut Out<MultiPaxos>,
    ) {
        let PrepareRequest { ballot, is_transfer, first } = request;
        if ballot < self.epoch {
            // Send our ballot, so that the proposer gives up its own.
            return self.tell_epoch(from.node, out);
        }
        if self.is_bound_to_other_leader(now, from.node) && !is_transfer {
            return;
        }
        if ballot.proposer != from.node || !self.may_promise(from, first) {
            return;
        }
        if ballot > self.epoch {
            // This is the promise: it adopts the ballot, schedules its write, and moves the unchosen values to the window.
            self.follow(now, ballot, None, out);
        }
        // If the ballot already has a leader, this is a late duplicate.
        if self.leader.is_none() && !buggify!(self.config.buggify, "multipaxos.promise.not_sent") {
            // Restart the election timer, so that we do not outbid this proposer before it can finish.
            self.draw_deadline(now);
            self.send_promise(ballot, first, out);
        }
    }

    /// Phase 1b. The message is held until the ballot is durable: an acceptor that lost its promise in a crash could accept a value in
    /// a lower ballot, which the proposer would never see (`DurableBeforeReply`).
    fn send_promise(&self, ballot: Epoch, first: Slot, out: &mut Out<MultiPaxos>) {
        let (promised, integrity, cached) = (self.epoch, self.integrity, self.log.cache_first());
        assert_invariant!(ballot == promised, DurableBeforeReply, "promises {ballot:?}, stores {promised:?}");
        assert_invariant!(
            integrity == Integrity::Intact,
            DamagedReplicaAbstains,
            "promises {ballot:?} with {integrity:?}"
        );
        assert_invariant!(
            first >= cached,
            PromiseIsComplete,
            "asked from {first:?}, in memory from {cached:?}"
        );
        let after = self.gate_meta();
        planted!(PromisesEarly in self.config => let after = consensus::WriteSeq::NONE);
        let accepted = self.read_accepted(first);
        planted!(PromiseOmitsChosen in self.config => let accepted = self.bug_omit_chosen(first, accepted));
        let (incarnation, chosen, last) = (self.stamp.incarnation, self.commit, self.last_accepted());
        let message = Message::Promise { ballot, incarnation, chosen, first, last, accepted };
        out.actions.push(Action::Send { to: Dest::Node(ballot.proposer), message, after, lane: Lane::Bulk });
    }

    /// The values from `first` on that fit into one message: those of the log, then those of the window, with blanks in its gaps.
    fn read_accepted(&self, first: Slot) -> Vec<Record> {
        let one_at_a_time = buggify!(self.config.buggify, "multipaxos.promise.tells_one");
        let bytes_max = if one_at_a_time { 1 } else { self.config.append_bytes_max };
        let last = self.last_accepted();
        let mut accepted = self.log.read(first, self.log.last(), bytes_max).unwrap_or_default();
        let mut bytes: u64 = accepted.iter().map(Record::cost_bytes).sum();
        let mut next = first.plus(accepted.len() as u64);
        // Continue into the window only if the log was read to its end, because the reported slots must be consecutive.
        while next > self.log.last() && next <= last && (bytes < bytes_max || accepted.is_empty()) {
            let record = self.window.get(&next).map_or_else(blank, |accepted| accepted.record.clone());
            bytes += record.cost_bytes();
            accepted.push(record);
            next = next.next();
        }
        // The proposer does not ask again after an empty reply, so we must report at least one slot if any remain.
        assert_invariant!(
            first > last || next > first,
            PromiseIsComplete,
            "reports none of {first:?}..={last:?}"
        );
        accepted
    }
}
