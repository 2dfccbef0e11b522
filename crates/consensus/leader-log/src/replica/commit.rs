//! Advances the commit index, hands committed entries to the state machine, and compacts the log.
//!
//! A *slot* is a log index. A *checkpoint* is a durable snapshot of the state machine. The *driver* is the I/O layer that runs the
//! replica, and the capitalised names below are the events and requests exchanged with it. `emitted` is the last slot handed to the state
//! machine, and `applied` the last one that it has processed. `buggify!` (rare but legal behaviour) and `planted!` (a known bug) act only
//! in tests and simulations.
//!
//! ```text
//!   durable copies ──quorum──▶ commit ──locally durable──▶ Committed ──▶ Applied ──enough of them──▶ TakeCheckpoint
//!                                                                                                        │
//!                    compact, but keep a tail for lagging peers ◀── CheckpointDurable ◀──────────────────┘
//! ```

use consensus::{Event, Out, WriteSeq};
use types::{NodeId, Slot, Time, assert_invariant, buggify, planted};

use super::Replica;
use super::progress::Flow;
use crate::{Core, Leading};

/// The size limit of one `Committed` event, unless it holds a single entry. It splits a long replay into pieces.
const COMMITTED_BYTES_MAX: u64 = 4 << 20;

impl Replica {
    /// On a leader, commits the highest slot that a quorum holds durably (`CommitByQuorum`).
    pub(crate) fn try_commit(&mut self) {
        let Some(leading) = &self.leading else { return };
        let own = self.writes.durable_slot();
        planted!(CountsUnsynced in self.config => let own = self.log.last());
        // How far each node durably holds the log. A peer does not count if it has lost its disk, or its term and vote.
        let held = |node: NodeId| match leading.progress.get(&node) {
            _ if node == self.config.id => own,
            Some(progress) if self.counts(node, progress) => progress.matched,
            _ => Slot::ZERO,
        };
        let quorum_slot = self.quorum_value(held);
        planted!(CountsUnsorted in self.config =>
            let quorum_slot = self.bug_counts_unsorted(held, quorum_slot));
        let Some(slot) = quorum_slot else { return };
        // The entries that this leader inherited from earlier leaders lie at or below `start`. Until a quorum holds `start`, a later
        // leader can still overwrite such an entry, even if it is on a quorum (Raft, Figure 8).
        let has_reached_start = slot >= leading.start;
        planted!(CommitsOldTerms in self.config => let has_reached_start = true);
        // A simulator may delay the commit, but only while more acknowledgements are expected, because the next one retries it.
        let waits = slot < self.log.last() && buggify!(self.config.buggify, "replica.commit.later");
        if has_reached_start && !waits && slot > self.commit {
            self.assert_may_commit(leading, slot);
            self.commit_to(slot);
        }
    }

    /// Recounts the durable copies of a slot that the leader is about to commit. It counts nodes, whereas `try_commit` sorts their
    /// positions, so that one mistake cannot fool both.
    fn assert_may_commit(&self, leading: &Leading, slot: Slot) {
        let (start, durable) = (leading.start, self.writes.durable_slot());
        assert_invariant!(
            slot >= start,
            CommitByQuorum,
            "committing {slot:?} before a quorum holds {start:?}"
        );
        let holds = |node: NodeId| match leading.progress.get(&node) {
            _ if node == self.config.id => durable >= slot,
            Some(progress) => progress.matched >= slot && self.counts(node, progress),
            None => false,
        };
        assert_invariant!(
            self.recount_quorum(holds),
            CommitByQuorum,
            "committing {slot:?}; durable here {durable:?}, at the peers {:?}",
            Vec::from_iter(leading.progress.iter().map(|(peer, progress)| (peer, progress.matched)))
        );
    }

