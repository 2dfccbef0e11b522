//! Phase 1 at the proposer: one ballot for all slots that it does not know to be chosen. The acceptor's side is in `promise`.
//!
//! ```text
//!   slot                  8    9    10   11   12       a@3: value a, accepted in ballot 3
//!   own values            a@3  .    c@2  .    .
//!   reported by n2        a@3  b@4  .    .    .
//!   reported by n3        .    .    d@5  .    e@2
//!   proposed in ballot 6  a    b    d    -    e        the highest ballot wins each slot; a no-op fills the gap
//! ```
//!
//! An acceptor's values may not fit into one `Promise`. The proposer then sends another `Prepare`, starting at the first slot not yet
//! reported. The acceptor counts towards the quorum only when it has reported everything.
//!
//! Configurations are values in the log too. The promises must form a quorum of the latest configuration that they report. That is safe
//! because a configuration is proposed only when all earlier slots are chosen, and is accepted only by acceptors that hold all those slots.
//! "Membership" in `docs/internals/protocols/multipaxos.md` gives the full argument.
//!
//! A *slot* is a log index. The code calls a ballot an `epoch`, and the end of the chosen prefix `commit`. An acceptor's log has no gaps.
//! Its *window* holds the other accepted values: those beyond a gap, and those of older ballots. A *blank* is the placeholder for a slot
//! without a value. An *incarnation* is a random number that identifies a replica's disk. A *gate* is the disk write that must be durable
//! before a message is sent or a step is taken. `planted!` lets tests inject known bugs, and changes nothing otherwise.

use std::collections::{BTreeMap, BTreeSet};

use consensus::{Action, Dest, EntryKind, Lane, Membership, Out, WriteSeq};
use leader_log::{Core, Integrity, Record};
use types::{NodeId, Now, Slot, assert_invariant, planted};

use super::{Campaign, MultiPaxos, Peer};
use crate::Message;
use crate::record::{blank, is_blank};

/// A proposer's state during phase 1.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Phase1 {
    /// Whether the old leader asked this replica to take over.
    is_transfer: bool,
    /// The acceptors that were sent `Prepare`, each with the first slot of the latest request.
    asked: BTreeMap<NodeId, Slot>,
    /// The acceptors that have promised and reported all their values, with their incarnations.
    pub promised: BTreeMap<NodeId, u64>,
    /// For each slot above this replica's commit index, the reported value with the highest ballot.
    pub values: BTreeMap<Slot, Record>,
    /// Some acceptor knows that every slot up to this one is chosen.
    chosen: Slot,
}

/// The values that one [`Message::Promise`] reports.
pub(crate) struct PromisePart {
    /// The acceptor's commit index.
    pub chosen: Slot,
    /// The slot of the first element of `accepted`.
    pub first: Slot,
    /// The last slot at which the acceptor has a value. It may lie beyond this part.
    pub last: Slot,
    /// The values of consecutive slots, with blanks in the gaps.
    pub accepted: Vec<Record>,
}

impl Phase1 {
    /// Keeps `record` if its ballot is the highest reported for `slot` so far (`HighestBallotWins`).
    fn merge(&mut self, slot: Slot, record: Record) {
        let is_older = |known: &Record| known.epoch < record.epoch;
        if !is_blank(&record) && self.values.get(&slot).is_none_or(is_older) {
            self.values.insert(slot, record);
        }
    }
}

impl MultiPaxos {
    /// Raises the ballot and asks the voters for promises. `is_transfer` says whether the old leader asked for this.
    pub(super) fn start_phase1(&mut self, now: Now, is_transfer: bool, out: &mut Out<MultiPaxos>) {
        let (ballot, integrity) = (self.next_ballot(), self.integrity);
        assert_invariant!(!self.leads(), HandlerMatchesRole, "a leader prepares {ballot:?}");
        assert_invariant!(
            integrity == Integrity::Intact,
            DamagedReplicaAbstains,
            "prepares {ballot:?} with {integrity:?}"
        );
        // Entering the ballot moves all our unchosen values to the window, so the window is our own report.
        self.follow(now, ballot, None, out);
        let values = self.window.iter().map(|(slot, accepted)| (*slot, accepted.record.clone())).collect();
        let (asked, promised, chosen) = (BTreeMap::new(), BTreeMap::new(), self.commit);
        self.campaign =
            Campaign::Preparing(Box::new(Phase1 { is_transfer, asked, promised, values, chosen }));
        self.prepare_unasked_voters(out);
        planted!(CountsOwnPromiseEarly in self.config => self.count_own_promise(now, out));
    }

