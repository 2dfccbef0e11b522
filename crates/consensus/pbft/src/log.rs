//! The in-memory message log: for each slot, this replica's durable record and the votes that it has received.
//!
//! ```text
//!   accepted ──a quorum of matching PREPAREs──▶ prepared ──a quorum of matching COMMITs──▶ decided
//! ```
//!
//! A *slot* is a sequence number. *Accepted* is what Castro and Liskov call pre-prepared. A *prepared certificate* is a quorum's signed
//! PREPAREs for one batch of requests, and a *commit certificate* is a quorum's signed COMMITs. *Decided* means that the replica holds a
//! commit certificate for the slot. Votes name a batch by its digest, so a replica can know the digest and still lack the batch.

use std::collections::BTreeMap;
use std::ops::Bound;

use types::{NodeId, Slot, WallTime, assert_invariant};

use crate::record::Vote;
use crate::{Batch, Certificate, Digest, Named, Record, Signature, Signed};

/// The slots that are not compacted. A slot has no entry until a message or the disk mentions it.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Log {
    /// The first slot that is not compacted.
    pub first: Slot,
    instances: BTreeMap<Slot, Instance>,
}

/// The agreement on one slot. It keeps one PREPARE and one COMMIT per replica, so a Byzantine peer cannot fill memory with votes.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Instance {
    /// The part that is written to disk. Received votes are not: peers retransmit them after a restart.
    pub record: Record,
    /// The size of the batch that was accepted last. It counts against the limit on a view's unexecuted batches.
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

    /// Returns the instance of `slot`, creating it if necessary. `None` if the slot is compacted.
    pub fn at(&mut self, slot: Slot) -> Option<&mut Instance> {
        (slot >= self.first).then(|| self.instances.entry(slot).or_default())
    }

    /// The highest slot with an instance, or the last compacted slot if there is none.
    pub fn last(&self) -> Slot {
        self.instances.keys().last().copied().unwrap_or(self.first.prev())
    }

    /// The instances after `slot`, in slot order.
    pub fn above(&self, slot: Slot) -> impl DoubleEndedIterator<Item = (Slot, &Instance)> {
        self.instances
            .range((Bound::Excluded(slot), Bound::Unbounded))
            .map(|(slot, instance)| (*slot, instance))
    }

    /// The total size of the batches that were accepted in `view` for slots after `slot`.
    pub fn bytes_above(&self, slot: Slot, view: u64) -> u64 {
        let is_of_view = |instance: &Instance| instance.record.accepted.is_some_and(|vote| vote.view == view);
        self.above(slot)
            .filter(|(_, instance)| is_of_view(instance))
            .map(|(_, instance)| instance.bytes)
            .sum()
    }

    /// The latest timestamp of any batch in the log.
    pub fn latest_wall(&self) -> WallTime {
        let batches = self.instances.values().flat_map(|instance| &instance.record.batches);
        batches.map(|named| named.batch.wall).max().unwrap_or_default()
    }

    /// Discards the slots up to and including `slot`.
    pub fn compact_to(&mut self, slot: Slot) {
        self.first = slot.next();
        self.instances = self.instances.split_off(&self.first);
    }
}

impl Instance {
    /// Rebuilds an instance from its record on disk.
    pub fn restored(record: Record) -> Instance {
        let mut instance = Instance { record, ..Instance::default() };
        let accepted = instance.record.accepted.and_then(|vote| instance.batch(vote.digest));
        instance.bytes = accepted.map_or(0, Batch::cost_bytes);
        instance
    }

    /// Records a replica's PREPARE. Only a vote in a later view replaces it, so a replica that equivocates is counted once.
    pub fn note_prepare(&mut self, by: NodeId, vote: Vote, signature: Signature) {
        if self.prepares.get(&by).is_none_or(|(it, _)| it.view < vote.view) {
            self.prepares.insert(by, (vote, signature));
        }
    }