    /// Raises the commit index to `slot`, unless it is already higher.
    pub fn commit_to(&mut self, slot: Slot) {
        assert_invariant!(
            slot <= self.log.last(),
            CommitWithinLog,
            "committing {slot:?}, last {:?}",
            self.log.last()
        );
        if slot > self.commit {
            self.commit = slot;
            self.configurations.commit(slot);
        }
    }

    /// Hands newly committed entries to the state machine, once the write that makes them durable here (the *gate*) has completed.
    /// Otherwise a crash could leave the state machine ahead of the log.
    pub(crate) fn emit_committed<C: Core>(&mut self, out: &mut Out<C>) {
        planted!(CountsUnsynced in self.config => self.try_commit());
        if buggify!(self.config.buggify, "replica.committed.later") {
            return;
        }
        let bytes_max =
            if buggify!(self.config.buggify, "replica.committed.one") { 1 } else { COMMITTED_BYTES_MAX };
        // A checkpoint that is being installed would overwrite the effects of these entries.
        let may_apply = !self.is_installing();
        planted!(AppliesDuringInstall in self.config => let may_apply = true);
        while self.emitted < self.commit && may_apply {
            let first = self.emitted.next();
            let Some(records) = self.log.read(first, self.commit, bytes_max) else { return };
            let last = self.emitted.plus(records.len() as u64);
            let gate = self.writes.gate_slot(last);
            planted!(CountsUnsynced in self.config => let gate = WriteSeq::NONE);
            planted!(EmitsEarly in self.config => let gate = WriteSeq::NONE);
            self.assert_may_apply(last, gate);
            (self.emitted, self.emitted_gate) = (last, gate);
            let entries = records.into_iter().map(C::committed).collect();
            self.emit(Event::Committed { first, entries }, gate, out);
        }
    }

    /// Asserts that the state machine may get the slots up to `last` once write `gate` is durable.
    fn assert_may_apply(&self, last: Slot, gate: WriteSeq) {
        let (commit, durable) = (self.commit, self.writes.durable_slot());
        assert_invariant!(last <= commit, ApplyInOrder, "applying up to {last:?}, commit {commit:?}");
        assert_invariant!(
            !self.is_installing(),
            ApplyInOrder,
            "applying up to {last:?} while installing a checkpoint"
        );
        assert_invariant!(
            self.writes.covers(gate, last),
            DurableBeforeApply,
            "applying up to {last:?} after {gate:?}, durable {durable:?}"
        );
    }

    /// Records the state machine's progress, and evicts records that are applied and durable from the cache.
    pub(crate) fn on_applied(&mut self, upto: Slot, out: &mut Out<impl Core>) {
        self.applied = self.applied.max(upto.min(self.emitted));
        let bytes_max = if buggify!(self.config.buggify, "replica.cache.evicted") {
            0
        } else {
            self.config.cache_bytes_max
        };
        self.evict_applied(bytes_max);
        self.ask_for_checkpoint(out);
    }

    /// Evicts records that are applied and durable, until the cache holds at most `bytes_max`.
    pub(crate) fn evict_applied(&mut self, bytes_max: u64) {
        self.log.evict(self.applied.min(self.writes.durable_slot()), bytes_max);
    }

    /// Asks the driver for a checkpoint once enough entries or bytes have been applied since the last one.
    fn ask_for_checkpoint(&mut self, out: &mut Out<impl Core>) {
        let entries = self.applied.above(self.checkpoint);
        let bytes = || self.log.bytes_above(self.checkpoint) - self.log.bytes_above(self.applied);
        let is_due = entries >= self.config.checkpoint_entries || bytes() >= self.config.checkpoint_bytes;
        let is_due = (is_due && !buggify!(self.config.buggify, "replica.checkpoint.later"))
            || buggify!(self.config.buggify, "replica.checkpoint.now");
        if entries > 0 && is_due && self.checkpoint_asked.is_none() {
            self.checkpoint_asked = Some(self.applied);
            self.emit(Event::TakeCheckpoint { at: self.applied }, WriteSeq::NONE, out);
        }
    }

