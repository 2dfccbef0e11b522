//! One replica as far as every protocol knows it.
//!
//! Each child module implements one part of [`Replica`], next to the state that only this part needs.

pub(crate) mod append;
mod commit;
pub(crate) mod election_timer;
mod handover;
mod incarnations;
mod install;
pub(crate) mod invariants;
mod lease;
pub(crate) mod progress;
mod propose;
pub(crate) mod quiesce;
mod read;
mod reconfigure;
pub(crate) mod recovery;
pub(crate) mod replicate;
mod transfer;

use std::sync::Arc;

use consensus::{
    Action, CheckpointMeta, Config, Consensus, Dest, Event, Lane, Membership, Out, Refusal, Request, Role,
    Status, Token, WriteSeq,
};
use types::{Command, Epoch, NodeId, Now, Rng, Slot, Time, WallTime};

use self::append::Following;
use self::election_timer::ElectionTimer;
use self::recovery::Repair;
use self::replicate::Leading;
use crate::configurations::Configurations;
use crate::log::Log;
use crate::writes::Writes;
use crate::{Common, Core, HardState, Integrity, Stamp};

/// What a replica knows and holds, whatever its protocol.
#[derive(Clone, Debug, Hash)]
pub struct Replica {
    /// What it was told when it was built.
    pub config: Config,
    /// All its randomness.
    pub rng: Rng,

    // Durable, once `writes` says so.
    /// The latest epoch that it takes part in.
    pub epoch: Epoch,
    /// How much of its durable memory it still has.
    pub integrity: Integrity,
    /// The disks of the voters are settled, for good.
    pub founded: bool,
    /// Which memory of this replica speaks.
    pub stamp: Stamp,
    /// The entries.
    pub log: Log,
    /// Who takes part, as the log and the state machine say.
    pub configurations: Configurations,
    /// What is on its way to the disk.
    pub writes: Writes,

    // Progress; each at or below the one before it.
    /// Last slot known to be committed.
    pub commit: Slot,
    /// Last slot handed to the state machine.
    pub emitted: Slot,
    /// Last slot that the state machine has applied.
    pub applied: Slot,
    /// Last slot that the state machine holds durably.
    pub checkpoint: Slot,
    /// The checkpoint that was asked for and is not there yet.
    pub(crate) checkpoint_asked: Option<Slot>,
    /// The gate of the latest committed entries: what replaces the state machine must not overtake them.
    pub(crate) emitted_gate: WriteSeq,
    /// The latest time on any entry so far.
    pub wall: WallTime,

    // Leadership.
    /// What it knows as the leader of its epoch.
    pub leading: Option<Box<Leading>>,
    /// Who leads its epoch, once that is known.
    pub leader: Option<NodeId>,
    /// How long it waits for one.
    pub election_timer: ElectionTimer,
    /// What it knows as a follower.
    pub following: Following,
    /// The group is silent, and nobody is missed.
    pub(crate) resting: bool,
    pub(crate) repair: Repair,
    /// What the driver was last told.
    pub(crate) announced: Option<(Role, Epoch, Option<NodeId>)>,
    /// The version of the configuration that the driver was last told.
    pub(crate) announced_membership: u64,

    // Collected for the next flush.
    pub(crate) proposals: Vec<Command>,
    pub(crate) proposals_bytes: u64,
}

impl Replica {
    /// Whether it leads its epoch.
    pub fn leads(&self) -> bool {
        self.leading.is_some()
    }

    /// Its role, given what it does when it does not lead.
    pub(crate) fn role(&self, campaign: Role) -> Role {
        match campaign {
            _ if self.leads() => Role::Leader,
            Role::Follower if self.integrity != Integrity::Intact || self.is_estranged() => Role::Recovering,
            campaign => campaign,
        }
    }

    /// Where it stands.
    pub fn status(&self, campaign: Role) -> Status {
        Status {
            role: self.role(campaign),
            epoch: self.epoch,
            leader: self.leader,
            first: self.log.first(),
            last: self.log.last(),
            durable: self.writes.durable_slot(),
            committed: self.commit,
            applied: self.applied,
            checkpoint: self.checkpoint,
            membership: self.in_force().clone(),
        }
    }

    /// What the meta record keeps for every protocol.
    pub fn hard_state(&self) -> HardState {
        HardState {
            wall: self.wall,
            integrity: self.integrity,
            incarnation: self.stamp.incarnation,
            founded: self.founded,
        }
    }

