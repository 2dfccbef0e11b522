//! One ZAB replica: its state, its callbacks for the shared replication layer, and the routing of messages to handlers.
//!
//! Each child module implements one phase of [`Zab`], and defines the state that only this phase needs.
//!
//! The shared layer, [`Replica`], does everything that needs only an established leader. An epoch's *initial history* is the log with
//! which its leader starts it. A *slot* is a log index. The *meta record* is the durable state besides the log. `planted!` injects a known
//! bug in tests, and does nothing otherwise.

mod discovery;
mod election;
mod invariants;
mod synchronisation;

use consensus::{Config, Out, Recovered, Role};
use leader_log::{Core, HardState, Replica};
use types::{Epoch, NodeId, Now, Slot, Time, planted};

use self::discovery::Discovery;
use self::election::{Election, Notification};
use crate::{Acceptor, Message, Meta};

/// One replica. It dereferences to its [`Replica`].
#[derive(Clone, Debug, Hash)]
pub struct Zab {
    /// The shared replication layer. Its `epoch` is the paper's acceptedEpoch.
    pub(crate) replica: Replica,
    /// The paper's currentEpoch: the latest epoch whose initial history this replica has adopted.
    pub(crate) current_epoch: u64,
    /// The latest election round that this replica took part in. The round is not durable, and restarts at 0.
    pub(crate) round: u64,
    /// This replica's progress towards a new leader.
    pub(crate) campaign: Campaign,
}

/// A replica's progress towards a new leader.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Campaign {
    /// It takes part in no election: it leads, follows, or has only just lost its leader.
    None,
    /// Phase 0: it exchanges votes.
    Looking(Election),
    /// Phase 1: it won the election, and waits for a quorum to accept its epoch.
    Discovering(Discovery),
    /// A quorum has accepted the epoch, and this replica leads as soon as its currentEpoch is durable.
    Elected,
    /// It has accepted the epoch of `candidate`, or has asked `candidate` to lead the epoch that it proposed itself, because that replica's
    /// history is more recent. It expects a leader by `until`.
    Accepted { candidate: NodeId, until: Time },
}

// Implements the traits through which the server and the simulators run a replica.
leader_log::protocol! { Zab: "zab", Message, Meta }

impl Core for Zab {
    fn restored(config: Config, seed: u64, disk: Recovered<Zab>, now: Now) -> Zab {
        let (replica, meta) = Replica::restored(config, seed, disk, now);
        let current_epoch = meta.map_or(0, |meta| meta.current);
        Zab { replica, current_epoch, round: 0, campaign: Campaign::None }
    }

    /// Extracts the accepted epoch and the shared durable state from a meta record.
    fn remembered(meta: &Meta) -> (Epoch, HardState) {
        (Epoch::of(meta.accepted), meta.hard_state)
    }

    /// A replica accepts an epoch before it adopts that epoch's history, so a record that says otherwise is corrupt.
    fn is_sensible_meta(meta: &Meta) -> bool {
        meta.current <= meta.accepted
    }

    /// Whether this log is consistent with the leader's claim that its initial history ends at `start`. Where the log is known to match
    /// the leader's, every entry after `start` must be of the leader's epoch. Believing a contradictory claim would let an older leader's
    /// entries pass for proposals of this epoch (`PrimaryOrder`).
    fn may_begin_after(&self, start: Slot) -> bool {
        // If the slot after `start` is compacted, check the first one whose epoch is still known.
        let next = start.next().max(self.log.base());
        // The log matches the leader's at `next` if this replica has adopted the initial history, holds one of the leader's own
        // proposals, or has compared the logs that far.
        let matches_leader = self.current_epoch == self.epoch.number
            || self.log.last_epoch() == self.epoch
            || next <= self.following.verified;
        !matches_leader || self.log.epoch_at(next).is_none_or(|epoch| epoch == self.epoch)
    }