    /// Records a replica's COMMIT, by the same rule as [`note_prepare`](Instance::note_prepare).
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

    /// Whether the record holds a prepared certificate from `view` with at least `threshold` signatures.
    pub fn is_prepared_in(&self, view: u64, threshold: usize) -> bool {
        self.record.prepared.as_ref().is_some_and(|it| it.view == view && it.votes.len() >= threshold)
    }

    /// Builds a prepared certificate, if at least `threshold` replicas sent a PREPARE that matches `vote`.
    pub fn prepared(&self, slot: Slot, vote: Vote, threshold: usize) -> Option<Certificate> {
        proof(&self.prepares, slot, vote, threshold)
    }

    /// Builds a commit certificate, if at least `threshold` replicas sent matching COMMITs. The COMMITs must share a view, which need not
    /// be the current one.
    pub fn committed(&self, slot: Slot, threshold: usize) -> Option<Certificate> {
        self.commits.values().find_map(|(vote, _)| proof(&self.commits, slot, *vote, threshold))
    }

    /// The digest that is committed in this slot, if this replica has a certificate for it.
    pub fn decided(&self) -> Option<Digest> {
        self.record.committed.as_ref().map(|proof| proof.digest)
    }

    /// Whether the batch with this digest is stored. Always true for the null request, the no-op with which a view change fills gaps,
    /// because it has no batch.
    pub fn has_batch(&self, digest: Digest) -> bool {
        digest == Digest::NULL || self.batch(digest).is_some()
    }

    pub fn batch(&self, digest: Digest) -> Option<&Batch> {
        self.record.batches.iter().find(|it| it.digest == digest).map(|it| &it.batch)
    }

    /// The batch that was proposed in `view`, unless the slot is decided. A peer then gets the commit certificate, and fetches the batch.
    pub fn open_proposal(&self, view: u64) -> Option<&Named> {
        let vote = self.record.accepted.filter(|it| it.view == view && self.decided().is_none())?;
        self.record.batches.iter().find(|it| it.digest == vote.digest && it.batch.view == view)
    }

    /// The digest of the decided batch, or else of the accepted one, if that batch still has to be fetched.
    pub fn missing(&self) -> Option<Digest> {
        let wanted = self.decided().or(self.record.accepted.map(|vote| vote.digest))?;
        (!self.has_batch(wanted)).then_some(wanted)
    }

    /// Accepts the proposal of a view. `proposal` is `None` for a slot from a NEW-VIEW, which carries only the digest.
    ///
    /// Batches from earlier views are kept: another replica may hold a prepared certificate for one, and a later view will need it.
    pub fn accept(&mut self, vote: Vote, proposal: Option<Named>) {
        let earlier = self.record.accepted;
        assert_invariant!(
            earlier.is_none_or(|it| it.view < vote.view),
            OneProposalPerView,
            "accepting {vote:?} after {earlier:?}"
        );
        self.record.accepted = Some(vote);
        self.bytes = proposal.as_ref().map_or(0, |named| named.batch.cost_bytes());
        if let Some(named) = proposal {
            self.store_batch(named);
        }
    }

    /// Stores a batch that was proposed for this slot, unless it is stored already.
    pub fn store_batch(&mut self, named: Named) {
        if !self.has_batch(named.digest) {
            self.record.batches.push(named);
        }
    }

    /// Stores the commit certificate, and drops all other batches, which can no longer commit in this slot.
    pub fn decide(&mut self, proof: Certificate) {
        let (slot, earlier) = (proof.slot, self.decided());
        assert_invariant!(
            earlier.is_none(),
            DecidedOnce,
            "{slot:?} is decided as {earlier:?}, and again as {:?}",
            proof.digest
        );
        self.record.batches.retain(|it| it.digest == proof.digest);
        self.record.committed = Some(proof);
    }
}

/// Collects the signatures that match `vote` into a certificate, if there are at least `threshold`.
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
