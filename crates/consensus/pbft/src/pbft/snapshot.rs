//! Takes snapshots of the state machine at agreed slots (sequence numbers), digests them, and serves their chunks to lagging peers.
//!
//! ```text
//!   execution pauses ─▶ Applied ─▶ ReadChunk 0 opens the snapshot ─▶ execution resumes ─▶ all chunks ─▶ Manifest ─▶ signed digest
//! ```
//!
//! A snapshot is a read-only view that the driver (the server or a simulator) keeps open under a `TransferId`. Its *manifest* lists the
//! digests of its chunks, and the manifest's digest stands for the whole snapshot. Execution pauses until the snapshot is open, so that
//! all replicas digest the state of the same slot. Drivers must also split equal states into equal chunks. A snapshot is *certified* once
//! a *weak quorum* has signed its digest. That is `f + 1` replicas, of which at least one is correct.
//!
//! Snapshots do not survive a restart. If a peer needs one and none is certified, each replica that is idle takes one at its current
//! slot. Idle replicas are at the same slot, so their digests match.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus::{CheckpointMeta, Event, Out, TransferId, WriteSeq};
use types::{BrokenInvariant, NodeId, Now, Slot, assert_invariant, ensure_invariant};

use super::Pbft;
use crate::message::Body;
use crate::{Digest, Manifest, Signature, Signed, Statement};

/// This replica's open snapshots, and the digests that replicas have signed for theirs.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Snapshots {
    /// Each replica's latest few signed digests, by slot.
    digests: BTreeMap<NodeId, BTreeMap<Slot, (Digest, Signature)>>,
    /// The snapshots that the driver keeps open, by slot.
    open: BTreeMap<Slot, Snapshot>,
    /// The slot at which execution is paused until its snapshot is open.
    opening: Option<Slot>,
    /// The latest transfer id that was handed out.
    last_transfer: u64,
}

#[derive(Clone, Debug, Hash)]
struct Snapshot {
    transfer: TransferId,
    /// The manifest, which grows as the chunks are read.
    manifest: Option<Manifest>,
    /// The manifest's digest, once all chunks are read.
    digest: Option<Digest>,
    /// The chunk that each peer is waiting for: at most one per peer.
    requested: BTreeMap<NodeId, u64>,
}

/// The limit on open snapshots, and on the digests kept for each replica. Each peer can hold one more.
const SNAPSHOTS_MAX: usize = 4;

impl Snapshots {
    pub fn new(last_transfer: u64) -> Snapshots {
        Snapshots { digests: BTreeMap::new(), open: BTreeMap::new(), opening: None, last_transfer }
    }

    /// Allocates a new transfer id.
    pub fn transfer(&mut self) -> TransferId {
        self.last_transfer += 1;
        TransferId(self.last_transfer)
    }

    /// Whether execution is paused for a snapshot.
    pub fn is_opening(&self) -> bool {
        self.opening.is_some()
    }

    /// Checks that execution has not passed the slot of a snapshot that is being opened.
    pub fn check(&self, executed: Slot) -> Result<(), BrokenInvariant> {
        if let Some(slot) = self.opening {
            ensure_invariant!(
                slot == executed,
                SnapshotAtFixedSlot,
                "opening a snapshot of {slot:?} after executing {executed:?}"
            );
        }
        Ok(())
    }

    /// Pauses execution after `slot` until a snapshot of it is open.
    pub fn open_at(&mut self, slot: Slot) {
        self.opening = Some(slot);
    }

    /// Gives up the snapshot that is being opened, because a state transfer has replaced the state.
    pub fn cancel_opening(&mut self) {
        self.opening = None;
    }

    /// Whether the snapshot of `slot` is open, and at least `threshold` replicas have signed its digest.
    fn is_certified(&self, slot: Slot, threshold: usize) -> bool {
        let digest = self.open.get(&slot).and_then(|snapshot| snapshot.digest);
        digest.is_some_and(|digest| self.voters(slot, digest).count() >= threshold)
    }

    fn latest_certified(&self, threshold: usize) -> Option<Slot> {
        self.open.keys().copied().rfind(|slot| self.is_certified(*slot, threshold))
    }

