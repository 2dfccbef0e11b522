//! Sends a checkpoint, which is a snapshot of the state machine, to a peer whose next entries the leader has compacted.
//!
//! The driver (the I/O layer) opens a snapshot of the state machine and reads it in chunks. The peer *stages* each chunk, that is, stores
//! it on disk, and installs the checkpoint once it has them all. The *window* limits the unacknowledged chunks. A *slot* is a log index,
//! and an *epoch* is a term, ballot or view. `buggify!` marks rare but legal behaviour that only a simulator switches on.
//!
//! ```text
//!   ReadChunk{i} ──driver──▶ ChunkRead{i} ──Chunk{i}──▶ peer ──ChunkAck{next}──▶ ReadChunk{i + window} ...
//!        ▲                                                          … Appended{at}: continue with entries
//!        └── no reply for a while: resend from the first missing chunk; after several attempts, give up
//! ```
//!
//! Large chunks may just be slow, so they are sent again only once they have left the link. To learn that, the leader sends an *echo*
//! behind them: an empty chunk of a transfer that does not exist, which the peer answers with that transfer's id.
//!
//! The entries appended during the transfer are the peer's *backlog*. Compaction keeps them until the peer has them. Otherwise the
//! peer would need another checkpoint at once, and a large state would be sent for ever.
//!
//! The driver's snapshot is closed as soon as the peer has staged all of it, because an open snapshot pins disk space and the
//! installation may take minutes. The leader resends the last chunk while it waits, or an empty one in place of a large one. The reply
//! shows whether the peer is still installing, or has restarted and lost the staged chunks.

use bytes::Bytes;
use consensus::{CheckpointMeta, Dest, Event, Lane, Out, REPEAT_BYTES_MAX, TransferId, WriteSeq};
use types::{NodeId, Now, Slot, buggify, planted};

use super::Replica;
use super::progress::{Flow, Progress};
use crate::{Common, Core, NUMBER_MAX};

/// One transfer to one peer.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Transfer {
    pub id: TransferId,
    /// The checkpoint's position, known once the first chunk has been read.
    meta: Option<Box<CheckpointMeta>>,
    /// The next chunk to read.
    next: u64,
    /// Whether a chunk is being read. They are read one at a time, because their number is unknown until the last.
    reading: bool,
    /// Chunks below this one are staged at the peer.
    acked: u64,
    /// The last chunk, once it has been read.
    last: Option<Chunk>,
    /// Whether the driver has been told to drop the snapshot.
    is_closed: bool,
    /// Heartbeat intervals since the last progress.
    idle: u64,
    /// Retries since the peer last replied.
    retries: u64,
    /// How many large chunks were sent.
    large_sent: u64,
    /// How many of them have arrived or are lost, as an echo has shown.
    large_passed: u64,
}

/// One piece of a checkpoint.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Chunk {
    /// The checkpoint that it belongs to.
    pub meta: CheckpointMeta,
    pub index: u64,
    pub bytes: Bytes,
    pub is_last: bool,
}

/// Heartbeat intervals without an answer before chunks are sent again.
const RETRY_AFTER_HEARTBEATS: u64 = 5;
/// Retries without an answer before the transfer is given up.
const RETRIES_MAX: u64 = 3;
/// Heartbeat intervals for which a peer that answers heartbeats may take to receive one chunk. The transfer holds back compaction meanwhile.
const TRANSIT_HEARTBEATS_MAX: u64 = 300;
/// Compaction stops waiting for a peer whose backlog has grown by this factor, because it is not catching up.
const BACKLOG_GROWTH_MAX: u64 = 2;

impl Chunk {
    /// A chunk that is never the next in order, so that the peer only answers it.
    fn empty(meta: CheckpointMeta) -> Chunk {
        Chunk { meta, index: NUMBER_MAX - 1, bytes: Bytes::new(), is_last: false }
    }

    fn is_large(&self) -> bool {
        self.bytes.len() as u64 > REPEAT_BYTES_MAX
    }
}

impl Transfer {
    fn new(id: TransferId) -> Transfer {
        Transfer {
            id,
            meta: None,
            next: 0,
            reading: false,
            acked: 0,
            last: None,
            is_closed: false,
            idle: 0,
            retries: 0,
            large_sent: 0,
            large_passed: 0,
        }
    }

    /// Whether large chunks may still be on their way.
    fn is_in_transit(&self) -> bool {
        self.large_passed < self.large_sent && !self.is_staged()
    }

    /// The id of an echo that follows all large chunks so far.
    fn echo_id(&self) -> TransferId {
        TransferId(!self.id.0.wrapping_add(self.large_sent))
    }

