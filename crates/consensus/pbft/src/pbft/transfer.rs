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
pub(crate) struct Fetching {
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
    asked_at: Time,
    /// When the last chunk was staged.
    moved_at: Time,
}

impl Pbft {
    /// A peer offers a state: take it if it is ahead of what this replica can execute.
    pub(crate) fn on_state(&mut self, now: Now, from: NodeId, manifest: Manifest) {
        // One that gets nowhere makes room for a later one.
        let is_stuck = |it: &Fetching| {
            !it.installing
                && manifest.meta.at > it.manifest.meta.at
                && now.mono >= it.moved_at + self.config.common.election_timeout
        };
        let is_free = self.fetching.as_ref().is_none_or(is_stuck);
        // Whoever offers it says first how far the window has moved.
        let is_of_use =
            manifest.meta.at > self.executed && manifest.meta.at.above(self.low()) <= self.config.window;
        if !is_free || !is_of_use || manifest.chunks.is_empty() {
            return;
        }
        let transfer = self.states.transfer();
        self.fetching = Some(Fetching {
            manifest,
            transfer,
            from,
            staged: 0,
            staging: false,
            installing: false,
            asked_at: now.mono,
            moved_at: now.mono,
        });
        self.ask_chunk(now);
    }

    fn ask_chunk(&mut self, now: Now) {
        let Some(it) = &mut self.fetching else { return };
        it.asked_at = now.mono;
        let (from, body) = (it.from, Body::FetchChunk { slot: it.manifest.meta.at, index: it.staged });
        self.send(from, body);
    }

    /// Asks somebody else if a chunk does not come.
    pub(crate) fn retry_chunk(&mut self, now: Now) {
        let others = self.config.others();
        let timeout = self.config.common.heartbeat_interval * 2;
        let Some(it) = &mut self.fetching else { return };
        if !it.installing && !it.staging && now.mono >= it.asked_at + timeout {
            let after = others.iter().find(|node| **node > it.from).or(others.first());
            it.from = after.copied().unwrap_or(it.from);
            self.ask_chunk(now);
        }
    }

    pub(crate) fn on_chunk(&mut self, (slot, index): (Slot, u64), chunk: Bytes, out: &mut Out<Pbft>) {
        let Some(it) = &mut self.fetching else { return };
        let expected = usize::try_from(index).ok().and_then(|index| it.manifest.chunks.get(index));
        let is_next = it.manifest.meta.at == slot && it.staged == index && !it.staging && !it.installing;
        if is_next && expected == Some(&Digest::of(&chunk)) {
            it.staging = true;
            let (from, transfer) = (it.from, it.transfer);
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
        let Some(it) = self.fetching.as_mut().filter(|it| it.transfer == transfer && it.staged == index)
        else {
            return;
        };
        it.staged += 1;
        it.moved_at = now.mono;
        it.staging = false;
        if it.staged < it.manifest.chunks.len() as u64 {
            return self.ask_chunk(now);
        }
        if it.manifest.meta.at <= self.executed {
            // The log was faster.
            self.fetching = None;
            return;
        }
        it.installing = true;
        let meta = it.manifest.meta.clone();
        // Nothing handed out earlier may come after this.
        self.emit(Event::InstallCheckpoint { transfer, meta }, self.writes.gate(), out);
    }

    /// Whether the state machine is being replaced.
    pub(crate) fn is_installing(&self) -> bool {
        self.fetching.as_ref().is_some_and(|it| it.installing)
    }

    pub(crate) fn on_checkpoint_installed(&mut self, transfer: TransferId, installed: bool) {
        let Some(it) = self.fetching.take_if(|it| it.transfer == transfer && it.installing) else { return };
        if !installed {
            return;
        }
        let at = it.manifest.meta.at;
        self.epoch = it.manifest.meta.epoch;
        (self.executed, self.applied, self.durable) = (at, at, at);
        self.states.jumped();
        self.pool.jumped_to(at, self.config.common.id);
        // The requests that these waited for may have been jumped over.
        self.reads_new.extend(std::mem::take(&mut self.reads).into_values().flatten());
        self.next = self.next.max(at.next());
        // Above the stable checkpoint it still matters what this replica has signed.
        let upto = at.min(self.low());
        if upto >= self.cells.first {
            self.cells.compact_to(upto);
            self.writes.compact_to(upto);
        }
        self.say_executed();
    }
}
