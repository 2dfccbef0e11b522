//! State transfer: fetches a snapshot from peers when they have compacted the slots that this replica needs.
//!
//! ```text
//!   State (manifest, f + 1 signatures) ─▶ FetchChunk ─▶ Chunk ─digest matches─▶ StageChunk ─▶ … ─▶ InstallCheckpoint
//! ```
//!
//! At least one signer of the manifest is correct, and each chunk is checked against the manifest before the driver sees it. Chunks can
//! therefore come from any peer (`CertifiedStateTransfer`).
//!
//! A *slot* is a sequence number. The *manifest* lists the digests of a snapshot's chunks. The *driver* is the server or simulator that
//! does the I/O. It *stages* (stores) chunks until all have arrived, and then installs them. The *stable checkpoint* is a slot that a
//! quorum has executed. It is the *low water mark*, and the *high water mark* lies `window` slots above it.

use bytes::Bytes;
use consensus::{Event, Out, REPEAT_BYTES_MAX, TransferId, WriteSeq};
use types::{BrokenInvariant, NodeId, Now, Slot, Time, assert_invariant, ensure_invariant};

use super::Pbft;
use super::stall::Stall;
use crate::message::Body;
use crate::{Digest, Manifest};

/// A state transfer in progress. It fetches one chunk at a time.
#[derive(Clone, Debug, Hash)]
pub(crate) struct StateTransfer {
    manifest: Manifest,
    transfer: TransferId,
    /// The peer that is currently asked for chunks.
    from: NodeId,
    /// How many chunks the driver has stored, which is also the index of the next one.
    staged: u64,
    /// The driver is storing the next chunk.
    staging: bool,
    /// All chunks are stored, and the driver is replacing the state with them.
    installing: bool,
    /// When the next chunk was last requested.
    requested_at: Time,
    /// When the latest chunk was staged, or else when the transfer began.
    progress_at: Time,
    /// The size of the latest chunk, which the next one probably has too.
    chunk_bytes: Option<u64>,
    /// How many requests were sent.
    requests: usize,
    stall: Stall,
    /// Election timeouts that a small chunk may take. It doubles with each transfer that is given up, in case the link is only slow.
    timeouts: u32,
}

/// Election timeouts that a large chunk may take before its transfer counts as stalled.
const LARGE_CHUNK_TIMEOUTS: u32 = 8;

impl StateTransfer {
    /// Checks that an installation has all chunks, and is ahead of `executed`.
    pub fn check(&self, executed: Slot) -> Result<(), BrokenInvariant> {
        if self.installing {
            let (at, staged, chunks) =
                (self.manifest.meta.at, self.staged, self.manifest.chunks.len() as u64);
            ensure_invariant!(
                staged >= chunks,
                CertifiedStateTransfer,
                "installing {at:?} with {staged} of {chunks} chunks"
            );
            ensure_invariant!(
                at > executed,
                CheckpointMovesForward,
                "installing {at:?} after executing {executed:?}"
            );
        }
        Ok(())
    }
}