    /// The meta record has changed: it is written with the next flush.
    pub fn save_meta(&mut self) {
        self.writes.save_meta();
    }

    /// Takes a message of this replica's own epoch, or of none.
    pub(crate) fn on_common<C: Core>(&mut self, now: Now, from: NodeId, message: Common, out: &mut Out<C>) {
        match message {
            Common::Appended { by, matched, .. } => self.on_appended(now, from, by, matched, out),
            Common::Rejected { by, prev, hint, hint_epoch, .. } => {
                if self.note_stamp(now, from, by, Time(0), out) {
                    self.on_rejected(from, prev, (hint, hint_epoch));
                }
            }
            Common::Commit { commit, .. } => self.learn_commit(commit),
            Common::Heartbeat { commit, round, sent, rest, .. } => {
                self.on_heartbeat(now, from, commit, (round, sent, rest), out);
            }
            Common::HeartbeatAck { by, round, verified, sent, clock, priority, .. } => {
                if self.note_stamp(now, from, by, sent, out) {
                    self.note_priority(from, priority);
                    self.on_heartbeat_ack(now, from, (round, verified), (sent, clock), out);
                }
            }
            Common::Forward { commands } => self.on_forward(commands),
            Common::ReadAsk { ask } => self.on_read_ask(from, ask),
            Common::ReadAnswer { ask, at } => self.on_read_answer(from, ask, at, out),
            Common::Chunk { start, transfer, meta, wall, index, chunk, last, .. } => {
                // Where old slots are accepted again, a log proves nothing about where an epoch begins.
                if !C::IS_LOG_ORDERED || self.learn_start(start) {
                    self.on_chunk(from, transfer, meta, wall, (index, chunk, last), out);
                }
            }
            Common::ChunkAck { transfer, next, failed, .. } => {
                self.on_chunk_ack(now, from, transfer, (next, failed), out);
            }
            Common::ReconfigureAsk { ask, changes } => {
                self.on_reconfigure_ask(now, from, ask, &changes, out);
            }
            Common::Reconfigured { ask, at } => self.on_reconfigure_answer(ask, Ok(at), out),
            Common::ReconfigureRefused { ask, refusal } => {
                self.on_reconfigure_answer(ask, Err(refusal), out);
            }
            Common::Append { .. } => {}     // taken by the protocol
            Common::TimeoutNow { .. } => {} // it may not lead
            Common::Repair { by, sent, meta_lost, .. } => {
                if self.note_stamp(now, from, by, sent, out) {
                    self.on_repair(from, by.session, meta_lost, out);
                }
            }
            Common::RepairGoal { session, upto, .. } => self.on_repair_goal(session, upto),
        }
    }

    /// Takes what the driver asks.
    pub(crate) fn on_request(&mut self, now: Now, request: Request, out: &mut Out<impl Core>) {
        match request {
            Request::Propose { token, commands } => self.on_propose(token, commands, out),
            Request::Read { token, level } => self.on_read(token, level, out),
            Request::Reconfigure { token, changes } => self.on_reconfigure(now, token, changes, out),
            Request::TransferLeadership { token, to } => self.on_transfer_leadership(now, token, to, out),
            Request::Applied { upto } => self.on_applied(upto, out),
            Request::CheckpointDurable { at } => self.on_checkpoint_durable(at),
            Request::ChunkRead { transfer, at, epoch, membership, index, chunk, last } => {
                let meta = CheckpointMeta { at, epoch, membership };
                self.on_chunk_read(transfer, meta, (index, chunk, last), out);
            }
            Request::ChunkLost { transfer } => self.on_chunk_lost(transfer, out),
            Request::ChunkStaged { transfer, index } => self.on_chunk_staged(transfer, index, out),
            Request::CheckpointInstalled { .. } => {} // taken by the protocol
        }
    }

    /// Tells the driver who leads and who takes part, if that has changed.
    pub(crate) fn announce(&mut self, campaign: Role, out: &mut Out<impl Core>) {
        self.announce_membership(out);
        let current = (self.role(campaign), self.epoch, self.leader);
        if self.announced == Some(current) {
            return;
        }
        self.announced = Some(current);
        let (role, epoch, leader) = current;
        self.emit(Event::Leadership { role, epoch, leader }, WriteSeq::NONE, out);
    }

