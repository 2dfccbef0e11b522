//! The leader's side of a checkpoint on its way to a peer whose next entries are compacted away.
//!
//! ```text
//!   ReadChunk{i} ──driver──▶ ChunkRead{i} ──Chunk{i}──▶ peer ──ChunkAck{next}──▶ ReadChunk{i + window} ...
//!        ▲                                                          … Appended{at}: go on with entries
//!        └── no answer for a while: again from the first one missing; still none: give up
//! ```
//!
//! What is written meanwhile is the peer's *backlog*. It stays in the log until the peer has it: if it went with the leader's next
//! checkpoint, a large state would be sent again and again.
//!
//! The snapshot is closed as soon as all of it is staged: while the peer installs, which may take minutes, it would keep on the
//! disk whatever is overwritten here. The last chunk stays in memory, to ask with whether the peer still has everything.

use bytes::Bytes;
use consensus::{CheckpointMeta, Dest, Event, Lane, Out, TransferId, WriteSeq};
use types::{NodeId, Now, Slot, buggify};

use super::Replica;
use super::progress::{Flow, Progress};
use crate::{Common, Core};

/// One transfer to one peer.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Transfer {
    pub id: TransferId,
    /// Where the snapshot stands; known with its first chunk.
    at: Option<Slot>,
    /// The next chunk to read.
    next: u64,
    /// A chunk is being read; one at a time, because only the last one says that it is the last.
    reading: bool,
    /// Chunks below this one are staged at the peer.
    acked: u64,
    /// The last chunk, once it has been read.
    last: Option<LastChunk>,
    /// The driver has been told to drop the snapshot.
    is_closed: bool,
    /// Heartbeats since anything moved.
    idle: u64,
    /// Times it went back since the peer last answered.
    retries: u64,
}

#[derive(Clone, Debug, Hash)]
struct LastChunk {
    meta: CheckpointMeta,
    index: u64,
    chunk: Bytes,
}

/// Heartbeat intervals without an answer before chunks are sent again.
const RETRY_AFTER_HEARTBEATS: u64 = 5;
/// Retries without an answer before the transfer is given up.
const RETRIES_MAX: u64 = 3;
/// A peer whose backlog has grown to so many times what it was is not catching up, and the log no longer waits for it.
const BACKLOG_GROWTH_MAX: u64 = 2;

impl Transfer {
    fn new(id: TransferId) -> Transfer {
        let (reading, is_closed) = (false, false);
        Transfer { id, at: None, next: 0, reading, acked: 0, last: None, is_closed, idle: 0, retries: 0 }
    }

    /// Whether the peer has every chunk, and none is being read.
    fn is_staged(&self) -> bool {
        !self.reading && self.last.as_ref().is_some_and(|last| self.acked > last.index)
    }

    /// The next chunk that the window allows to read.
    fn next_chunk(&mut self, window: u64) -> Option<u64> {
        let is_read = self.last.as_ref().is_some_and(|last| self.next > last.index);
        if self.reading || is_read || self.next >= self.acked + window {
            return None;
        }
        self.reading = true;
        self.next += 1;
        Some(self.next - 1)
    }

    /// Begins again at the first chunk that is not staged, or asks about the last one if all are.
    fn go_back(&mut self) {
        self.idle = 0;
        self.retries += 1;
        self.next = self.last.as_ref().map_or(self.acked, |last| self.acked.min(last.index));
    }
}

impl Replica {
    /// Begins a transfer to each of `peers`, or waits for a sign of life from those that have long been silent.
    pub(crate) fn begin_transfers(&mut self, now: Now, peers: &[NodeId], out: &mut Out<impl Core>) {
        let (epoch, timeout) = (self.epoch, self.config.election_timeout);
        for peer in peers {
            let Some(leading) = self.leading.as_deref_mut() else { return };
            let number = leading.transfers_begun + 1;
            let Some(progress) = leading.progress.get_mut(peer) else { continue };
            if now.mono.since(progress.contact) >= timeout {
                progress.flow = Flow::Probe { sent: true };
                continue;
            }
            // A epoch has one leader, so that no number is used twice, whatever restarts.
            progress.checkpoint(Transfer::new(TransferId((epoch.number << EPOCH_SHIFT) + number)));
            leading.transfers_begun = number;
            self.read_chunk(*peer, out);
        }
    }