    /// The configuration whose quorum decides phase 1: the latest among the reported values, or else the latest committed one.
    fn latest_membership(&self, phase1: &Phase1) -> Membership {
        let reported = phase1.values.values().rev().find_map(|record| record.entry.membership());
        reported.unwrap_or_else(|| Membership::clone(self.configurations.settled()))
    }

    /// Sends `Prepare` to the voters that were not asked yet. A promise may reveal a configuration with further voters.
    fn prepare_unasked_voters(&mut self, out: &mut Out<MultiPaxos>) {
        let (me, first) = (self.config.id, self.commit.next());
        let Campaign::Preparing(phase1) = &self.campaign else { return };
        let membership = self.latest_membership(phase1);
        let voters: BTreeSet<NodeId> =
            membership.voters().chain(membership.outgoing.iter().copied()).collect();
        let is_unasked = |node: &NodeId| *node != me && !phase1.asked.contains_key(node);
        let unasked: Vec<NodeId> = voters.into_iter().filter(is_unasked).collect();
        if !unasked.is_empty() {
            self.send_prepare(unasked, first, out);
        }
    }

    /// Phase 1a. The message is held until the ballot is durable: a proposer that lost its ballot in a crash could use it again, with
    /// different values (`ElectionSafety`).
    fn send_prepare(&mut self, nodes: Vec<NodeId>, first: Slot, out: &mut Out<MultiPaxos>) {
        let (ballot, incarnation) = (self.epoch, self.stamp.incarnation);
        assert_invariant!(
            ballot.proposer == self.config.id,
            ElectionSafety,
            "prepares another node's {ballot:?}"
        );
        let after = self.gate_meta();
        planted!(PreparesEarly in self.config => let after = WriteSeq::NONE);
        let Campaign::Preparing(phase1) = &mut self.campaign else { return };
        phase1.asked.extend(nodes.iter().map(|node| (*node, first)));
        let message = Message::Prepare { ballot, incarnation, told: phase1.is_transfer, first };
        out.actions.push(Action::Send { to: Dest::Nodes(nodes), message, after, lane: Lane::Control });
    }

    /// Handles a `Promise` for the current ballot (phase 1b): merges its values, then asks for the next part or counts the acceptor.
    pub(super) fn on_promise(&mut self, now: Now, from: Peer, part: PromisePart, out: &mut Out<MultiPaxos>) {
        planted!(CountsPromisesTwice in self.config => self.bug_count_promise_twice(now, from.node, out));
        planted!(TakesFirstValue in self.config => let part = self.bug_keep_first_value(part));
        let PromisePart { chosen, first, last, accepted } = part;
        let (ballot, commit) = (self.epoch, self.commit);
        let Campaign::Preparing(phase1) = &mut self.campaign else { return };
        if phase1.promised.contains_key(&from.node) || phase1.asked.get(&from.node) != Some(&first) {
            return; // a duplicate, or not the part that we asked for
        }
        let next = first.plus(accepted.len() as u64);
        for (slot, mut record) in (first.0..).map(Slot).zip(accepted) {
            if slot <= chosen && !is_blank(&record) {
                // A chosen value is final. Label it with our own ballot, so that it outranks every other report for this slot.
                record.epoch = ballot;
            }
            if slot > commit {
                phase1.merge(slot, record);
            }
        }
        if next <= last {
            // The report is incomplete. An empty part made no progress, so asking again would loop.
            if next > first {
                // Restart the election timer, or a proposer that is far behind would always time out before the last part.
                self.draw_deadline(now);
                self.send_prepare(vec![from.node], next, out);
            }
            return;
        }
        // Trust the acceptor's commit index only as far as it has reported the values.
        phase1.chosen = phase1.chosen.max(chosen.min(next.prev()));
        phase1.promised.insert(from.node, from.incarnation);
        self.count_promises(now, out);
    }

