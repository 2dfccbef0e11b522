//! Phase 2 at the acceptor: accepting slots in any order.
//!
//! The log holds a gapless prefix of the slots. Accepted values beyond it wait in a buffer, the *window*. Both are stored in one log on
//! disk, where *blank* records (placeholders without a value) fill the gaps.
//!
//! ```text
//!   the log ends at 7    accept 10 ──▶ window; reply Accepted{10}, which the leader can count at once
//!                        accept 8  ──▶ log
//!                        accept 9  ──▶ log, and 10 moves there from the window; reply Appended{10}
//! ```
//!
//! An `Append` means "accept these values in my ballot", whatever ballots its records carry. Unlike in Raft, the preceding slot need not
//! match: the leader sends only values that are chosen, that won in phase 1, or that are new.
//!
//! When the ballot changes, all values that are not known to be chosen move back to the window (`LogInCurrentBallot`). They stay on disk,
//! and later promises report them.
//!
//! The code uses the names of the replication layer that all protocols share: `epoch` is a ballot, `commit` is the last slot of the
//! chosen prefix, and `following.verified` is the last slot known to match the leader's log. A *gate* is the disk write that must be
//! durable before a message is sent or a step is taken. `planted!` lets tests inject known bugs, and changes nothing otherwise.

use consensus::{EntryKind, Out, TransferId, WriteSeq};
use leader_log::{Append, Record};
use types::{NodeId, Slot, assert_invariant, planted};

use super::MultiPaxos;
use crate::Message;
use crate::record::blank;

/// One slot of the window.
#[derive(Clone, Debug, Hash)]
pub(crate) struct AcceptedValue {
    /// The value, and the ballot in which it was accepted.
    pub record: Record,
    /// The disk write that makes it durable.
    pub written: WriteSeq,
}

/// An acceptor ignores a value that lies more slots than this beyond its last one, because it would have to write a blank record for
/// every slot in between. A leader has fewer entries than this in flight, so the limit does not affect normal operation.
const GAP_MAX: u64 = 10_000;

impl MultiPaxos {
    /// The last slot with an accepted value, in the window or in the log.
    pub(super) fn last_accepted(&self) -> Slot {
        self.window.last_key_value().map_or(self.log.last(), |(slot, _)| *slot)
    }

    /// Handles the leader's `Append` (phase 2a): accepts its entries, and acknowledges them.
    pub(super) fn on_accept(&mut self, from: NodeId, append: Append, out: &mut Out<MultiPaxos>) {
        let Append { prev, start, commit, entries, .. } = append;
        let ballot = self.epoch;
        assert_invariant!(
            !self.leads(),
            HandlerMatchesRole,
            "the leader of {ballot:?} accepts from {from:?}"
        );
        assert_invariant!(from == ballot.proposer, ElectionSafety, "accepts from {from:?} in {ballot:?}");
        // `start` is the last slot that the leader inherited in phase 1.
        self.following.start = Some(start);
        // After a restart, values of the current ballot are still in the window.
        self.extend_log_from_window();
        // The entries are for the slots after `prev`, up to `end`.
        let end = prev.plus(entries.len() as u64);
        for (slot, record) in (prev.next().0..).map(Slot).zip(entries) {
            self.accept(slot, Record { epoch: ballot, ..record });
        }
        // Every slot of the log is chosen or comes from this leader, so all of it matches the leader's log.
        self.following.verified = self.log.last();
        if prev <= self.log.last() {
            self.following.ack_due = true;
        } else {
            // There is a gap. Acknowledge what lies beyond it, and reject the append so that the leader resends the missing slots.
            self.send_accepted(from, prev.next(), end, out);
            self.reject(from, prev, ballot, out);
        }
        self.learn_commit(commit);
    }

    /// Accepts one value of the current ballot: into the log if it is the next slot, or else into the window.
    fn accept(&mut self, slot: Slot, record: Record) {
        let previous = self.window.get(&slot).map(|accepted| accepted.record.epoch);
        let ballot = record.epoch;
        if slot <= self.log.last() || previous == Some(ballot) {
            return; // already chosen, or already accepted in this ballot
        }
        assert_invariant!(
            previous < Some(ballot),
            AcceptedValueIsKept,
            "{ballot:?} replaces {previous:?} at {slot:?}"
        );
        let is_configuration = record.entry.kind == EntryKind::Membership;
        if !is_configuration {
            // If we had accepted a configuration at this slot, this value replaces it.
            self.configurations.forget(slot);
        }
        // A configuration is never accepted beyond a gap. Its new voters could otherwise form a quorum that knows nothing of values which
        // the old voters chose (`OneChangeAtATime`).
        let may_skip_gap = !is_configuration;
        planted!(AcceptsConfigurationsAhead in self.config => let may_skip_gap = true);
        if slot == self.log.last().next() {
            self.window.remove(&slot);
            self.append_record(record);
            self.extend_log_from_window();
        } else if may_skip_gap {
            self.accept_into_window(slot, record);
        }
    }

