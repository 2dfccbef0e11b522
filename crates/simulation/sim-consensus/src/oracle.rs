//! Cluster-wide safety invariants, checked as the run proceeds.
//!
//! - `ElectionSafety`: an epoch has at most one leader.
//! - `StateMachineSafety`: all replicas report the same committed entry for a slot, in slot order and without gaps.
//! - `CommittedIsDurable`: when a slot is first reported as committed, its entry is durable on a quorum.
//! - `LeaderCompleteness`: a leader holds everything that was committed in earlier epochs. This is not checked under BFT, where a view
//!   begins with what a quorum proves, whatever its leader holds.
//! - `StateBehindLog`: a state machine is never ahead of its durable log.
//! - `ReplicasConverge`: replicas that have applied the same slots have the same state.
//! - `SyncedDataSurvives`: storage gives back what was synced (see [`Shadow`]).
//! - `AcknowledgedIsCommitted`: every outcome that a client was told is committed.
//! - `CompactionBehindState`: a log discards only what the state machine holds durably.
//! - `MonotonicReads`: a member never serves clients from an older state than before, even after a restart or the loss of its disk.
//!
//! What is compared is entries, never records or epochs: replicas may hold one agreed entry by different ballots. What a
//! quorum is follows from the faults that the protocol survives.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;

use bytes::Bytes;
use checker::{MonotonicReads, Point, Replicas, check_replicas};
use consensus::{CommittedEntry, Consensus, Entry, FaultModel, Membership, Role, Status};
use etcd_machine::{KeyValue, Revision, RevisionEvents};
use sim_kernel::Violation;
use storage::{LogOp, Recovery};
use types::{Epoch, Fingerprinter, NodeId, Slot, Wire};

use crate::membership::MembershipTracker;
use crate::shadow::{Harm, Shadow};

/// What every run is judged by, as [`Violation::check`] names it; what a cluster cannot even begin with (a log that does not
/// open, say) has other names.
pub const PROMISES: [&str; 15] = [
    "one leader per epoch",
    "agreement per slot",
    "durable before committed",
    "leader completeness",
    "apply after durable",
    "replicas are equal",
    "storage gives back what was synced",
    "committed before acknowledged",
    "monotonic reads",
    "invariant of the core",
    "liveness",
    "revisions",
    "linearizability",
    "cycles",
    "acknowledged writes",
];

/// Reads a protocol's record as [`Consensus::entry`] does; nothing if it cannot be read.
type EntryOf = fn(&Bytes) -> Option<Entry>;

/// Sees every node at once.
#[derive(Debug)]
pub(crate) struct Oracle {
    fault: FaultModel,
    leaders: BTreeMap<Epoch, NodeId>,
    /// From slot 1 on: the entry, and the epoch of the node that reported it first.
    committed: Vec<(Entry, Epoch)>,
    /// What a durable record says.
    entry_of: EntryOf,
    /// Digests to compare between replicas: states by slot, events by revision.
    replicas: Replicas,
    /// The newest slot that each member has served from.
    served: MonotonicReads,
    /// What watchers were told of each revision by the first replica that came there.
    events: BTreeMap<Revision, RevisionEvents>,
    shadows: BTreeMap<NodeId, Shadow>,
    /// The numbers of the nodes' disks.
    disks: BTreeMap<NodeId, u64>,
    /// Who takes part.
    pub(crate) memberships: MembershipTracker,
    /// Members that may say and hold anything.
    byzantine_nodes: BTreeSet<NodeId>,
}

impl Oracle {
    /// Watches `nodes` of a protocol, of which `voters` begin the group.
    pub(crate) fn of<P: Consensus>(nodes: &[NodeId], voters: &[NodeId]) -> Oracle {
        let entry_of = |record: &Bytes| P::entry(&P::Record::from_bytes(record.clone()).ok()?);
        Oracle::new(nodes, voters, P::CAPABILITIES.fault, entry_of)
    }