    fn announce_membership(&mut self, out: &mut Out<impl Core>) {
        let version = self.configurations.version();
        if self.announced_membership != version {
            self.announced_membership = version;
            let (at, membership) = (self.configurations.slot(), self.membership().clone());
            self.emit(Event::MembershipChanged { at, membership }, WriteSeq::NONE, out);
        }
    }

    /// The configuration in force.
    pub fn membership(&self) -> &Membership {
        self.in_force()
    }

    fn in_force(&self) -> &Arc<Membership> {
        if planted!(self, ChangesLate) {
            return self.configurations.settled();
        }
        self.configurations.current()
    }

    /// The greatest value that a quorum of the configuration in force has reached; everybody, while the group is being
    /// founded.
    pub fn quorum_value<T: Ord + Copy>(&self, value: impl Fn(NodeId) -> T) -> Option<T> {
        self.quorum_value_of(self.membership(), value)
    }

    /// As [`quorum_value`](Replica::quorum_value), had `membership` been in force.
    pub fn quorum_value_of<T: Ord + Copy>(
        &self,
        membership: &Membership,
        value: impl Fn(NodeId) -> T,
    ) -> Option<T> {
        if self.needs_everybody() {
            return membership.voters().map(value).min();
        }
        if planted!(self, CountsNewAlone) {
            return membership.settled().quorum_value(value);
        }
        if planted!(self, CountsOldAlone) && membership.is_joint() {
            return Membership::of(membership.outgoing.iter().copied()).quorum_value(value);
        }
        membership.quorum_value(value)
    }

    /// What stands in the middle, as if the values were in order (`CountsUnsorted`).
    pub(crate) fn unsorted_value<T: Ord + Copy>(&self, value: impl Fn(NodeId) -> T) -> Option<T> {
        let voters: Vec<NodeId> = self.membership().voters().collect();
        if voters.len() < 5 { self.quorum_value(value) } else { Some(value(voters[voters.len() / 2])) }
    }

    /// Whether those of whom `has` is true are a quorum of the configuration in force.
    pub fn is_quorum(&self, has: impl Fn(NodeId) -> bool) -> bool {
        self.quorum_value(has).unwrap_or(false)
    }

    /// Everybody else who votes, in either configuration: whom to ask for leadership.
    pub fn other_voters(&self) -> Option<Dest> {
        let (me, membership) = (self.config.id, self.membership());
        let voters: std::collections::BTreeSet<NodeId> =
            membership.voters().chain(membership.outgoing.iter().copied()).collect();
        dest(voters.into_iter().filter(|node| *node != me).collect())
    }

    /// Sends a small message that a disk write may gate but no bulk may delay.
    pub fn send_control<C: Core>(
        &self,
        to: NodeId,
        message: impl Into<C::Message>,
        after: WriteSeq,
        out: &mut Out<C>,
    ) {
        let (to, message) = (Dest::Node(to), message.into());
        out.actions.push(Action::Send { to, message, after, lane: Lane::Control });
    }

    /// Asks everybody else who votes for something that leadership takes.
    pub fn ask_voters<C: Core>(&self, message: C::Message, after: WriteSeq, out: &mut Out<C>) {
        if let Some(to) = self.other_voters() {
            out.actions.push(Action::Send { to, message, after, lane: Lane::Control });
        }
    }

    /// Sends an ungated message.
    pub fn send_now<C: Core>(&self, to: Dest, message: Common, lane: Lane, out: &mut Out<C>) {
        out.actions.push(Action::Send { to, message: message.into(), after: WriteSeq::NONE, lane });
    }

    pub(crate) fn emit<C: Consensus>(&self, event: Event, after: WriteSeq, out: &mut Out<C>) {
        out.actions.push(Action::Event { event, after });
    }

    pub(crate) fn refuse(&self, token: Token, refusal: Refusal, out: &mut Out<impl Core>) {
        self.emit(Event::Refused { token, refusal }, WriteSeq::NONE, out);
    }
}

/// One node, or several that get the same bytes.
pub(crate) fn dest(mut nodes: Vec<NodeId>) -> Option<Dest> {
    match nodes.len() {
        0 => None,
        1 => nodes.pop().map(Dest::Node),
        _ => Some(Dest::Nodes(nodes)),
    }
}