    fn transfer(&mut self, peer: NodeId, id: TransferId) -> Option<&mut Transfer> {
        match &mut self.progress(peer)?.flow {
            Flow::Checkpoint(transfer) if transfer.id == id => Some(transfer),
            _ => None,
        }
    }

    fn peer_of(&self, id: TransferId) -> Option<NodeId> {
        let Some(leading) = &self.leading else { return None };
        let is_it = |progress: &Progress| matches!(&progress.flow, Flow::Checkpoint(it) if it.id == id);
        leading.progress.iter().find(|(_, progress)| is_it(progress)).map(|(peer, _)| *peer)
    }

    fn read_chunk(&mut self, peer: NodeId, out: &mut Out<impl Core>) {
        let window = if buggify!(self.config.buggify, "replica.transfer.one_chunk") {
            1
        } else {
            self.config.chunks_inflight_max
        };
        let Some(Progress { flow: Flow::Checkpoint(transfer), .. }) = self.progress(peer) else { return };
        let id = transfer.id;
        if transfer.is_staged() {
            let again = transfer.next_chunk(window).and_then(|_| transfer.last.clone());
            self.close_transfer(peer, out);
            if let Some(LastChunk { meta, index, chunk }) = again {
                self.on_chunk_read(id, meta, (index, chunk, true), out);
            }
        } else if let Some(index) = transfer.next_chunk(window) {
            self.emit(Event::ReadChunk { transfer: id, index }, WriteSeq::NONE, out);
        }
    }

    pub(crate) fn on_chunk_read(
        &mut self,
        id: TransferId,
        meta: CheckpointMeta,
        (index, chunk, last): (u64, Bytes, bool),
        out: &mut Out<impl Core>,
    ) {
        let Some(peer) = self.peer_of(id) else { return };
        let Some(transfer) = self.transfer(peer, id) else { return };
        transfer.at = Some(meta.at);
        transfer.idle = 0;
        transfer.reading = false;
        if last {
            transfer.last = Some(LastChunk { meta: meta.clone(), index, chunk: chunk.clone() });
        }
        let (epoch, wall) = (self.epoch, self.wall);
        let (incarnation, start) = (self.stamp.incarnation, self.start());
        let message =
            Common::Chunk { epoch, incarnation, start, transfer: id, meta, wall, index, chunk, last };
        if buggify!(self.config.buggify, "replica.transfer.chunk_twice") {
            self.send_now(Dest::Node(peer), message.clone(), Lane::Bulk, out);
        }
        if !buggify!(self.config.buggify, "replica.transfer.chunk_not_sent") {
            self.send_now(Dest::Node(peer), message, Lane::Bulk, out);
        }
        self.read_chunk(peer, out);
    }

    pub(crate) fn on_chunk_ack(
        &mut self,
        now: Now,
        from: NodeId,
        id: TransferId,
        (next, failed): (u64, bool),
        out: &mut Out<impl Core>,
    ) {
        let Some(progress) = self.progress(from) else { return };
        progress.contact = now.mono;
        let gives_up = buggify!(self.config.buggify, "replica.transfer.given_up");
        let goes_back = buggify!(self.config.buggify, "replica.transfer.goes_back");
        let Some(transfer) = self.transfer(from, id) else { return };
        if failed || gives_up {
            return self.give_up_transfer(from, out);
        }
        // A peer that has fewer chunks than before has restarted; it stops answering for this transfer.
        if next >= transfer.acked && next <= transfer.next {
            transfer.acked = next;
            transfer.idle = 0;
            transfer.retries = 0;
        }
        if goes_back {
            transfer.go_back();
        }
        self.read_chunk(from, out);
    }