    /// The signatures for this digest at `slot`.
    fn voters(&self, slot: Slot, digest: Digest) -> impl Iterator<Item = Signed> + '_ {
        let voter = move |(by, digests): (&NodeId, &BTreeMap<Slot, (Digest, Signature)>)| {
            let (found, signature) = *digests.get(&slot)?;
            (found == digest).then_some(Signed { by: *by, signature })
        };
        self.digests.iter().filter_map(voter)
    }

    /// The latest digest that replica `id` has signed, as a vote to retransmit.
    pub fn latest_of(&self, id: NodeId) -> Option<(Statement, Signature)> {
        let (slot, (digest, signature)) = self.digests.get(&id)?.last_key_value()?;
        Some((Statement::State { slot: *slot, digest: *digest }, *signature))
    }

    fn by_transfer(&mut self, transfer: TransferId) -> Option<(Slot, &mut Snapshot)> {
        self.open
            .iter_mut()
            .find(|(_, snapshot)| snapshot.transfer == transfer)
            .map(|(slot, snapshot)| (*slot, snapshot))
    }
}

impl Pbft {
    /// Takes an unscheduled snapshot for a peer that needs one, if nothing was executed since this replica's last periodic status message.
    /// A busy group reaches its next scheduled snapshot anyway.
    pub(crate) fn snapshot_on_demand(&mut self) {
        let is_idle = self.peers.executed_at_last_status == Some(self.executed) && !self.is_installing();
        if is_idle && self.executed > Slot::ZERO && !self.snapshots.open.contains_key(&self.executed) {
            self.snapshots.open_at(self.executed);
        }
    }

    /// Asks the driver to open the due snapshot, once the state machine has applied its slot.
    pub(crate) fn open_due_snapshot(&mut self, out: &mut Out<Pbft>) {
        let Some(slot) = self.snapshots.opening.filter(|slot| *slot == self.applied) else { return };
        if !self.snapshots.open.contains_key(&slot) {
            self.release_oversized_holds();
            self.close_before(slot, SNAPSHOTS_MAX - 1, out);
            let count = self.snapshots.open.len();
            assert_invariant!(
                count < SNAPSHOTS_MAX + self.config.others().len(),
                BoundedSnapshots,
                "opening {slot:?} while {count} snapshots are open"
            );
            let transfer = self.snapshots.transfer();
            let snapshot = Snapshot { transfer, manifest: None, digest: None, requested: BTreeMap::new() };
            self.snapshots.open.insert(slot, snapshot);
            self.emit(Event::ReadChunk { transfer, index: 0 }, WriteSeq::NONE, out);
        }
    }

    /// Handles a chunk that the driver has read: adds it to an incomplete manifest, and sends it to the peers that asked for it. After
    /// the last chunk, it signs and broadcasts the manifest's digest.
    pub(crate) fn on_chunk_read(
        &mut self,
        transfer: TransferId,
        meta: CheckpointMeta,
        index: u64,
        chunk: Bytes,
        last: bool,
        out: &mut Out<Pbft>,
    ) {
        let Some((slot, snapshot)) = self.snapshots.by_transfer(transfer) else { return };
        // The driver's snapshot is of another slot, so its digest would match no peer's.
        if meta.at != slot {
            return self.on_chunk_lost(transfer, out);
        }
        let manifest = snapshot.manifest.get_or_insert(Manifest { meta, chunks: Vec::new() });
        let is_new = snapshot.digest.is_none() && index == manifest.chunks.len() as u64;
        if is_new {
            manifest.chunks.push(Digest::of(&chunk));
            snapshot.digest = last.then(|| manifest.digest());
        }
        let digest = snapshot.digest.filter(|_| is_new);
        let wants = |(peer, requested): (&NodeId, &u64)| (*requested == index).then_some(*peer);
        let requesters: Vec<NodeId> = snapshot.requested.iter().filter_map(wants).collect();
        snapshot.requested.retain(|_, requested| *requested != index);
        // The driver has opened the snapshot, so execution can resume.
        self.snapshots.opening.take_if(|opening| *opening == slot);
        match digest {
            Some(digest) => self.report_snapshot(slot, digest),
            None if is_new => {
                self.emit(Event::ReadChunk { transfer, index: index + 1 }, WriteSeq::NONE, out);
            }
            None => {}
        }
        for peer in requesters {
            self.send(peer, Body::Chunk { slot, index, chunk: chunk.clone() });
        }
    }