    fn new(nodes: &[NodeId], voters: &[NodeId], fault: FaultModel, entry_of: EntryOf) -> Oracle {
        Oracle {
            fault,
            leaders: BTreeMap::new(),
            committed: Vec::new(),
            entry_of,
            disks: BTreeMap::new(),
            replicas: Replicas::new(),
            served: MonotonicReads::default(),
            events: BTreeMap::new(),
            shadows: nodes.iter().map(|node| (*node, Shadow::new())).collect(),
            memberships: MembershipTracker::new(voters, fault),
            byzantine_nodes: BTreeSet::new(),
        }
    }

    /// This member is Byzantine: nothing that it does is judged, and wherever a quorum is needed, it may be part of it.
    pub(crate) fn mark_byzantine(&mut self, member: NodeId) {
        self.byzantine_nodes.insert(member);
        self.shadows.remove(&member);
        self.memberships.knows_bootstrapped(member);
    }

    /// Whether what a machine does is judged: not if it plays a Byzantine node.
    pub(crate) fn judges(&self, machine: NodeId) -> bool {
        self.shadows.contains_key(&machine)
    }

    /// The last slot that anybody reported as committed.
    pub(crate) fn committed_last(&self) -> Slot {
        Slot(self.committed.len() as u64)
    }

    /// How many epochs had a leader.
    pub(crate) fn epochs_led(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// Looks at a node after a batch (`ElectionSafety`, `LeaderCompleteness`).
    pub(crate) fn observe(&mut self, node: NodeId, status: &Status) -> Result<(), Violation> {
        if status.role != Role::Leader || !self.judges(node) {
            return Ok(());
        }
        match self.leaders.insert(status.epoch, node) {
            Some(other) if other == node => Ok(()),
            Some(other) => Err(Violation {
                check: "one leader per epoch",
                detail: format!("{other:?} and {node:?} both lead in {:?}", status.epoch),
            }),
            None if self.fault == FaultModel::Byzantine => Ok(()),
            None => self.leader_is_complete(node, status),
        }
    }

    fn leader_is_complete(&self, node: NodeId, status: &Status) -> Result<(), Violation> {
        let earlier = self.committed.iter().rposition(|(_, epoch)| *epoch < status.epoch);
        let must_hold = Slot(earlier.map_or(0, |index| index as u64 + 1));
        if status.last >= must_hold {
            return Ok(());
        }
        Err(Violation {
            check: "leader completeness",
            detail: format!(
                "{node:?} leads in {:?} with a log up to {}, but {must_hold} was committed before",
                status.epoch, status.last
            ),
        })
    }

    /// A node reports committed entries (`StateMachineSafety`, `CommittedIsDurable`, `StateBehindLog`).
    pub(crate) fn commit(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        first: Slot,
        entries: &[CommittedEntry],
    ) -> Result<(), Violation> {
        if !self.judges(node) {
            return Ok(());
        }
        let last = first.prev().plus(entries.len() as u64);
        let durable = self.shadows.get(&node).map_or(Slot::ZERO, Shadow::last);
        if last > durable {
            return Err(Violation {
                check: "apply after durable",
                detail: format!("{node:?} hands out slot {last}, and holds {durable} durably"),
            });
        }
        for (slot, entry) in (first.0..).map(Slot).zip(entries) {
            self.commit_one(node, epoch, slot, entry)?;
            if !self.is_durable_at(node, slot, &entry.entry) {
                let detail = format!("{node:?} hands out slot {slot}, and holds something else durably");
                return Err(Violation { check: "apply after durable", detail });
            }
        }
        Ok(())
    }

    fn commit_one(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        slot: Slot,
        entry: &CommittedEntry,
    ) -> Result<(), Violation> {
        let CommittedEntry { entry, epoch: proposed_in } = entry;
        let next = self.committed_last().next();
        if slot > next {
            let detail = format!("{node:?} reports slot {slot}, the next one to be reported is {next}");
            return Err(Violation { check: "no gaps", detail });
        }
        if slot == next {
            self.committed.push((entry.clone(), epoch));
            self.is_durable_on_quorum(slot, entry)?;
            if let Some(membership) = entry.membership() {
                self.memberships.commit(slot, membership);
            }
            return Ok(());
        }
        let known = usize::try_from(slot.prev().0).ok().and_then(|index| self.committed.get(index));
        if known.is_some_and(|(known, _)| known == entry) {
            return Ok(());
        }
        Err(Violation {
            check: "agreement per slot",
            detail: format!("{node:?} reports another entry of slot {slot} (proposed in {proposed_in:?})"),
        })
    }

    fn is_durable_on_quorum(&self, slot: Slot, entry: &Entry) -> Result<(), Violation> {
        let is_holder =
            |node: &NodeId| self.is_durable_at(*node, slot, entry) || self.held_until_rot(*node, slot);
        let holders: BTreeSet<NodeId> = self.shadows.keys().copied().filter(is_holder).collect();
        // By the disk that the configuration names, or by one that was there until it was lost or forgot its number.
        let counts = |membership: &Membership, node: NodeId| {
            let is_named = membership.disk(node).is_none_or(|disk| self.disks.get(&node) == Some(&disk));
            is_named || self.shadows.get(&node).is_some_and(|shadow| shadow.held_before(slot))
        };
        let holds = |it: &Membership, node| holders.contains(&node) && counts(it, node);
        if self.memberships.is_some_quorum(|it, node| self.byzantine_nodes.contains(&node) || holds(it, node))
        {
            return Ok(());
        }
        Err(Violation {
            check: "durable before committed",
            detail: format!("slot {slot} is committed, and durable on {holders:?} only"),
        })
    }

    /// Whether a node holds this entry durably, or its effect.
    fn is_durable_at(&self, node: NodeId, slot: Slot, entry: &Entry) -> bool {
        let held = self.shadows.get(&node).and_then(|shadow| shadow.holds(slot));
        held.is_some_and(|record| record.is_none_or(|record| (self.entry_of)(record).as_ref() == Some(entry)))
    }

    /// Whether a node held something at `slot` until its disk rotted, and has nothing to say of it now. Where the votes of a
    /// quorum are a proof, an entry may be reported long after they were cast.
    fn held_until_rot(&self, node: NodeId, slot: Slot) -> bool {
        let Some(shadow) = self.shadows.get(&node).filter(|shadow| shadow.held_before_rot(slot)) else {
            return false;
        };
        shadow.holds(slot).flatten().is_some_and(|record| (self.entry_of)(record).is_none())
    }

    /// A client was told the outcome of what stands at `slot` (`AcknowledgedIsCommitted`).
    pub(crate) fn acknowledge(&self, slot: Slot) -> Result<(), Violation> {
        if slot <= self.committed_last() {
            return Ok(());
        }
        let committed = self.committed_last();
        let detail = format!("slot {slot} was acknowledged, {committed} is the last committed");
        Err(Violation { check: "committed before acknowledged", detail })
    }

    /// A node answers clients from its state at `applied` (`MonotonicReads`).
    pub(crate) fn serves(&mut self, node: NodeId, applied: Slot) -> Result<(), Violation> {
        match self.served.report(node, Point::Slot(applied)).violation() {
            Some(violation) if self.judges(node) => {
                Err(Violation { check: "monotonic reads", detail: violation.to_string() })
            }
            _ => Ok(()),
        }
    }

    /// A node's state after a slot (`ReplicasConverge`).
    pub(crate) fn state(&mut self, node: NodeId, slot: Slot, digest: u128) -> Result<(), Violation> {
        self.compare(node, Point::Slot(slot), digest)
    }

    /// What a node's state machine says to watchers of a revision (`ReplicasConverge`).
    pub(crate) fn told(&mut self, node: NodeId, events: &RevisionEvents) -> Result<(), Violation> {
        if self.judges(node) {
            self.events.entry(events.revision).or_insert_with(|| events.clone());
        }
        self.compare(node, Point::Revision(events.revision), events_digest(events))
    }

    /// What happened before a revision.
    pub(crate) fn events_before(&self, revision: Revision) -> impl Iterator<Item = &RevisionEvents> {
        self.events.range(..revision).map(|(_, events)| events)
    }

    fn compare(&mut self, node: NodeId, at: Point, digest: u128) -> Result<(), Violation> {
        if !self.judges(node) || self.replicas.report(node, at, digest) {
            return Ok(());
        }
        Err(Violation { check: "replicas are equal", detail: check_replicas(&self.replicas).to_string() })
    }

    /// The node handed a batch to its disk.
    pub(crate) fn appended(&mut self, node: NodeId, ops: Vec<LogOp>) {
        if let Some(shadow) = self.shadows.get_mut(&node) {
            shadow.append(ops);
        }
    }

    /// The node's disk said that everything so far is durable (`CompactionBehindState`).
    pub(crate) fn synced(&mut self, node: NodeId) -> Result<(), Violation> {
        let Some(shadow) = self.shadows.get_mut(&node) else { return Ok(()) };
        shadow.sync();
        match shadow.gone_above_engine() {
            None => Ok(()),
            Some(gone) => Err(Violation {
                check: "compacted below the durable state",
                detail: format!(
                    "{node:?} let go of its log up to {gone}, and holds its state durably up to {} only",
                    shadow.engine
                ),
            }),
        }
    }

    /// The node's state engine is durable up to here.
    pub(crate) fn persisted(&mut self, node: NodeId, upto: Slot) {
        if let Some(shadow) = self.shadows.get_mut(&node) {
            shadow.engine = shadow.engine.max(upto);
        }
    }

    /// The node runs on the disk of this number.
    pub(crate) fn runs_on(&mut self, node: NodeId, disk: u64) {
        let before = self.disks.insert(node, disk);
        if before.is_some_and(|before| before != disk)
            && let Some(shadow) = self.shadows.get_mut(&node)
        {
            shadow.renumbered();
        }
    }

    /// The node has an empty disk from now on.
    pub(crate) fn lost_disk(&mut self, node: NodeId) {
        if let Some(shadow) = self.shadows.get_mut(&node) {
            *shadow = shadow.replaced();
        }
    }

    /// Whether the node's disk has lost its last write so that nothing can tell.
    pub(crate) fn forgot(&self, node: NodeId) -> bool {
        self.shadows.get(&node).is_some_and(|shadow| shadow.forgot)
    }

    /// The node started again and found this (`SyncedDataSurvives`).
    pub(crate) fn recovered(
        &mut self,
        node: NodeId,
        found: &Recovery,
        applied: Slot,
        harm: Harm,
    ) -> Result<(), Violation> {
        let Some(shadow) = self.shadows.get_mut(&node) else { return Ok(()) };
        let broken = |detail| Violation { check: "storage gives back what was synced", detail };
        if applied < shadow.engine {
            let detail =
                format!("{node:?} had made {} durable in its state, and found {applied}", shadow.engine);
            return Err(broken(detail));
        }
        shadow.recovered(found, harm).map_err(|reason| broken(format!("{node:?}: {reason}")))
    }
}

fn events_digest(events: &RevisionEvents) -> u128 {
    let mut fingerprinter = Fingerprinter::default();
    for event in &events.events {
        fingerprinter.write_u8(event.kind as u8);
        for kv in [Some(&event.kv), event.prev_kv.as_ref()].into_iter().flatten() {
            let KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
            fingerprinter.write_u64(key.len() as u64);
            fingerprinter.write(key);
            fingerprinter.write(value);
            for number in [create_revision, mod_revision, version, lease] {
                fingerprinter.write_i64(*number);
            }
        }
    }
    fingerprinter.finish128()
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus::EntryKind;

    const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn commands(payload: Bytes) -> Entry {
        Entry { kind: EntryKind::Commands, payload }
    }

    fn entry(payload: &'static str) -> CommittedEntry {
        CommittedEntry { epoch: Epoch::of(1), entry: commands(Bytes::from_static(payload.as_bytes())) }
    }

    /// A protocol whose records are a ballot of one letter and a value.
    fn oracle(fault: FaultModel) -> Oracle {
        Oracle::new(&IDS, &IDS, fault, |record| Some(commands(record.slice(1..))))
    }

    fn accept(oracle: &mut Oracle, node: NodeId, record: &'static str) {
        oracle.appended(node, vec![LogOp::Put(Slot(1), Bytes::from_static(record.as_bytes()).into())]);
        oracle.synced(node).unwrap();
    }

    fn durable_at(nodes: &[NodeId]) -> Oracle {
        let mut oracle = oracle(FaultModel::Crash);
        nodes.iter().for_each(|node| accept(&mut oracle, *node, "1a"));
        oracle
    }

    fn leader(epoch: u64, last: u64) -> Status {
        Status {
            role: Role::Leader,
            epoch: Epoch::of(epoch),
            leader: None,
            first: Slot(1),
            last: Slot(last),
            durable: Slot(last),
            committed: Slot::ZERO,
            applied: Slot::ZERO,
            checkpoint: Slot::ZERO,
            membership: Membership::default().into(),
        }
    }

    #[test]
    fn replicas_say_the_same_of_a_revision_and_are_in_the_same_state_after_a_slot() {
        let mut oracle = oracle(FaultModel::Crash);
        let events = |value: &'static str| {
            let kv = KeyValue { value: Bytes::from_static(value.as_bytes()), ..KeyValue::default() };
            let event = etcd_machine::Event { kind: etcd_machine::EventKind::Put, kv, prev_kv: None };
            RevisionEvents { revision: 2, events: vec![event] }
        };
        assert_eq!(check(oracle.told(IDS[0], &events("a"))), "fine");
        assert_eq!(check(oracle.told(IDS[1], &events("a"))), "fine");
        assert_eq!(check(oracle.told(IDS[2], &events("b"))), "replicas are equal");
        assert_eq!(check(oracle.state(IDS[0], Slot(64), 7)), "fine");
        assert_eq!(check(oracle.state(IDS[1], Slot(64), 8)), "replicas are equal");
    }

