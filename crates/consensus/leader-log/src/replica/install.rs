//! Receives a checkpoint from the leader: stages its chunks on disk in order, then has the driver install it as the state machine.
//!
//! A *checkpoint* is a durable snapshot of the state machine. To *stage* a chunk is to store it until all have arrived. The *driver* is
//! the I/O layer that runs the replica. A *slot* is a log index, and an *epoch* is a term, ballot or view. A follower's log is *verified*
//! as far as it is known to match the leader's. `buggify!` (rare but legal behaviour) and `planted!` (a known bug) act only in
//! tests and simulations.
//!
//! ```text
//!   Chunk{i} ──in order──▶ StageChunk ──▶ ChunkStaged ──▶ ChunkAck{i + 1} … last: InstallCheckpoint
//!                                              CheckpointInstalled ──▶ log restarts after it ──▶ Appended{at}
//! ```
//!
//! If the commit index passes the checkpoint while it is being staged, the checkpoint is dropped, because it would take the state machine
//! back (`CheckpointMovesForward`). The installation waits for the entries that the state machine was handed earlier, and no further
//! entries are handed over until the installation ends (`ApplyInOrder`).

use consensus::{CheckpointMeta, Event, Out, TransferId, WriteSeq};
use types::{NodeId, WallTime, assert_invariant, buggify, planted};

use super::Replica;
use super::transfer::Chunk;
use crate::log::Log;
use crate::{Common, Core};

/// A checkpoint that a leader is sending.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Incoming {
    from: NodeId,
    transfer: TransferId,
    /// The checkpoint's slot, that slot's epoch, and the membership there.
    meta: CheckpointMeta,
    /// An upper bound on the timestamps of the entries that the checkpoint covers.
    wall: WallTime,
    /// The next chunk to stage.
    next: u64,
    /// Chunks below this one are staged.
    staged: u64,
    /// The index of the last chunk, once it has arrived.
    last: Option<u64>,
    /// Whether the driver has been told to install it. That cannot be cancelled.
    installing: bool,
}

impl Incoming {
    pub fn is_installing(&self) -> bool {
        self.installing
    }
}

impl Replica {
    /// Whether the driver is replacing the state machine with a checkpoint.
    pub fn is_installing(&self) -> bool {
        self.following.incoming.as_ref().is_some_and(Incoming::is_installing)
    }

    /// Handles a chunk. Chunk 0 starts a transfer. A chunk is staged only if it is the next in order; otherwise the reply tells the
    /// leader how many chunks are staged.
    pub(crate) fn on_chunk(
        &mut self,
        from: NodeId,
        transfer: TransferId,
        wall: WallTime,
        chunk: Chunk,
        out: &mut Out<impl Core>,
    ) {
        self.assert_follows(from);
        let Chunk { meta, index, bytes, is_last } = chunk;
        if meta.at <= self.commit {
            self.following.ack_due = true; // the acknowledgement tells the leader that no checkpoint is needed
            return;
        }
        let is_current = |it: &Incoming| it.from == from && it.transfer == transfer;
        let is_busy = |it: &Incoming| it.installing && !is_current(it);
        let incoming = &mut self.following.incoming;
        if incoming.as_ref().is_some_and(is_busy) {
            return;
        }
        if index == 0 && !incoming.as_ref().is_some_and(is_current) {
            let (next, staged, last, installing) = (0, 0, None, false);
            *incoming = Some(Incoming { from, transfer, meta, wall, next, staged, last, installing });
        }
        match incoming.as_mut().filter(|it| is_current(it)) {
            Some(it) if it.next == index && it.last.is_none() => {
                it.next += 1;
                it.last = is_last.then_some(index);
                self.emit(Event::StageChunk { from, transfer, index, chunk: bytes }, WriteSeq::NONE, out);
            }
            Some(it) => {
                let staged = it.staged;
                self.acknowledge_chunks(from, transfer, staged, false, out);
            }
            None => self.acknowledge_chunks(from, transfer, 0, false, out),
        }
    }