    /// Whether the peer has every chunk, and none is being read.
    fn is_staged(&self) -> bool {
        !self.reading && self.last.as_ref().is_some_and(|last| self.acked > last.index)
    }

    /// Claims the next chunk to read, if the window allows one.
    fn next_chunk(&mut self, window: u64) -> Option<u64> {
        let is_read = self.last.as_ref().is_some_and(|last| self.next > last.index);
        if self.reading || is_read || self.next >= self.acked + window {
            return None;
        }
        self.reading = true;
        self.next += 1;
        Some(self.next - 1)
    }

    /// Rewinds to the first unacknowledged chunk, or to the last chunk if all are acknowledged.
    fn go_back(&mut self) {
        self.idle = 0;
        self.retries += 1;
        self.next = self.last.as_ref().map_or(self.acked, |last| self.acked.min(last.index));
    }
}

impl Replica {
    /// Starts a transfer to each of `peers`. A peer that has been silent for an election timeout must first answer a heartbeat.
    pub(crate) fn begin_transfers(&mut self, now: Now, peers: &[NodeId], out: &mut Out<impl Core>) {
        let (epoch, timeout) = (self.epoch, self.config.election_timeout);
        for peer in peers {
            let Some(leading) = self.leading.as_deref_mut() else { return };
            let number = leading.transfers_begun + 1;
            let Some(progress) = leading.progress.get_mut(peer) else { continue };
            if now.mono.since(progress.contact) >= timeout {
                // Pretend that a probe is in flight. Nothing is then sent to the peer until it replies to a heartbeat.
                progress.flow = Flow::Probe { sent: true };
                continue;
            }
            // The id includes the epoch, which has only one leader, so ids are not reused after a restart.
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

    /// Asks the driver for the next chunk, if the window allows. If the peer has staged every chunk, closes the snapshot instead; a
    /// retry then resends the last chunk from memory.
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
            transfer.reading = false; // the driver is not asked, and a transfer that is reading is never retried
            self.close_transfer(peer, out);
            match again {
                Some(chunk) if chunk.is_large() => self.send_chunk(peer, id, Chunk::empty(chunk.meta), out),
                Some(chunk) => self.on_chunk_read(id, chunk, out),
                None => {}
            }
        } else if let Some(index) = transfer.next_chunk(window) {
            self.emit(Event::ReadChunk { transfer: id, index }, WriteSeq::NONE, out);
        }
    }

    /// Sends a chunk that the driver has read, and asks for the next.
    pub(crate) fn on_chunk_read(&mut self, id: TransferId, chunk: Chunk, out: &mut Out<impl Core>) {
        let Some(peer) = self.peer_of(id) else { return };
        let Some(transfer) = self.transfer(peer, id) else { return };
        transfer.meta = Some(Box::new(chunk.meta.clone()));
        transfer.large_sent += u64::from(chunk.is_large());
        transfer.idle = 0;
        transfer.reading = false;
        if chunk.is_last {
            transfer.last = Some(chunk.clone());
        }
        self.send_chunk(peer, id, chunk, out);
        self.read_chunk(peer, out);
    }

    fn send_chunk(&self, peer: NodeId, id: TransferId, chunk: Chunk, out: &mut Out<impl Core>) {
        let Chunk { meta, index, bytes: chunk, is_last: last } = chunk;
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
    }

