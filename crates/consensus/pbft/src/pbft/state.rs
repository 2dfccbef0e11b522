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
pub(crate) struct States {
    /// Of each replica its latest few digests.
    said: BTreeMap<NodeId, BTreeMap<Slot, (Digest, Signature)>>,
    /// Views of the state machine that the driver keeps open, by slot.
    views: BTreeMap<Slot, View>,
    /// The slot after which the state machine stands still until its view is open.
    opening: Option<Slot>,
    last_transfer: u64,
}

#[derive(Clone, Debug, Hash)]
struct View {
    transfer: TransferId,
    /// Grows chunk by chunk.
    manifest: Option<Manifest>,
    /// Of the manifest, once that is complete.
    digest: Option<Digest>,
    /// Who wants which chunk: one at a time each.
    asked: BTreeMap<NodeId, u64>,
}

/// Digests that are remembered of each replica, and views that are open at most.
const KEPT: usize = 4;

impl States {
    pub fn new(last_transfer: u64) -> States {
        States { said: BTreeMap::new(), views: BTreeMap::new(), opening: None, last_transfer }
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
    pub fn jumped(&mut self) {
        self.opening = None;
    }

    /// The latest state that this replica has a view of, and so many have found the same.
    fn certified(&self, least: usize) -> Option<(Slot, &View)> {
        let is_certified = |slot, view: &View| Some(self.voters(slot, view.digest?).count() >= least);
        let found = self.views.iter().rev().find(|(slot, view)| is_certified(**slot, view) == Some(true));
        found.map(|(slot, view)| (*slot, view))
    }

    /// Who says that the state at `slot` has this digest.
    fn voters(&self, slot: Slot, digest: Digest) -> impl Iterator<Item = Signed> + '_ {
        let voter = move |(by, said): (&NodeId, &BTreeMap<Slot, (Digest, Signature)>)| {
            let (found, signature) = *said.get(&slot)?;
            (found == digest).then_some(Signed { by: *by, signature })
        };
        self.said.iter().filter_map(voter)
    }

    /// The latest digest that this replica has told.
    pub fn latest_of(&self, id: NodeId) -> Option<(Statement, Signature)> {
        let (slot, (digest, signature)) = self.said.get(&id)?.last_key_value()?;
        Some((Statement::State { slot: *slot, digest: *digest }, *signature))
    }

    fn view_of(&mut self, transfer: TransferId) -> Option<(Slot, &mut View)> {
        self.views.iter_mut().find(|(_, view)| view.transfer == transfer).map(|(slot, view)| (*slot, view))
    }
}

impl Pbft {
    /// Somebody needs a state, and this replica has none to give.
    pub(crate) fn make_state(&mut self) {
        let is_still = self.peers.executed_then == Some(self.executed) && !self.is_installing();
        if is_still && self.executed > Slot::ZERO && !self.states.views.contains_key(&self.executed) {
            self.states.open_at(self.executed);
        }
    }

    /// Opens a view if the state machine stands where one is due.
    pub(crate) fn open_state(&mut self, out: &mut Out<Pbft>) {
        let Some(slot) = self.states.opening.filter(|slot| *slot == self.applied) else { return };
        if !self.states.views.contains_key(&slot) {
            if self.states.views.len() >= KEPT {
                self.close_oldest(out);
            }
            let transfer = self.states.transfer();
            let view = View { transfer, manifest: None, digest: None, asked: BTreeMap::new() };
            self.states.views.insert(slot, view);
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
        let Some((slot, view)) = self.states.view_of(transfer) else { return };
        if meta.at != slot {
            return self.on_chunk_lost(transfer, out);
        }
        let manifest = view.manifest.get_or_insert(Manifest { meta, chunks: Vec::new() });
        let is_news = view.digest.is_none() && index == manifest.chunks.len() as u64;
        if is_news {
            manifest.chunks.push(Digest::of(&chunk));
            view.digest = last.then(|| manifest.digest());
        }
        let digest = view.digest.filter(|_| is_news);
        let wants = |(peer, asked): (&NodeId, &u64)| (*asked == index).then_some(*peer);
        let wanted: Vec<NodeId> = view.asked.iter().filter_map(wants).collect();
        view.asked.retain(|_, asked| *asked != index);
        // The view is open: the state machine may go on.
        self.states.opening.take_if(|opening| *opening == slot);
        match digest {
            Some(digest) => self.say_state(slot, digest),
            None if is_news => {
                self.emit(Event::ReadChunk { transfer, index: index + 1 }, WriteSeq::NONE, out);
            }
            None => {}
        }
        for peer in wanted {
            self.send(peer, Body::Chunk { slot, index, chunk: chunk.clone() });
        }
    }

    /// The driver has lost a view: the others have theirs, and the state machine goes on.
    pub(crate) fn on_chunk_lost(&mut self, transfer: TransferId, out: &mut Out<Pbft>) {
        let Some((slot, _)) = self.states.view_of(transfer) else { return };
        self.states.views.remove(&slot);
        self.states.opening.take_if(|opening| *opening == slot);
        self.emit(Event::CloseTransfer { transfer }, WriteSeq::NONE, out);
    }

    fn say_state(&mut self, slot: Slot, digest: Digest) {
        if self.may_sign() {
            let signature = self.cast(Statement::State { slot, digest });
            self.on_state_vote(self.config.common.id, slot, digest, signature);
        }
    }

    pub(crate) fn on_state_vote(&mut self, by: NodeId, slot: Slot, digest: Digest, signature: Signature) {
        let said = self.states.said.entry(by).or_default();
        said.entry(slot).or_insert((digest, signature));
        if said.len() > KEPT {
            said.pop_first();
        }
    }

    /// The latest state that a peer can be given.
    pub(crate) fn certified_state(&self) -> Option<(Manifest, Vec<Signed>)> {
        let (slot, view) = self.states.certified(self.config.weak_quorum())?;
        Some((view.manifest.clone()?, self.states.voters(slot, view.digest?).collect()))
    }

    /// Where the oldest state stands that a peer may still be given: the certified one before the latest, so that whoever
    /// is fetching it can finish. Closes all before that.
    pub(crate) fn oldest_state(&mut self, out: &mut Out<Pbft>) -> Option<Slot> {
        let (latest, _) = self.states.certified(self.config.weak_quorum())?;
        while self.states.views.range(..latest).count() > 1 {
            self.close_oldest(out);
        }
        self.states.views.keys().next().copied()
    }

    fn close_oldest(&mut self, out: &mut Out<Pbft>) {
        if let Some((_, view)) = self.states.views.pop_first() {
            self.emit(Event::CloseTransfer { transfer: view.transfer }, WriteSeq::NONE, out);
        }
    }

    pub(crate) fn on_fetch_chunk(&mut self, from: NodeId, (slot, index): (Slot, u64), out: &mut Out<Pbft>) {
        let Some(view) = self.states.views.get_mut(&slot).filter(|view| view.digest.is_some()) else {
            return;
        };
        let chunks = view.manifest.as_ref().map_or(0, |manifest| manifest.chunks.len() as u64);
        let transfer = view.transfer;
        if index < chunks && view.asked.insert(from, index) != Some(index) {
            self.emit(Event::ReadChunk { transfer, index }, WriteSeq::NONE, out);
        }
    }
}