    pub(crate) fn on_chunk_lost(&mut self, id: TransferId, out: &mut Out<impl Core>) {
        if let Some(peer) = self.peer_of(id) {
            self.give_up_transfer(peer, out);
        }
    }

    /// Once a heartbeat: goes back where nothing moves, gives up where nobody answers.
    pub(crate) fn retry_transfers(&mut self, out: &mut Out<impl Core>) {
        let Some(leading) = self.leading.as_deref_mut() else { return };
        let (mut again, mut over) = (Vec::new(), Vec::new());
        for (peer, progress) in &mut leading.progress {
            let Flow::Checkpoint(transfer) = &mut progress.flow else { continue };
            if transfer.reading {
                continue; // it waits for this replica's own driver, and so would a new one
            }
            transfer.idle += 1;
            if transfer.idle < RETRY_AFTER_HEARTBEATS {
                continue;
            }
            if transfer.retries >= RETRIES_MAX {
                over.push(*peer);
            } else {
                transfer.go_back();
                again.push(*peer);
            }
        }
        for peer in again {
            self.read_chunk(peer, out);
        }
        for peer in over {
            self.give_up_transfer(peer, out);
        }
    }

    /// The peer stands at the checkpoint, or got there in another way.
    pub(crate) fn finish_transfer(&mut self, peer: NodeId, out: &mut Out<impl Core>) {
        self.close_transfer(peer, out);
        if let Some(progress) =
            self.leading.as_deref_mut().and_then(|leading| leading.progress.get_mut(&peer))
        {
            progress.replicate();
            let backlog_bytes = self.log.bytes_above(progress.matched);
            progress.backlog_bytes_max = Some(backlog_bytes.saturating_mul(BACKLOG_GROWTH_MAX));
        }
    }

    fn give_up_transfer(&mut self, peer: NodeId, out: &mut Out<impl Core>) {
        self.close_transfer(peer, out);
        if let Some(progress) = self.progress(peer) {
            let next = progress.next;
            progress.probe(next);
        }
    }

    /// Has the driver drop the snapshot, once.
    pub(crate) fn close_transfer(&mut self, peer: NodeId, out: &mut Out<impl Core>) {
        if let Some(Progress { flow: Flow::Checkpoint(transfer), .. }) = self.progress(peer)
            && !std::mem::replace(&mut transfer.is_closed, true)
        {
            let transfer = transfer.id;
            self.emit(Event::CloseTransfer { transfer }, WriteSeq::NONE, out);
        }
    }

    /// This replica no longer leads.
    pub(crate) fn abandon_transfers(&mut self, out: &mut Out<impl Core>) {
        let Some(leading) = self.leading.as_deref_mut() else { return };
        let peers: Vec<NodeId> = leading.progress.keys().copied().collect();
        for peer in peers {
            self.close_transfer(peer, out);
        }
    }

    /// Keeps nothing more for peers that have caught up to `unretained`, where the log would be cut without them, or will not.
    pub(crate) fn forget_backlogs(&mut self, unretained: Slot) {
        let Some(leading) = self.leading.as_deref_mut() else { return };
        for progress in leading.progress.values_mut() {
            let is_of_use = (self.log.base()..unretained).contains(&progress.matched);
            progress
                .backlog_bytes_max
                .take_if(|max| !is_of_use || self.log.bytes_above(progress.matched) > *max);
        }
    }

    /// The log above this slot is still wanted by a peer that is being sent a checkpoint, or its backlog.
    pub(crate) fn lowest_wanted(&self) -> Slot {
        let Some(leading) = &self.leading else { return Slot(u64::MAX) };
        let wanted = leading.progress.values().filter_map(|progress| match &progress.flow {
            Flow::Checkpoint(transfer) => Some(transfer.at.unwrap_or(self.log.base())),
            _ => progress.backlog_bytes_max.map(|_| progress.matched),
        });
        wanted.min().unwrap_or(Slot(u64::MAX))
    }
}

/// Bits of a transfer's number that count within an epoch.
const EPOCH_SHIFT: u32 = 20;
