//! What a replica knows of each slot: its own record, and what the others have said.
//!
//! ```text
//!   accepted ──a quorum accepted the same──▶ prepared ──a quorum prepared the same──▶ decided
//! ```

use std::collections::BTreeMap;
use std::ops::Bound;

use types::{NodeId, Slot, WallTime};

use crate::record::Vote;
use crate::{Batch, Certificate, Digest, Named, Record, Signature, Signed};

/// The slots above the last one that is compacted.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Log {
    /// The first slot that is not compacted.
    pub first: Slot,
    instances: BTreeMap<Slot, Instance>,
}

/// One slot. Of each peer only the latest word counts, so that none can fill the memory (P9).
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Instance {
    /// What is, or will be, durable.
    pub record: Record,
    /// What the proposal counts that was accepted last.
    bytes: u64,
    prepares: BTreeMap<NodeId, (Vote, Signature)>,
    commits: BTreeMap<NodeId, (Vote, Signature)>,
}

impl Log {
    pub fn new(first: Slot) -> Log {
        Log { first, instances: BTreeMap::new() }
    }

    pub fn get(&self, slot: Slot) -> Option<&Instance> {
        self.instances.get(&slot)
    }

    /// The cell of a slot that is not compacted.
    pub fn at(&mut self, slot: Slot) -> Option<&mut Instance> {
        (slot >= self.first).then(|| self.instances.entry(slot).or_default())
    }

    pub fn last(&self) -> Slot {
        self.instances.keys().last().copied().unwrap_or(self.first.prev())
    }

    pub fn above(&self, slot: Slot) -> impl DoubleEndedIterator<Item = (Slot, &Instance)> {
        self.instances
            .range((Bound::Excluded(slot), Bound::Unbounded))
            .map(|(slot, instance)| (*slot, instance))
    }

    /// What the proposals of a view count that were accepted above a slot.
    pub fn bytes_above(&self, slot: Slot, view: u64) -> u64 {
        let is_of_view = |instance: &Instance| instance.record.accepted.is_some_and(|vote| vote.view == view);
        self.above(slot)
            .filter(|(_, instance)| is_of_view(instance))
            .map(|(_, instance)| instance.bytes)
            .sum()
    }

    /// The latest time on anything that was proposed.
    pub fn latest_wall(&self) -> WallTime {
        let batches = self.instances.values().flat_map(|instance| &instance.record.batches);
        batches.map(|named| named.batch.wall).max().unwrap_or_default()
    }

    pub fn compact_to(&mut self, slot: Slot) {
        self.first = slot.next();
        self.instances = self.instances.split_off(&self.first);
    }
}

impl Instance {
    /// What was durable of a slot.
    pub fn restored(record: Record) -> Instance {
        let mut instance = Instance { record, ..Instance::default() };
        let accepted = instance.record.accepted.and_then(|vote| instance.batch(vote.digest));
        instance.bytes = accepted.map_or(0, Batch::cost_bytes);
        instance
    }

    /// Takes the word of a replica; a later view replaces an earlier one, and nothing replaces its first word in a view.
    pub fn note_prepare(&mut self, by: NodeId, vote: Vote, signature: Signature) {
        if self.prepares.get(&by).is_none_or(|(it, _)| it.view < vote.view) {
            self.prepares.insert(by, (vote, signature));
        }
    }

    /// As [`note_prepare`](Cell::note_prepare).
    pub fn note_commit(&mut self, by: NodeId, vote: Vote, signature: Signature) {
        if self.commits.get(&by).is_none_or(|(it, _)| it.view < vote.view) {
            self.commits.insert(by, (vote, signature));
        }
    }

    pub fn has_prepare_from(&self, by: NodeId, view: u64) -> bool {
        self.prepares.get(&by).is_some_and(|(vote, _)| vote.view == view)
    }

    pub fn has_commit_from(&self, by: NodeId, view: u64) -> bool {
        self.commits.get(&by).is_some_and(|(vote, _)| vote.view == view)
    }

    /// The proof that `least` replicas accepted the same as this one.
    pub fn prepared(&self, slot: Slot, vote: Vote, threshold: usize) -> Option<Certificate> {
        proof(&self.prepares, slot, vote, threshold)
    }

    /// The proof of what is ordered here, if so many have committed to it in one view, whichever that is.
    pub fn committed(&self, slot: Slot, threshold: usize) -> Option<Certificate> {
        self.commits.values().find_map(|(vote, _)| proof(&self.commits, slot, *vote, threshold))
    }

    /// What is ordered here, if that is known.
    pub fn decided(&self) -> Option<Digest> {
        self.record.committed.as_ref().map(|proof| proof.digest)
    }

    /// Whether the batch of this name is here; the null request has none.
    pub fn has_batch(&self, digest: Digest) -> bool {
        digest == Digest::NULL || self.batch(digest).is_some()
    }

    pub fn batch(&self, digest: Digest) -> Option<&Batch> {
        self.record.batches.iter().find(|it| it.digest == digest).map(|it| &it.batch)
    }

    /// The digest whose batch this replica needs and does not have.
    pub fn missing(&self) -> Option<Digest> {
        let wanted = self.decided().or(self.record.accepted.map(|vote| vote.digest))?;
        (!self.has_batch(wanted)).then_some(wanted)
    }

    /// Accepts the proposal of a view. Batches of earlier views are kept: somebody may hold the proof that one of them was
    /// prepared, and a later view will need it.
    pub fn accept(&mut self, vote: Vote, proposal: Option<Named>) {
        self.record.accepted = Some(vote);
        self.bytes = proposal.as_ref().map_or(0, |named| named.batch.cost_bytes());
        if let Some(named) = proposal {
            self.store_batch(named);
        }
    }

    /// Keeps a batch that was proposed here.
    pub fn store_batch(&mut self, named: Named) {
        if !self.has_batch(named.digest) {
            self.record.batches.push(named);
        }
    }

    /// Keeps only the batch that is ordered: no other can be any more.
    pub fn decide(&mut self, proof: Certificate) {
        self.record.batches.retain(|it| it.digest == proof.digest);
        self.record.committed = Some(proof);
    }
}

fn proof(
    votes: &BTreeMap<NodeId, (Vote, Signature)>,
    slot: Slot,
    vote: Vote,
    threshold: usize,
) -> Option<Certificate> {
    let same = votes.iter().filter(|(_, (it, _))| *it == vote);
    let votes: Vec<Signed> = same.map(|(by, (_, it))| Signed { by: *by, signature: *it }).collect();
    let Vote { view, digest } = vote;
    (votes.len() >= threshold).then_some(Certificate { view, slot, digest, votes })
}