    /// Drops a snapshot that the driver can no longer read, and resumes execution. Peers can fetch it from other replicas.
    pub(crate) fn on_chunk_lost(&mut self, transfer: TransferId, out: &mut Out<Pbft>) {
        let Some((slot, _)) = self.snapshots.by_transfer(transfer) else { return };
        self.snapshots.open.remove(&slot);
        self.snapshots.opening.take_if(|opening| *opening == slot);
        self.emit(Event::CloseTransfer { transfer }, WriteSeq::NONE, out);
    }

    /// Signs and broadcasts a snapshot's digest, unless this replica has lost durable state and may not sign.
    fn report_snapshot(&mut self, slot: Slot, digest: Digest) {
        if self.may_sign() {
            let signature = self.broadcast_vote(Statement::State { slot, digest });
            self.on_state_vote(self.config.common.id, slot, digest, signature);
        }
    }

    /// Records a replica's signed digest. Only that replica's first digest for a slot counts, and only its latest few slots and the
    /// held ones are kept.
    pub(crate) fn on_state_vote(&mut self, by: NodeId, slot: Slot, digest: Digest, signature: Signature) {
        let digests = self.snapshots.digests.entry(by).or_default();
        digests.entry(slot).or_insert((digest, signature));
        if let Some(oldest) = digests.keys().copied().nth_back(SNAPSHOTS_MAX - 1) {
            digests.retain(|slot, _| *slot >= oldest || self.holds.contains(*slot));
        }
    }

    /// The manifest and signatures of the certified snapshot to offer to a peer: the one that it holds, or else the latest.
    pub(crate) fn snapshot_for(&self, peer: NodeId) -> Option<(Manifest, Vec<Signed>)> {
        let threshold = self.config.weak_quorum();
        // This replica's own state transfer discards the log after a held snapshot.
        let is_usable =
            |slot: &Slot| slot.next() >= self.log.first && self.snapshots.is_certified(*slot, threshold);
        let held = self.holds.slot_of(peer).filter(is_usable);
        let slot = held.or_else(|| self.snapshots.latest_certified(threshold))?;
        let snapshot = self.snapshots.open.get(&slot)?;
        Some((snapshot.manifest.clone()?, self.snapshots.voters(slot, snapshot.digest?).collect()))
    }

    /// Closes old snapshots, and returns the slot of the oldest that stays open. `None` if no snapshot is certified.
    ///
    /// One snapshot before the latest certified one stays open, because another replica may just have offered it.
    pub(crate) fn close_old_snapshots(&mut self, out: &mut Out<Pbft>) -> Option<Slot> {
        let latest = self.snapshots.latest_certified(self.config.weak_quorum())?;
        self.close_before(latest, 1, out);
        self.snapshots.open.keys().next().copied()
    }

    /// Closes the snapshots before `slot`, except for the last `kept` and those that peers hold.
    fn close_before(&mut self, slot: Slot, kept: usize, out: &mut Out<Pbft>) {
        while let Some((&old, _)) =
            self.snapshots.open.range(..slot).rev().skip(kept).find(|(at, _)| !self.holds.contains(**at))
            && let Some(snapshot) = self.snapshots.open.remove(&old)
        {
            self.emit(Event::CloseTransfer { transfer: snapshot.transfer }, WriteSeq::NONE, out);
        }
    }

    /// Asks the driver for the chunk that a peer wants, unless the peer is already waiting for that chunk.
    pub(crate) fn on_fetch_chunk(
        &mut self,
        now: Now,
        from: NodeId,
        slot: Slot,
        index: u64,
        out: &mut Out<Pbft>,
    ) {
        let Some(snapshot) = self.snapshots.open.get_mut(&slot).filter(|snapshot| snapshot.digest.is_some())
        else {
            // The peer gives up its transfer only for a later snapshot, so it would ignore the offer of an earlier one.
            return self.holds.release_before(from, slot);
        };
        self.holds.insert(now.mono, from, slot);
        let chunks = snapshot.manifest.as_ref().map_or(0, |manifest| manifest.chunks.len() as u64);
        let transfer = snapshot.transfer;
        if index < chunks && snapshot.requested.insert(from, index) != Some(index) {
            self.emit(Event::ReadChunk { transfer, index }, WriteSeq::NONE, out);
        }
    }
}