    /// Handles a peer's report that the chunks below `next` are staged, or that its installation has `failed`.
    pub(crate) fn on_chunk_ack(
        &mut self,
        now: Now,
        from: NodeId,
        id: TransferId,
        next: u64,
        failed: bool,
        out: &mut Out<impl Core>,
    ) {
        let Some(progress) = self.progress(from) else { return };
        progress.contact = now.mono;
        if let Flow::Checkpoint(transfer) = &mut progress.flow
            && id == transfer.echo_id()
            && transfer.is_in_transit()
        {
            // The peer may still be staging what has just arrived, so the wait begins again.
            transfer.large_passed = transfer.large_sent;
            transfer.idle = 0;
        }
        let gives_up = buggify!(self.config.buggify, "replica.transfer.given_up");
        let goes_back = buggify!(self.config.buggify, "replica.transfer.goes_back");
        let Some(transfer) = self.transfer(from, id) else { return };
        if failed || gives_up {
            return self.give_up_transfer(from, out);
        }
        // An acknowledgement below `acked` is stale, or comes from a peer that restarted and lost its chunks. Both are ignored. After a
        // restart, the transfer therefore times out and starts again.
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

    /// Gives up a transfer whose snapshot the driver can no longer read.
    pub(crate) fn on_chunk_lost(&mut self, id: TransferId, out: &mut Out<impl Core>) {
        if let Some(peer) = self.peer_of(id) {
            self.give_up_transfer(peer, out);
        }
    }

    /// Once per heartbeat interval: retries stalled transfers, and gives up those that have had too many retries.
    pub(crate) fn retry_transfers(&mut self, now: Now, out: &mut Out<impl Core>) {
        let silence_max = 2 * self.config.election_timeout;
        let Some(leading) = self.leading.as_deref_mut() else { return };
        let (mut echoes, mut again, mut over) = (Vec::new(), Vec::new(), Vec::new());
        for (peer, progress) in &mut leading.progress {
            let Flow::Checkpoint(transfer) = &mut progress.flow else { continue };
            if transfer.reading {
                continue; // the delay is in this replica's own driver, so a retry would not help
            }
            transfer.idle += 1;
            if transfer.idle < RETRY_AFTER_HEARTBEATS {
                continue;
            }
            let is_in_transit = transfer.is_in_transit();
            planted!(RepeatsSlowChunks in self.config => let is_in_transit = false);
            if is_in_transit {
                if transfer.idle >= TRANSIT_HEARTBEATS_MAX || now.mono.since(progress.contact) >= silence_max
                {
                    over.push(*peer);
                } else {
                    echoes.extend(transfer.meta.clone().map(|meta| (*peer, transfer.echo_id(), *meta)));
                }
            } else if transfer.retries >= RETRIES_MAX {
                over.push(*peer);
            } else {
                transfer.go_back();
                again.push(*peer);
            }
        }
        for (peer, id, meta) in echoes {
            self.send_chunk(peer, id, Chunk::empty(meta), out);
        }
        for peer in again {
            self.read_chunk(peer, out);
        }
        for peer in over {
            self.give_up_transfer(peer, out);
        }
    }

    /// Ends a transfer and starts to send the peer's backlog. Called when the peer has acknowledged all compacted slots, which means that
    /// it has installed the checkpoint or no longer needs it.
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

    /// Ends a transfer that failed, and goes back to probing the peer's log. That starts a new transfer if one is still needed.
    fn give_up_transfer(&mut self, peer: NodeId, out: &mut Out<impl Core>) {
        self.close_transfer(peer, out);
        if let Some(progress) = self.progress(peer) {
            let next = progress.next;
            progress.probe(next);
        }
    }

    /// Tells the driver to drop the snapshot for `peer`, unless it already has.
    pub(crate) fn close_transfer(&mut self, peer: NodeId, out: &mut Out<impl Core>) {
        if let Some(Progress { flow: Flow::Checkpoint(transfer), .. }) = self.progress(peer)
            && !std::mem::replace(&mut transfer.is_closed, true)
        {
            let transfer = transfer.id;
            self.emit(Event::CloseTransfer { transfer }, WriteSeq::NONE, out);
        }
    }

    /// Closes all snapshots when this replica steps down.
    pub(crate) fn abandon_transfers(&mut self, out: &mut Out<impl Core>) {
        let Some(leading) = self.leading.as_deref_mut() else { return };
        let peers: Vec<NodeId> = leading.progress.keys().copied().collect();
        for peer in peers {
            self.close_transfer(peer, out);
        }
    }

    /// Stops holding back compaction for peers that have caught up to `unretained`, or that are not catching up. `unretained` is the
    /// highest slot that the retention limits allow compaction to delete.
    pub(crate) fn forget_backlogs(&mut self, unretained: Slot) {
        let Some(leading) = self.leading.as_deref_mut() else { return };
        for progress in leading.progress.values_mut() {
            // Waiting helps only a peer whose next entry is still in the log, and would be deleted otherwise.
            let is_of_use = (self.log.base()..unretained).contains(&progress.matched);
            progress
                .backlog_bytes_max
                .take_if(|max| !is_of_use || self.log.bytes_above(progress.matched) > *max);
        }
    }

    /// The highest slot that may be compacted without dropping entries that a checkpoint's receiver will need next.
    pub(crate) fn compaction_limit(&self) -> Slot {
        let Some(leading) = &self.leading else { return Slot(u64::MAX) };
        let wanted = leading.progress.values().filter_map(|progress| match &progress.flow {
            // Until the first chunk has been read, the checkpoint's slot is unknown, so keep the whole log.
            Flow::Checkpoint(transfer) => {
                Some(transfer.meta.as_ref().map_or(self.log.base(), |meta| meta.at))
            }
            _ => progress.backlog_bytes_max.map(|_| progress.matched),
        });
        wanted.min().unwrap_or(Slot(u64::MAX))
    }
}

/// The number of low bits of a transfer id that count the transfers within an epoch.
const EPOCH_SHIFT: u32 = 20;