    fn meta(&self) -> Meta {
        let accepted = self.epoch.number;
        planted!(ForgetsAccepted in self.config => let accepted = self.history().latest_epoch());
        Meta { accepted, current: self.current_epoch, hard_state: self.hard_state() }
    }

    /// The meta record of a new disk, or of a survivor that an operator forces to continue after the loss of a quorum.
    fn alone(epoch: Epoch, hard_state: HardState) -> Meta {
        Meta { accepted: epoch.number, current: epoch.number, hard_state }
    }

    fn campaign(&self) -> Role {
        match self.campaign {
            Campaign::None | Campaign::Accepted { .. } => Role::Follower,
            Campaign::Looking(_) => Role::PreCandidate,
            Campaign::Discovering(_) | Campaign::Elected => Role::Candidate,
        }
    }

    /// The replica becomes a follower, and abandons any election or discovery.
    fn settle(&mut self, _is_new: bool) {
        self.campaign = Campaign::None;
    }

    /// The election timer has expired. During an election and discovery, it also paces retransmissions.
    fn miss_leader(&mut self, now: Now, out: &mut Out<Zab>) {
        match self.campaign {
            Campaign::Looking(_) => self.on_election_tick(now, out),
            Campaign::Discovering(_) => self.on_discovery_tick(now, out),
            Campaign::Elected => self.draw_deadline(now), // only our own disk is slow: keep waiting
            Campaign::None | Campaign::Accepted { .. } => {
                if !self.wait_for_round(now) {
                    self.start_election(now, out);
                }
            }
        }
    }

    /// A leadership transfer skips the election, which would fail because the followers still hear the old leader.
    fn take_over(&mut self, now: Now, out: &mut Out<Zab>) {
        // `true` marks the transfer, so that followers accept the epoch at once.
        self.start_discovery(now, self.epoch.number + 1, true, out);
    }

    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<Zab>) {
        // An incarnation identifies the sender's disk. A member with a new disk has forgotten its epochs and its log, and must not count.
        let is_replaced_disk = message.incarnation().is_some_and(|disk| self.is_other_disk(from, disk));
        if is_replaced_disk || !message.is_well_formed() {
            return;
        }
        match message {
            Message::Vote { round, ballot, asks, .. } => {
                self.on_vote(now, from, Notification { round, ballot, wants_reply: asks }, out);
            }
            Message::NewEpoch { epoch, told, .. } => self.on_new_epoch(now, from, epoch, told, out),
            Message::AckEpoch { epoch, incarnation, history } => {
                self.on_ack_epoch(Acceptor { node: from, incarnation }, epoch, history);
            }
            Message::Lead { epoch, accepted_by } => self.on_lead(from, epoch, &accepted_by),
            Message::Common(_) => {} // the shared layer handles these itself
        }
    }

    /// A write has become durable. It may hold an elected leader's currentEpoch.
    fn on_written(&mut self, now: Now, _out: &mut Out<Zab>) {
        self.lead_if_durable(now);
        // The write may have postponed the timer, but during an election and discovery the timer paces retransmissions.
        if matches!(self.campaign, Campaign::Looking(_) | Campaign::Discovering(_)) {
            let resend_at = now.mono + self.config.heartbeat_interval;
            self.election_timer.deadline = self.election_timer.deadline.min(resend_at);
        }
    }

    /// Runs at the end of each batch of inputs, before the batch's disk write is issued.
    fn advance(&mut self, now: Now, out: &mut Out<Zab>) {
        self.try_finish_discovery(now, out);
        planted!(LeadsEarly in self.config => self.lead_if_durable(now));
        planted!(AcksNewLeaderEarly in self.config => self.bug_acknowledge_early(out));
        self.synchronise();
        // A replica without a leader starts an election at once. That disturbs no working leader, whose followers ignore votes.
        let is_leaderless = matches!(self.campaign, Campaign::None) && self.leader.is_none();
        if is_leaderless && self.may_campaign() {
            self.start_election(now, out);
        }
    }
}