    /// Stores a value beyond the end of the log, and fills the gap before it on disk with blanks.
    fn accept_into_window(&mut self, slot: Slot, record: Record) {
        let log_last = self.log.last();
        assert_invariant!(
            slot > log_last,
            LogInCurrentBallot,
            "{slot:?} enters the window, log up to {log_last:?}"
        );
        let last = self.last_accepted();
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
        self.window.insert(slot, AcceptedValue { record, written });
    }

    /// Phase 2b beyond a gap: acknowledges the slots `first..=end`, stopping at the first one that the window does not hold in the current
    /// ballot. The message is held until those slots and the ballot are durable (`DurableBeforeReply`).
    fn send_accepted(&mut self, leader: NodeId, first: Slot, end: Slot, out: &mut Out<MultiPaxos>) {
        let (ballot, by) = (self.epoch, self.stamp);
        let slots = (first.0..=end.0).map(Slot);
        let accepted = slots.map_while(|slot| self.window.get(&slot).filter(|it| it.record.epoch == ballot));
        let (count, written) =
            accepted.fold((0, WriteSeq::NONE), |(count, written), it| (count + 1, written.max(it.written)));
        if count > 0 {
            let after = written.max(self.gate_meta());
            planted!(AcceptsAheadEarly in self.config => let after = WriteSeq::NONE);
            let message = Message::Accepted { ballot, by, first, last: first.plus(count - 1) };
            self.send_control(leader, message, after, out);
        }
    }

    /// Moves values from the window to the log, as long as they are of the current ballot and follow the log without a gap. They are
    /// already written, so only memory changes.
    fn extend_log_from_window(&mut self) {
        while let Some(first) = self.window.first_entry()
            && *first.key() == self.replica.log.last().next()
            && first.get().record.epoch == self.replica.epoch
        {
            let (slot, AcceptedValue { record, written }) = first.remove_entry();
            self.replica.log.append(record);
            self.replica.writes.reach(slot, written);
        }
    }

    /// Moves all values above the commit index from the log to the window. The disk does not change.
    pub(super) fn move_unchosen_to_window(&mut self) {
        let (commit, last) = (self.commit, self.log.last());
        if last <= commit {
            return;
        }
        let first = commit.next();
        let records = self.log.read(first, last, u64::MAX).unwrap_or_default();
        let count = records.len() as u64;
        assert_invariant!(
            count == last.above(commit),
            AcceptedValueIsKept,
            "{count} of {first:?}..={last:?} are in memory"
        );
        for (slot, record) in (first.0..).map(Slot).zip(records) {
            let written = self.writes.gate_slot(slot);
            self.window.insert(slot, AcceptedValue { record, written });
        }
        self.log.truncate_from(first);
        self.writes.retract_to(commit);
        self.following.verified = commit;
    }

    /// Handles the end of the installation of a checkpoint (a snapshot from the leader). `installed` says whether it succeeded.
    ///
    /// Installing resets the log on disk. The values accepted above the checkpoint are written again in the same write, because the
    /// leader may already have counted them (`AcceptedValueIsKept`).
    pub(super) fn finish_install(
        &mut self,
        transfer: TransferId,
        installed: bool,
        out: &mut Out<MultiPaxos>,
    ) {
        let before = self.commit;
        self.move_unchosen_to_window();
        self.on_checkpoint_installed(transfer, installed, out);
        let commit = self.commit;
        assert_invariant!(
            commit >= before,
            CommittedNeverTruncated,
            "a checkpoint took commit {before:?} to {commit:?}"
        );
        // The checkpoint was installed. Drop the values that it covers, and write the others again.
        if commit > before {
            let above = self.window.split_off(&commit.next());
            self.window.clear();
            above.into_iter().for_each(|(slot, accepted)| self.accept_into_window(slot, accepted.record));
        }
        self.extend_log_from_window();
        self.following.verified = self.log.last();
    }
}
