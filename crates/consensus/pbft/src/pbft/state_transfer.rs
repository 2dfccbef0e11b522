//! Taking a state from peers, chunk by chunk, none of which is trusted before its digest fits (P6).
//!
//! ```text
//!   State{manifest, f + 1 signatures} ─▶ FetchChunk ─▶ Chunk ─digest fits─▶ StageChunk ─▶ … ─▶ InstallCheckpoint
//! ```

use bytes::Bytes;
use consensus::{Event, Out, TransferId, WriteSeq};
use types::{NodeId, Now, Slot, Time};

use super::Pbft;
use crate::message::Body;
use crate::{Digest, Manifest};

/// A state on its way here.
#[derive(Clone, Debug, Hash)]
pub(crate) struct StateTransfer {
    manifest: Manifest,
    transfer: TransferId,
    /// Who is asked now.
    from: NodeId,
    /// Chunks that are staged.
    staged: u64,
    /// The next one is being staged.
    staging: bool,
    /// All chunks are staged: they take the place of the state machine now.
    installing: bool,
    requested_at: Time,
    /// When the last chunk was staged.
    progress_at: Time,
}

impl Pbft {
    /// A peer offers a state: take it if it is ahead of what this replica can execute.
    pub(crate) fn on_state(&mut self, now: Now, from: NodeId, manifest: Manifest) {
        // One that gets nowhere makes room for a later one.
        let is_stuck = |current: &StateTransfer| {
            !current.installing
                && manifest.meta.at > current.manifest.meta.at
                && now.mono >= current.progress_at + self.config.common.election_timeout
        };
        let is_free = self.state_transfer.as_ref().is_none_or(is_stuck);
        // Whoever offers it says first how far the window has moved.
        let is_useful = manifest.meta.at > self.executed
            && manifest.meta.at.above(self.low_water_mark()) <= self.config.window;
        if !is_free || !is_useful || manifest.chunks.is_empty() {
            return;
        }
        let transfer = self.snapshots.transfer();
        self.state_transfer = Some(StateTransfer {
            manifest,
            transfer,
            from,
            staged: 0,
            staging: false,
            installing: false,
            requested_at: now.mono,
            progress_at: now.mono,
        });
        self.request_chunk(now);
    }

    fn request_chunk(&mut self, now: Now) {
        let Some(current) = &mut self.state_transfer else { return };
        current.requested_at = now.mono;
        let (from, body) =
            (current.from, Body::FetchChunk { slot: current.manifest.meta.at, index: current.staged });
        self.send(from, body);
    }

    /// Asks somebody else if a chunk does not come.
    pub(crate) fn retry_chunk(&mut self, now: Now) {
        let others = self.config.others();
        let timeout = self.config.common.heartbeat_interval * 2;
        let Some(current) = &mut self.state_transfer else { return };
        if !current.installing && !current.staging && now.mono >= current.requested_at + timeout {
            let after = others.iter().find(|node| **node > current.from).or(others.first());
            current.from = after.copied().unwrap_or(current.from);
            self.request_chunk(now);
        }
    }

    pub(crate) fn on_chunk(&mut self, (slot, index): (Slot, u64), chunk: Bytes, out: &mut Out<Pbft>) {
        let Some(current) = &mut self.state_transfer else { return };
        let expected = usize::try_from(index).ok().and_then(|index| current.manifest.chunks.get(index));
        let is_next = current.manifest.meta.at == slot
            && current.staged == index
            && !current.staging
            && !current.installing;
        if is_next && expected == Some(&Digest::of(&chunk)) {
            current.staging = true;
            let (from, transfer) = (current.from, current.transfer);
            self.emit(Event::StageChunk { from, transfer, index, chunk }, WriteSeq::NONE, out);
        }
    }

    pub(crate) fn on_chunk_staged(
        &mut self,
        now: Now,
        transfer: TransferId,
        index: u64,
        out: &mut Out<Pbft>,
    ) {
        let Some(current) = self
            .state_transfer
            .as_mut()
            .filter(|current| current.transfer == transfer && current.staged == index)
        else {
            return;
        };
        current.staged += 1;
        current.progress_at = now.mono;
        current.staging = false;
        if current.staged < current.manifest.chunks.len() as u64 {
            return self.request_chunk(now);
        }
        if current.manifest.meta.at <= self.executed {
            // The log was faster.
            self.state_transfer = None;
            return;
        }
        current.installing = true;
        let meta = current.manifest.meta.clone();
        // Nothing handed out earlier may come after this.
        self.emit(Event::InstallCheckpoint { transfer, meta }, self.writes.gate(), out);
    }

    /// Whether the state machine is being replaced.
    pub(crate) fn is_installing(&self) -> bool {
        self.state_transfer.as_ref().is_some_and(|current| current.installing)
    }

    pub(crate) fn on_checkpoint_installed(&mut self, transfer: TransferId, installed: bool) {
        let Some(current) =
            self.state_transfer.take_if(|current| current.transfer == transfer && current.installing)
        else {
            return;
        };
        if !installed {
            return;
        }
        let at = current.manifest.meta.at;
        self.epoch = current.manifest.meta.epoch;
        (self.executed, self.applied, self.durable) = (at, at, at);
        self.snapshots.cancel_opening();
        self.pool.skip_to(at, self.config.common.id);
        // The requests that these waited for may have been jumped over.
        self.reads_queued.extend(std::mem::take(&mut self.reads).into_values().flatten());
        self.next = self.next.max(at.next());
        // Above the stable checkpoint it still matters what this replica has signed.
        let upto = at.min(self.low_water_mark());
        if upto >= self.log.first {
            self.log.compact_to(upto);
            self.writes.compact_to(upto);
        }
        self.report_executed();
    }
}
