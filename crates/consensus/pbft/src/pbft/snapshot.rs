//! This replica's states at the agreed slots: digested for everybody to compare, and kept for who lags.
//!
//! ```text
//!   Committed up to `state_every` ─▶ Applied ─▶ ReadChunk 0: a view ─▶ execution goes on ─▶ all chunks ─▶ Manifest ─▶ digest
//! ```
//!
//! The state machine stands still from the slot until the view is open, so that all replicas look at the same state. A
//! driver must cut it into the same chunks everywhere. Views do not survive a restart. So whoever is asked for a state, and
//! has none to give, digests the one that it has, if nothing moves: then the others stand there too.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus::{CheckpointMeta, Event, Out, TransferId, WriteSeq};
use types::{NodeId, Slot};

use super::Pbft;
use crate::message::Body;
use crate::{Digest, Manifest, Signature, Signed, Statement};

/// What replicas say about states, and this replica's own.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Snapshots {
    /// Of each replica its latest few digests.
    digests: BTreeMap<NodeId, BTreeMap<Slot, (Digest, Signature)>>,
    /// Views of the state machine that the driver keeps open, by slot.
    open: BTreeMap<Slot, Snapshot>,
    /// The slot after which the state machine stands still until its view is open.
    opening: Option<Slot>,
    last_transfer: u64,
}

#[derive(Clone, Debug, Hash)]
struct Snapshot {
    transfer: TransferId,
    /// Grows chunk by chunk.
    manifest: Option<Manifest>,
    /// Of the manifest, once that is complete.
    digest: Option<Digest>,
    /// Who wants which chunk: one at a time each.
    requested: BTreeMap<NodeId, u64>,
}

/// Digests that are remembered of each replica, and views that are open at most.
const SNAPSHOTS_MAX: usize = 4;

impl Snapshots {
    pub fn new(last_transfer: u64) -> Snapshots {
        Snapshots { digests: BTreeMap::new(), open: BTreeMap::new(), opening: None, last_transfer }
    }

    /// A number that this replica never used for a transfer.
    pub fn transfer(&mut self) -> TransferId {
        self.last_transfer += 1;
        TransferId(self.last_transfer)
    }

    /// Whether the state machine must stand still now.
    pub fn is_opening(&self) -> bool {
        self.opening.is_some()
    }

    /// Stops execution after this slot.
    pub fn open_at(&mut self, slot: Slot) {
        self.opening = Some(slot);
    }

    /// The state machine was replaced.
    pub fn cancel_opening(&mut self) {
        self.opening = None;
    }

    /// The latest state that this replica has a view of, and so many have found the same.
    fn certified(&self, threshold: usize) -> Option<(Slot, &Snapshot)> {
        let is_certified =
            |slot, snapshot: &Snapshot| Some(self.voters(slot, snapshot.digest?).count() >= threshold);
        let found =
            self.open.iter().rev().find(|(slot, snapshot)| is_certified(**slot, snapshot) == Some(true));
        found.map(|(slot, snapshot)| (*slot, snapshot))
    }