    /// Records that the state machine is durable up to `at`, which allows compaction.
    pub(crate) fn on_checkpoint_durable(&mut self, now: Time, at: Slot) {
        let at = at.min(self.applied);
        self.checkpoint = self.checkpoint.max(at);
        self.checkpoint_asked.take_if(|asked| *asked <= at);
        self.compact(now);
    }

    /// Deletes the log up to the checkpoint, but keeps a tail, so that a slightly lagging peer can catch up without a checkpoint.
    fn compact(&mut self, now: Time) {
        if buggify!(self.config.buggify, "replica.compact.later") {
            return;
        }
        let retained = if buggify!(self.config.buggify, "replica.compact.nothing_kept") {
            0
        } else {
            self.config.retained_entries
        };
        let by_count = Slot(self.checkpoint.0.saturating_sub(retained));
        let by_bytes = self.log.lowest_within(self.checkpoint, self.config.retained_bytes);
        self.compact_to(by_count.max(by_bytes), self.lagging_slot(now));
    }

    /// The lowest slot after which a peer may need entries, within `lag_bytes_max`. Nothing is kept for a peer that lacks more.
    /// During its `stall_grace`, a peer may lack `retained_bytes`.
    ///
    /// A follower keeps entries for absent peers too, because it may lead when they return. It does not know where their logs end, and
    /// neither does a leader that has not heard from them. Both keep all that the limit allows.
    fn lagging_slot(&self, now: Time) -> Option<Slot> {
        let within = |bytes: u64| (bytes > 0).then(|| self.log.lowest_within(self.log.last(), bytes));
        let Some(leading) = &self.leading else {
            return within(if self.absent.is_empty() { 0 } else { self.lag_bytes_max });
        };
        let needed = leading.progress.values().filter_map(|progress| {
            let has_grace = now.since(progress.contact) < self.config.stall_grace;
            let grace_bytes = if has_grace { self.config.retained_bytes } else { 0 };
            let lowest = within(self.lag_bytes_max.max(grace_bytes))?;
            match progress.flow {
                Flow::Checkpoint(_) => None,
                _ if progress.matched == Slot::ZERO => Some(lowest),
                _ => (progress.matched >= lowest).then_some(progress.matched),
            }
        });
        needed.min()
    }

    /// Deletes the tail as well. A leader keeps what is only on its way to a peer, which would otherwise need a whole checkpoint.
    pub(crate) fn on_release_log(&mut self) {
        const IN_FLIGHT_BYTES: u64 = 512 << 10;
        let close = self.log.lowest_within(self.log.last(), IN_FLIGHT_BYTES);
        let matched = self.leading.iter().flat_map(|leading| leading.progress.values()).map(|it| it.matched);
        self.compact_to(matched.filter(|matched| *matched >= close).fold(self.checkpoint, Slot::min), None);
    }

    /// Deletes the log up to `unretained`, as far as no transfer needs it, and not beyond `lagging`.
    fn compact_to(&mut self, unretained: Slot, lagging: Option<Slot>) {
        // `unretained` is the highest slot that the retention limits allow to be deleted. A peer that is being sent a checkpoint needs
        // the entries after it, so `compaction_limit` keeps those. `forget_backlogs` lifts that limit for peers that have caught up or
        // are not catching up.
        self.forget_backlogs(unretained);
        let upto = unretained.min(self.compaction_limit()).min(self.writes.durable_slot());
        let upto = lagging.map_or(upto, |lagging| lagging.min(upto));
        if upto > self.log.base() {
            let checkpoint = self.checkpoint;
            assert_invariant!(
                upto <= checkpoint,
                LogContiguous,
                "compacting to {upto:?}, checkpoint {checkpoint:?}"
            );
            self.log.compact_to(upto);
            self.writes.compact_to(upto);
            // Save the latest entry timestamp with the other durable state, because a restart cannot read it from deleted entries.
            self.writes.save_meta_in_epoch();
        }
    }
}