    /// Acknowledges a chunk that the driver has staged. After the last one, starts the installation.
    pub(crate) fn on_chunk_staged<C: Core>(&mut self, transfer: TransferId, index: u64, out: &mut Out<C>) {
        let Some(incoming) = &mut self.following.incoming else { return };
        if incoming.transfer != transfer || incoming.staged != index || incoming.installing {
            return;
        }
        incoming.staged += 1;
        let is_ahead = incoming.meta.at > self.commit;
        planted!(InstallsStaleCheckpoint in self.config => let is_ahead = true);
        if !is_ahead {
            // Delayed appends have arrived in the meantime, and the commit index has passed the checkpoint.
            self.following.incoming = None;
            self.following.ack_due = true;
            return;
        }
        incoming.installing = incoming.last == Some(index);
        let (from, staged, meta) = (incoming.from, incoming.staged, incoming.meta.clone());
        if incoming.installing {
            if !C::IS_LOG_ORDERED {
                // Multi-Paxos notes the installation in its durable state. After a crash, that note tells recovery that the log may be
                // older than the checkpoint, which the epochs in such a log cannot show.
                self.save_meta();
            }
            // The event waits for the same disk write as the latest committed entries, so that it cannot overtake them, and for any
            // pending write of the durable state besides the log.
            let after = self.emitted_gate.max(self.writes.gate_meta());
            planted!(InstallsEarly in self.config => let after = WriteSeq::NONE);
            let (at, emitted) = (meta.at, self.emitted);
            assert_invariant!(at > emitted, CheckpointMovesForward, "installing {at:?}, emitted {emitted:?}");
            assert_invariant!(
                self.writes.covers(after, emitted),
                ApplyInOrder,
                "installing {at:?} after {after:?} would overtake the entries up to {emitted:?}"
            );
            self.emit(Event::InstallCheckpoint { transfer, meta }, after, out);
        }
        self.acknowledge_chunks(from, transfer, staged, false, out);
    }

    /// Handles the end of an installation. If it failed, the leader is asked to start again.
    pub fn on_checkpoint_installed(
        &mut self,
        transfer: TransferId,
        installed: bool,
        out: &mut Out<impl Core>,
    ) {
        let is_it = |it: &mut Incoming| it.transfer == transfer && it.installing;
        let Some(incoming) = self.following.incoming.take_if(is_it) else { return };
        if installed {
            self.adopt_checkpoint(incoming.meta, incoming.wall);
        } else if self.leader == Some(incoming.from) {
            self.acknowledge_chunks(incoming.from, transfer, 0, true, out);
        }
    }

    /// Moves the commit index, the applied index and the other log positions up to a checkpoint that is now installed and durable.
    fn adopt_checkpoint(&mut self, meta: CheckpointMeta, wall: WallTime) {
        let at = meta.at;
        assert_invariant!(!self.leads(), LeaderAppendOnly, "the leader of {:?} installed {at:?}", self.epoch);
        self.wall = self.wall.max(wall);
        // Keep a log that holds the checkpoint's entry, because the entries after it may have been acknowledged. A verified entry
        // is the right one even if its epoch differs, as it can in Multi-Paxos.
        if at > self.following.verified && self.log.epoch_at(at) != Some(meta.epoch) {
            self.reset_log(meta);
        }
        self.commit = self.commit.max(at);
        self.configurations.commit(self.commit);
        self.following.verified = self.following.verified.max(at);
        // VSR and ZAB look for an earlier leader's stale entries above `start`, the end of the log that the leader inherited. The
        // checkpoint covers every slot up to `at`, so they must not look at or below `at`.
        self.following.start = self.following.start.map(|start| start.max(at));
        self.emitted = at;
        self.applied = at;
        self.checkpoint = at;
        self.checkpoint_asked = None;
        self.save_meta();
        self.following.ack_due = true;
    }

    /// Replaces the log with an empty one that starts after the checkpoint.
    fn reset_log(&mut self, meta: CheckpointMeta) {
        self.log = Log::new(meta.at, meta.epoch);
        self.writes.reset_to(meta.at);
        // The reset also removes any damaged records that a restart found at the end of the old log.
        self.repair.nothing_to_cut();
        planted!(ForgetsCheckpointMembership in self.config => return);
        self.configurations.reset(meta.at, meta.membership);
    }

    /// Tells the sender, if it is still the leader, that the chunks below `next` are staged. If `failed` is true, it reports instead that
    /// the installation failed, and the leader starts again.
    fn acknowledge_chunks(
        &self,
        to: NodeId,
        transfer: TransferId,
        next: u64,
        failed: bool,
        out: &mut Out<impl Core>,
    ) {
        if self.leader == Some(to) && !buggify!(self.config.buggify, "replica.chunk.ack_not_said") {
            let message = Common::ChunkAck { epoch: self.epoch, transfer, next, failed };
            self.send_reply(to, message, self.gate_meta(), out);
        }
    }
}