    /// Who says that the state at `slot` has this digest.
    fn voters(&self, slot: Slot, digest: Digest) -> impl Iterator<Item = Signed> + '_ {
        let voter = move |(by, digests): (&NodeId, &BTreeMap<Slot, (Digest, Signature)>)| {
            let (found, signature) = *digests.get(&slot)?;
            (found == digest).then_some(Signed { by: *by, signature })
        };
        self.digests.iter().filter_map(voter)
    }

    /// The latest digest that this replica has told.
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
    /// Somebody needs a state, and this replica has none to give.
    pub(crate) fn snapshot_on_demand(&mut self) {
        let is_idle = self.peers.executed_at_last_status == Some(self.executed) && !self.is_installing();
        if is_idle && self.executed > Slot::ZERO && !self.snapshots.open.contains_key(&self.executed) {
            self.snapshots.open_at(self.executed);
        }
    }

    /// Opens a view if the state machine stands where one is due.
    pub(crate) fn open_due_snapshot(&mut self, out: &mut Out<Pbft>) {
        let Some(slot) = self.snapshots.opening.filter(|slot| *slot == self.applied) else { return };
        if !self.snapshots.open.contains_key(&slot) {
            if self.snapshots.open.len() >= SNAPSHOTS_MAX {
                self.close_oldest(out);
            }
            let transfer = self.snapshots.transfer();
            let snapshot = Snapshot { transfer, manifest: None, digest: None, requested: BTreeMap::new() };
            self.snapshots.open.insert(slot, snapshot);
            self.emit(Event::ReadChunk { transfer, index: 0 }, WriteSeq::NONE, out);
        }
    }

    pub(crate) fn on_chunk_read(
        &mut self,
        transfer: TransferId,
        meta: CheckpointMeta,
        (index, chunk, last): (u64, Bytes, bool),
        out: &mut Out<Pbft>,
    ) {
        let Some((slot, snapshot)) = self.snapshots.by_transfer(transfer) else { return };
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
        // The view is open: the state machine may go on.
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

    /// The driver has lost a view: the others have theirs, and the state machine goes on.
    pub(crate) fn on_chunk_lost(&mut self, transfer: TransferId, out: &mut Out<Pbft>) {
        let Some((slot, _)) = self.snapshots.by_transfer(transfer) else { return };
        self.snapshots.open.remove(&slot);
        self.snapshots.opening.take_if(|opening| *opening == slot);
        self.emit(Event::CloseTransfer { transfer }, WriteSeq::NONE, out);
    }

    fn report_snapshot(&mut self, slot: Slot, digest: Digest) {
        if self.may_sign() {
            let signature = self.broadcast_vote(Statement::State { slot, digest });
            self.on_state_vote(self.config.common.id, slot, digest, signature);
        }
    }

    pub(crate) fn on_state_vote(&mut self, by: NodeId, slot: Slot, digest: Digest, signature: Signature) {
        let digests = self.snapshots.digests.entry(by).or_default();
        digests.entry(slot).or_insert((digest, signature));
        if digests.len() > SNAPSHOTS_MAX {
            digests.pop_first();
        }
    }

    /// The latest state that a peer can be given.
    pub(crate) fn certified_snapshot(&self) -> Option<(Manifest, Vec<Signed>)> {
        let (slot, snapshot) = self.snapshots.certified(self.config.weak_quorum())?;
        Some((snapshot.manifest.clone()?, self.snapshots.voters(slot, snapshot.digest?).collect()))
    }

    /// Where the oldest state stands that a peer may still be given: the certified one before the latest, so that whoever
    /// is fetching it can finish. Closes all before that.
    pub(crate) fn close_old_snapshots(&mut self, out: &mut Out<Pbft>) -> Option<Slot> {
        let (latest, _) = self.snapshots.certified(self.config.weak_quorum())?;
        while self.snapshots.open.range(..latest).count() > 1 {
            self.close_oldest(out);
        }
        self.snapshots.open.keys().next().copied()
    }

    fn close_oldest(&mut self, out: &mut Out<Pbft>) {
        if let Some((_, snapshot)) = self.snapshots.open.pop_first() {
            self.emit(Event::CloseTransfer { transfer: snapshot.transfer }, WriteSeq::NONE, out);
        }
    }

    pub(crate) fn on_fetch_chunk(&mut self, from: NodeId, (slot, index): (Slot, u64), out: &mut Out<Pbft>) {
        let Some(snapshot) = self.snapshots.open.get_mut(&slot).filter(|snapshot| snapshot.digest.is_some())
        else {
            return;
        };
        let chunks = snapshot.manifest.as_ref().map_or(0, |manifest| manifest.chunks.len() as u64);
        let transfer = snapshot.transfer;
        if index < chunks && snapshot.requested.insert(from, index) != Some(index) {
            self.emit(Event::ReadChunk { transfer, index }, WriteSeq::NONE, out);
        }
    }
}