impl Pbft {
    /// Handles the offer of a snapshot that `f + 1` replicas have signed: starts to fetch it if it is ahead of this replica's execution.
    pub(crate) fn on_state(&mut self, now: Now, from: NodeId, manifest: Manifest) {
        // A stalled transfer gives way to a later snapshot, because all peers may have closed the old one.
        let is_stuck = |current: &StateTransfer| {
            let bytes = current.chunk_bytes.unwrap_or(self.fetches.batch_bytes);
            let timeouts = if bytes > REPEAT_BYTES_MAX { LARGE_CHUNK_TIMEOUTS } else { current.timeouts };
            !current.installing
                && manifest.meta.at > current.manifest.meta.at
                && now.mono >= current.progress_at + self.config.common.election_timeout * timeouts
        };
        let is_free = self.state_transfer.as_ref().is_none_or(is_stuck);
        // The snapshot must not be above the high water mark. A peer sends its stable checkpoint before the offer, which moves that
        // mark.
        let is_useful = manifest.meta.at > self.executed
            && manifest.meta.at.above(self.low_water_mark()) <= self.config.window;
        if !is_free || !is_useful || manifest.chunks.is_empty() {
            return;
        }
        let timeouts =
            self.state_transfer.as_ref().map_or(1, |stuck| LARGE_CHUNK_TIMEOUTS.min(2 * stuck.timeouts));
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
            chunk_bytes: None,
            requests: 0,
            stall: Stall::default(),
            timeouts,
        });
        self.request_chunk(now);
    }

    fn request_chunk(&mut self, now: Now) {
        let Some(current) = &mut self.state_transfer else { return };
        current.requested_at = now.mono;
        current.requests += 1;
        let (from, body) =
            (current.from, Body::FetchChunk { slot: current.manifest.meta.at, index: current.staged });
        self.send(from, body);
    }

    /// Asks the next peer if a chunk is overdue, so that a Byzantine peer cannot stall the transfer.
    pub(crate) fn retry_chunk(&mut self, now: Now) {
        // Execution can pass the snapshot, if another peer still had the log.
        self.state_transfer.take_if(|current| current.manifest.meta.at <= self.executed);
        let others = self.config.others();
        let timeout = self.config.common.heartbeat_interval * 2;
        let Some(current) = &mut self.state_transfer else { return };
        // The first chunk is likely to be large if batches are, or if no peer has delivered it in time.
        let guess = if current.requests < others.len() { self.fetches.batch_bytes } else { u64::MAX };
        let bytes = current.chunk_bytes.unwrap_or(guess);
        let is_late = !current.installing && !current.staging && now.mono >= current.requested_at + timeout;
        if is_late && current.stall.poll_repeat(&self.config.common, now.mono, current.staged, bytes) {
            let after = others.iter().find(|node| **node > current.from).or(others.first());
            current.from = after.copied().unwrap_or(current.from);
            self.request_chunk(now);
        }
    }

    /// Passes a chunk to the driver if it is the next one and its digest matches the manifest.
    pub(crate) fn on_chunk(&mut self, slot: Slot, index: u64, chunk: Bytes, out: &mut Out<Pbft>) {
        let Some(current) = &mut self.state_transfer else { return };
        let expected = usize::try_from(index).ok().and_then(|index| current.manifest.chunks.get(index));
        let is_next = current.manifest.meta.at == slot
            && current.staged == index
            && !current.staging
            && !current.installing;
        if is_next && expected == Some(&Digest::of(&chunk)) {
            current.staging = true;
            current.chunk_bytes = Some(chunk.len() as u64);
            let (from, transfer) = (current.from, current.transfer);
            self.emit(Event::StageChunk { from, transfer, index, chunk }, WriteSeq::NONE, out);
        }
    }

    /// Requests the next chunk, or after the last one asks the driver to install the snapshot.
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
            // Execution has passed the snapshot meanwhile. Installing it would move the state backwards.
            self.state_transfer = None;
            return;
        }
        current.installing = true;
        let meta = current.manifest.meta.clone();
        // Committed entries may still be waiting for a write. This event waits for the latest write too, so that it cannot overtake them.
        self.emit(Event::InstallCheckpoint { transfer, meta }, self.writes.gate(), out);
    }

    /// Whether the state machine is being replaced.
    pub(crate) fn is_installing(&self) -> bool {
        self.state_transfer.as_ref().is_some_and(|current| current.installing)
    }

    /// Continues from the snapshot's slot. If the installation failed, the transfer is dropped, and a later offer starts a new one.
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
        assert_invariant!(
            at > self.executed,
            CheckpointMovesForward,
            "installed {at:?} after executing {:?}",
            self.executed
        );
        self.epoch = current.manifest.meta.epoch;
        (self.executed, self.applied, self.durable) = (at, at, at);
        self.snapshots.cancel_opening();
        // The pool of pending requests cannot know which of them the snapshot includes.
        self.pool.skip_to(at, self.config.common.id);
        // A linearizable read waits for an empty request to execute. Those requests may be inside the snapshot, where this replica will
        // never see them execute. Submit new ones.
        self.reads_queued.extend(std::mem::take(&mut self.reads).into_values().flatten());
        self.next = self.next.max(at.next());
        // Records above the stable checkpoint stay: a VIEW-CHANGE must still report their prepared certificates.
        self.compact_to(at.min(self.low_water_mark()));
        self.report_executed();
    }
}