    /// Counts the proposer's own promise once it is durable, like that of any other acceptor.
    pub(crate) fn count_own_promise(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        let is_durable = self.writes.gate_meta() == WriteSeq::NONE;
        planted!(CountsOwnPromiseEarly in self.config => let is_durable = true);
        let (me, incarnation) = (self.config.id, self.stamp.incarnation);
        if let Campaign::Preparing(phase1) = &mut self.campaign
            && is_durable
            && phase1.promised.insert(me, incarnation).is_none()
        {
            self.count_promises(now, out);
        }
    }

    /// Becomes the leader if a quorum has promised. Otherwise asks any voters that the latest promise has revealed.
    pub(crate) fn count_promises(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        let Campaign::Preparing(phase1) = &self.campaign else { return };
        let membership = self.latest_membership(phase1);
        if self.has_promise_quorum(phase1, &membership) {
            self.become_leader(now, &membership);
        } else {
            self.prepare_unasked_voters(out);
        }
    }

    /// Whether a quorum of `membership` has promised. Once the group is bootstrapped (`founded`), a member counts only with the disk that
    /// the configuration records for it: another disk knows nothing of the values that the member accepted (`VoterDiskPinned`).
    fn has_promise_quorum(&self, phase1: &Phase1, membership: &Membership) -> bool {
        let is_known_disk =
            |node, disk| !self.founded || membership.disk(node).is_none_or(|pinned| pinned == disk);
        let has_promised = |node| phase1.promised.get(&node).is_some_and(|disk| is_known_disk(node, *disk));
        // The greatest boolean that a quorum has reached is `true` exactly if a quorum has promised.
        self.quorum_value_of(membership, has_promised) == Some(true)
    }

    /// Ends phase 1, which a quorum of `membership` has answered. Every reported value may have been chosen, so the leader proposes it
    /// again in its own ballot. It fills the gaps with no-ops, because execution cannot skip a slot.
    fn become_leader(&mut self, now: Now, membership: &Membership) {
        let Campaign::Preparing(phase1) = std::mem::replace(&mut self.campaign, Campaign::None) else {
            return;
        };
        let (ballot, commit, last) = (self.epoch, self.commit, self.log.last());
        let has_quorum = self.has_promise_quorum(&phase1, membership);
        assert_invariant!(
            has_quorum,
            HighestBallotWins,
            "leads {ballot:?} with promises {:?}",
            phase1.promised
        );
        assert_invariant!(
            last == commit,
            LogInCurrentBallot,
            "phase 1 ends with log {last:?}, commit {commit:?}"
        );

        let Phase1 { values, chosen, .. } = *phase1;
        planted!(IgnoresAccepted in self.config => let values = BTreeMap::new());
        let last_reported = values.last_key_value().map_or(Slot::ZERO, |(slot, _)| *slot);
        let end = last_reported.max(chosen).max(commit);
        // The leader inherits the slots up to `end`. It serves no reads until they are all chosen.
        self.lead(now, end);
        // `values` holds each value of the window, or one with a higher ballot, so the window is no longer needed.
        self.window.clear();
        self.propose_inherited(values, end);
        let last = self.log.last();
        assert_invariant!(last == end, NoGapsAfterPhase1, "proposed up to {last:?}, inherited up to {end:?}");

        self.commit_to(chosen);
        // The inherited values may include a configuration with further members to replicate to.
        self.follow_membership(now);
    }

    /// Appends every slot up to `end` in the current ballot: its value from `values`, or a no-op.
    fn propose_inherited(&mut self, mut values: BTreeMap<Slot, Record>, end: Slot) {
        for slot in (self.commit.next().0..=end.0).map(Slot) {
            planted!(LeavesGaps in self.config => if !values.contains_key(&slot) { return });
            let entry = values.remove(&slot).unwrap_or_else(blank).entry;
            if entry.kind != EntryKind::Membership {
                // If we had accepted a configuration at this slot, it has just been replaced.
                self.configurations.forget(slot);
            }
            self.append_own(entry);
        }
    }
}
