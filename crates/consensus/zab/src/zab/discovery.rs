//! Phase 1, discovery: the elected candidate gets a quorum to accept a new epoch, and finds that quorum's most recent history.
//!
//! ```text
//!   candidate ──NEWEPOCH──▶ each voter accepts it durably, from one candidate only ──ACKEPOCH{history}──▶ candidate
//!   with a quorum:   its own history is the most recent ──▶ it leads
//!                    another replica's is more recent   ──Lead──▶ that replica leads the epoch
//! ```
//!
//! A replica's *history* is its log, and histories are compared by currentEpoch (the latest epoch whose leader's starting log the replica
//! has adopted), then by last zxid (the last entry's epoch and index). In the ZAB paper, the candidate fetches the most recent history.
//! Here it hands the epoch to the replica that has that history, which then sends it out by ordinary replication. If that leader cannot
//! reach a quorum, it steps down, but by then the candidate has received that history and wins the next election. So a replica that
//! reaches a quorum eventually leads, even if it started with a stale log.
//!
//! `self.epoch` is the latest epoch that this replica has accepted, and `follow` accepts a later one. An *incarnation* is a random number
//! that identifies a replica's disk. A *gate* is the disk write that must be durable before a message is sent or a step is taken.
//! `planted!` lets tests inject known bugs, and changes nothing otherwise. `buggify!` marks rare but legal behaviour that only a
//! simulator switches on.

use std::collections::BTreeMap;

use consensus::{Out, WriteSeq};
use leader_log::{Core, Integrity};
use types::{Epoch, NodeId, Now, Time, assert_invariant, buggify, planted};

use super::{Campaign, Zab};
use crate::{Acceptor, History, Message};

/// A candidate's state during discovery.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Discovery {
    /// Whether the old leader asked this replica to take over.
    is_transfer: bool,
    /// The other replicas that have accepted the epoch, with their histories.
    histories: BTreeMap<Acceptor, History>,
    /// When the candidate gives up and starts another election, unless the disks need longer.
    until: Time,
}

/// The candidate's side.
impl Zab {
    /// Accepts `epoch` and proposes it to all voters. `is_transfer` says whether the old leader asked for this.
    pub(super) fn start_discovery(&mut self, now: Now, epoch: u64, is_transfer: bool, out: &mut Out<Zab>) {
        let (accepted, integrity) = (self.epoch.number, self.integrity);
        assert_invariant!(
            !self.leads(),
            HandlerMatchesRole,
            "the leader of epoch {accepted} proposes {epoch}"
        );
        assert_invariant!(
            epoch > accepted,
            EpochNeverFalls,
            "proposes epoch {epoch} after accepting {accepted}"
        );
        assert_invariant!(
            integrity == Integrity::Intact,
            DamagedReplicaAbstains,
            "proposes epoch {epoch} with {integrity:?}"
        );
        self.follow(now, Epoch::of(epoch), None, out);
        // `follow` has drawn a new election timeout. Discovery fails when that timeout expires; until then the timer paces retransmissions.
        let until = self.election_timer.deadline;
        self.campaign = Campaign::Discovering(Discovery { is_transfer, histories: BTreeMap::new(), until });
        self.send_new_epoch(now, out);
    }

    /// Sends NEWEPOCH to all voters, without waiting for the disk. The candidate leads or hands over the epoch only once the epoch is
    /// durable, so a candidate that crashes earlier has not used the epoch, and may safely propose it again.
    fn send_new_epoch(&mut self, now: Now, out: &mut Out<Zab>) {
        let Campaign::Discovering(discovery) = &self.campaign else { return };
        let (epoch, incarnation, told) = (self.epoch.number, self.stamp.incarnation, discovery.is_transfer);
        let resend_at = now.mono + self.config.heartbeat_interval;
        self.election_timer.deadline =
            if now.mono < discovery.until { discovery.until.min(resend_at) } else { resend_at };
        self.ask_voters(Message::NewEpoch { epoch, incarnation, told }, WriteSeq::NONE, out);
    }

    /// Handles the timer during discovery: resends NEWEPOCH, or gives up and starts another election.
    pub(super) fn on_discovery_tick(&mut self, now: Now, out: &mut Out<Zab>) {
        match &self.campaign {
            Campaign::Discovering(discovery) if now.mono < discovery.until || self.is_round_open(now) => {
                self.send_new_epoch(now, out)
            }
            _ => self.start_election(now, out),
        }
    }

    /// Handles ACKEPOCH: records the sender's history, if it has accepted the epoch that this replica proposes.
    pub(super) fn on_ack_epoch(&mut self, from: Acceptor, epoch: u64, history: History) {
        if let Campaign::Discovering(discovery) = &mut self.campaign
            && epoch == self.replica.epoch.number
        {
            discovery.histories.insert(from, history);
        }
    }