    fn check(result: Result<(), Violation>) -> &'static str {
        result.map_or_else(|broken| broken.check, |()| "fine")
    }

    #[test]
    fn a_slot_is_committed_only_once_it_is_durable_on_a_quorum() {
        let mut oracle = durable_at(&IDS[..2]);
        assert_eq!(check(oracle.commit(IDS[0], Epoch::of(1), Slot(1), &[entry("a")])), "fine");
        assert_eq!(check(oracle.commit(IDS[1], Epoch::of(1), Slot(1), &[entry("b")])), "agreement per slot");
        let mut oracle = durable_at(&IDS[..1]);
        let early = oracle.commit(IDS[0], Epoch::of(1), Slot(1), &[entry("a")]);
        assert_eq!(check(early), "durable before committed");
        let mut oracle = durable_at(&IDS[..2]);
        let ahead = oracle.commit(IDS[2], Epoch::of(1), Slot(1), &[entry("a")]);
        assert_eq!(check(ahead), "apply after durable");
    }

    /// Multi-Paxos accepts a chosen value again under another ballot; PBFT needs more than a majority.
    #[test]
    fn what_is_agreed_on_is_the_entry_and_not_how_it_came_there() {
        let commit = |fault, records: [&'static str; 3]| {
            let mut oracle = oracle(fault);
            IDS.into_iter().zip(records).for_each(|(node, record)| accept(&mut oracle, node, record));
            let first = check(oracle.commit(IDS[0], Epoch::of(2), Slot(1), &[entry("a")]));
            let again = CommittedEntry { epoch: Epoch::of(3), ..entry("a") };
            (first, check(oracle.commit(IDS[1], Epoch::of(3), Slot(1), &[again])))
        };
        assert_eq!(commit(FaultModel::Crash, ["1a", "2a", "1b"]), ("fine", "fine"));
        assert_eq!(commit(FaultModel::Crash, ["1a", "1b", "1b"]).0, "durable before committed");
        assert_eq!(commit(FaultModel::Crash, ["1a", "1b", "2a"]), ("fine", "apply after durable"));
        assert_eq!(commit(FaultModel::Byzantine, ["1a", "2a", "3a"]), ("fine", "fine"));
    }

    /// Found by `althing sim --buggify --seed 300249713`: rot reached the meta record of a disk that had acknowledged.
    #[test]
    fn what_a_disk_acknowledged_counts_although_it_has_forgotten_its_number_since() {
        let commit = |acknowledged: bool| {
            let mut oracle = durable_at(&IDS[..1]);
            let pinned = Membership::of_disks(IDS.map(|id| (id, id.0 * 10)));
            oracle.memberships.commit(Slot(1), pinned);
            IDS.iter().for_each(|id| oracle.runs_on(*id, id.0 * 10));
            let acknowledge = |oracle: &mut Oracle| accept(oracle, IDS[1], "1a");
            if acknowledged {
                acknowledge(&mut oracle);
            }
            oracle.runs_on(IDS[1], 21);
            if !acknowledged {
                acknowledge(&mut oracle);
            }
            check(oracle.commit(IDS[0], Epoch::of(1), Slot(1), &[entry("a")]))
        };
        assert_eq!(commit(true), "fine");
        assert_eq!(commit(false), "durable before committed", "by a number that nobody knows");
    }

    /// Found by `althing sim --protocol pbft --seed 541017058 --nodes 4 --buggify`: three had voted for an entry, the disk of
    /// one rotted, and it was told of the slot again before anybody reported the entry.
    #[test]
    fn what_was_held_until_a_disk_rotted_counts_although_less_stands_there_now() {
        let commit = |rots: bool| {
            let mut oracle = Oracle::new(&IDS, &IDS, FaultModel::Crash, |record| {
                record.strip_prefix(b"1").map(|payload| commands(Bytes::copy_from_slice(payload)))
            });
            accept(&mut oracle, IDS[0], "1a");
            accept(&mut oracle, IDS[1], if rots { "1a" } else { "told" });
            if rots {
                let found = Recovery {
                    meta: types::SlotState::Missing,
                    first: Slot(1),
                    records: vec![types::SlotState::Damaged],
                    tail_damaged: false,
                    damaged: 1,
                    created: false,
                    report: Vec::new(),
                };
                oracle.recovered(IDS[1], &found, Slot::ZERO, Harm::Rot).unwrap();
                accept(&mut oracle, IDS[1], "told");
            }
            check(oracle.commit(IDS[0], Epoch::of(1), Slot(1), &[entry("a")]))
        };
        assert_eq!(commit(true), "fine");
        assert_eq!(commit(false), "durable before committed");
    }

    #[test]
    fn an_epoch_has_one_leader_and_it_holds_what_was_committed_before() {
        let mut oracle = durable_at(&IDS);
        oracle.commit(IDS[0], Epoch::of(1), Slot(1), &[entry("a")]).unwrap();
        assert_eq!(check(oracle.observe(IDS[0], &leader(1, 1))), "fine");
        assert_eq!(check(oracle.observe(IDS[1], &leader(1, 1))), "one leader per epoch");
        assert_eq!(check(oracle.observe(IDS[1], &leader(2, 0))), "leader completeness");
        oracle.fault = FaultModel::Byzantine;
        assert_eq!(
            check(oracle.observe(IDS[1], &leader(3, 0))),
            "fine",
            "others prove what its view begins with"
        );
    }
}