    /// Ends discovery once the epoch is durable here and a quorum has accepted it. The replica with the most recent history leads.
    pub(super) fn try_finish_discovery(&mut self, now: Now, out: &mut Out<Zab>) {
        let Campaign::Discovering(Discovery { histories, .. }) = &self.campaign else { return };
        let me = Acceptor { node: self.config.id, incarnation: self.stamp.incarnation };
        let accepted_by: Vec<Acceptor> = histories.keys().copied().chain([me]).collect();
        // `gate_meta` is `NONE` once the accepted epoch is durable.
        if self.gate_meta() != WriteSeq::NONE || !self.is_acceptor_quorum(&accepted_by) {
            return;
        }
        let own = self.history();
        let best = histories.iter().max_by_key(|(_, history)| **history);
        let is_most_recent = best.is_none_or(|(_, history)| *history <= own);
        planted!(LeadsWithStaleHistory in self.config => let is_most_recent = true);
        match best {
            Some((holder, _)) if !is_most_recent => self.hand_over_epoch(now, holder.node, accepted_by, out),
            _ => {
                assert_invariant!(
                    histories.values().all(|history| *history <= own),
                    LeaderCompleteness,
                    "wins with {own:?} against {histories:?}"
                );
                self.become_elected();
            }
        }
    }

    /// Whether `acceptors` are a quorum of the latest configuration in this replica's log. A member with a replaced disk does not count,
    /// because it has forgotten its epochs and its history.
    fn is_acceptor_quorum(&self, acceptors: &[Acceptor]) -> bool {
        let counts = |it: &Acceptor| !self.is_other_disk(it.node, it.incarnation);
        self.is_quorum(|node| acceptors.iter().any(|it| it.node == node && counts(it)))
    }

    /// Tells `holder` to lead this epoch. This replica stops being a candidate, so the epoch cannot get two leaders (`ElectionSafety`).
    fn hand_over_epoch(&mut self, now: Now, holder: NodeId, accepted_by: Vec<Acceptor>, out: &mut Out<Zab>) {
        self.draw_deadline(now);
        // A quorum has answered in time, so if this epoch fails too, waiting longer would not have helped.
        self.end_backoff();
        self.campaign = Campaign::Accepted { candidate: holder, until: self.election_timer.deadline };
        let message = Message::Lead { epoch: self.epoch.number, accepted_by };
        self.send_control(holder, message, WriteSeq::NONE, out);
    }
}

/// A voter's side.
impl Zab {
    /// Handles NEWEPOCH: accepts a later epoch, and acknowledges it to the first candidate that proposed it.
    pub(super) fn on_new_epoch(
        &mut self,
        now: Now,
        from: NodeId,
        epoch: u64,
        is_transfer: bool,
        out: &mut Out<Zab>,
    ) {
        if epoch < self.epoch.number {
            return self.tell_epoch(from, out);
        }
        // A candidate must not depose a leader that we have recently heard from, or to which we have granted a read lease
        // (`LeaderStickiness`).
        let has_leader = self.hears_other_leader(now, from) || self.is_promised_to_other(now, from);
        if has_leader && !is_transfer {
            return;
        }
        if epoch > self.epoch.number {
            self.follow(now, Epoch::of(epoch), None, out);
            // Only the candidate backs off. It ignores votes, so a voter that gives up early does not disturb it.
            self.end_backoff();
            self.campaign = Campaign::Accepted { candidate: from, until: self.election_timer.deadline };
        }
        let is_dropped = buggify!(self.config.buggify, "zab.epoch.withheld");
        // Only the epoch is durable, not its candidate. After a restart we therefore acknowledge this epoch to no one.
        let Campaign::Accepted { candidate, .. } = self.campaign else { return };
        let is_first = candidate == from;
        planted!(AcceptsTwice in self.config => let is_first = true);
        // A replica is *sound* unless it has lost durable state or its disk was replaced.
        if is_first && self.is_sound() && !is_dropped {
            self.send_ack_epoch(from, out);
        }
    }

    /// Whether this replica has accepted its epoch from `node`, and is still waiting for that epoch's leader.
    fn has_accepted_from(&self, node: NodeId) -> bool {
        matches!(self.campaign, Campaign::Accepted { candidate, .. } if candidate == node)
    }

    /// Sends ACKEPOCH. The message is held until the epoch and the reported history are durable: after a crash, this replica could
    /// otherwise accept the same epoch from another candidate (`DurableBeforeReply`).
    fn send_ack_epoch(&self, to: NodeId, out: &mut Out<Zab>) {
        let (epoch, incarnation, history) = (self.epoch.number, self.stamp.incarnation, self.history());
        let campaign = &self.campaign;
        assert_invariant!(
            self.has_accepted_from(to),
            ElectionSafety,
            "acknowledges epoch {epoch} to {to:?} in {campaign:?}"
        );
        let after = self.gate_meta().max(self.writes.gate_slot(history.last.slot));
        planted!(AcceptsEarly in self.config => let after = WriteSeq::NONE);
        self.send_control(to, Message::AckEpoch { epoch, incarnation, history }, after, out);
    }

    /// Handles `Lead`: takes over the epoch from the candidate `from`.
    ///
    /// The replica must still be waiting on that candidate, so a duplicate or a message from before a restart cannot start the epoch
    /// twice. The acceptors must also be a quorum of its own configuration, which may be later than the candidate's.
    pub(super) fn on_lead(&mut self, from: NodeId, epoch: u64, accepted_by: &[Acceptor]) {
        let is_expected = self.has_accepted_from(from) && epoch == self.epoch.number;
        if is_expected && self.may_campaign() && self.is_acceptor_quorum(accepted_by) {
            self.become_elected();
        }
    }
}
