//! The state that a replica has under every protocol, and the routing of shared messages and requests to their handlers.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view. The *driver* is the I/O layer that runs the replica. A *flush* ends
//! each batch of inputs. The *meta record* is the durable state besides the log, such as the epoch and the vote. A configuration *pins* a
//! voter's disk by recording the disk's random id, its *incarnation*, so that a wiped voter does not count. `planted!` injects a known bug,
//! only in tests.
//!
//! Each child module implements one part of [`Replica`], next to the state that only this part needs.

pub(crate) mod append;
mod commit;
mod election_round;
pub(crate) mod election_timer;
mod handover;
mod incarnations;
mod install;
pub(crate) mod invariants;
mod lease;
#[cfg(development)]
mod planted;
pub(crate) mod progress;
mod propose;
pub(crate) mod quiesce;
mod read;
mod reconfigure;
pub(crate) mod recovery;
pub(crate) mod replicate;
mod routine;
mod transfer;

use std::sync::Arc;

use consensus::{
    Action, CheckpointMeta, Config, Consensus, Dest, Event, Lane, Membership, Out, Refusal, Request, Role,
    Status, Token, WriteSeq,
};
use types::{Command, Epoch, NodeId, Now, Rng, Slot, Time, WallTime, planted};

use self::append::{Following, Heartbeat};
use self::election_round::ElectionRounds;
use self::election_timer::ElectionTimer;
use self::recovery::Repair;
use self::replicate::{HeartbeatAck, Leading};
use self::transfer::Chunk;
use crate::configurations::Configurations;
use crate::log::Log;
use crate::writes::Writes;
use crate::{Common, Core, HardState, Integrity, Stamp};

/// The state of a replica that does not depend on its protocol.
#[derive(Clone, Debug, Hash)]
pub struct Replica {
    /// Its settings.
    pub config: Config,
    /// Its only source of randomness.
    pub rng: Rng,

    // Durable state. It changes here first, and `writes` tracks when the change is on disk.
    /// The current epoch.
    pub epoch: Epoch,
    /// Whether it has lost durable state.
    pub integrity: Integrity,
    /// Whether bootstrap is complete: a committed configuration pins the disk of every voter. It never becomes false again.
    pub founded: bool,
    /// Identifies its disk and this run of its process.
    pub stamp: Stamp,
    /// The entries.
    pub log: Log,
    /// The latest committed membership, and the uncommitted ones in the log.
    pub configurations: Configurations,
    /// The writes that are not durable yet.
    pub writes: Writes,

    // Positions in the log. Each is at or below the one before it.
    /// Last slot known to be committed.
    pub commit: Slot,
    /// Last slot handed to the state machine.
    pub emitted: Slot,
    /// Last slot that the state machine has applied.
    pub applied: Slot,
    /// Last slot that the state machine holds durably, in a snapshot called a *checkpoint*.
    pub checkpoint: Slot,
    /// The slot of the checkpoint that the driver is taking, if any.
    pub(crate) checkpoint_asked: Option<Slot>,
    /// Compaction keeps the entries that a peer lacks while they take at most this many bytes.
    pub(crate) lag_bytes_max: u64,
    /// The write that the latest `Committed` event waits for. The installation of a checkpoint must not overtake that event.
    pub(crate) emitted_gate: WriteSeq,
    /// The latest timestamp of any entry so far.
    pub wall: WallTime,

    // Leadership.
    /// The leader's state, if this replica leads its epoch.
    pub leading: Option<Box<Leading>>,
    /// The leader of the current epoch, if it is known.
    pub leader: Option<NodeId>,
    /// When to start an election.
    pub election_timer: ElectionTimer,
    /// The elections that have brought no leader yet.
    pub(crate) election_rounds: ElectionRounds,
    /// The follower's state.
    pub following: Following,
    /// The group is idle: the leader sends no heartbeats, and followers run no election timer.
    pub(crate) quiescent: bool,
    /// The peers that the driver cannot reach.
    pub(crate) absent: Vec<NodeId>,
    /// The progress of restoring log records that were lost to disk damage.
    pub(crate) repair: Repair,
    /// The role, epoch and leader that were last reported to the driver.
    pub(crate) announced: Option<(Role, Epoch, Option<NodeId>)>,
    /// The version of the configuration that was last reported to the driver.
    pub(crate) announced_membership: u64,

    // Commands that the next flush turns into entries.
    pub(crate) proposals: Vec<Command>,
    pub(crate) proposals_bytes: u64,
}

impl Replica {
    /// Whether it leads its epoch.
    #[inline]
    pub fn leads(&self) -> bool {
        self.leading.is_some()
    }

    /// Its role. `campaign` is the state of its own election attempt, which only the protocol knows ([`Core::campaign`]).
    #[inline]
    pub(crate) fn role(&self, campaign: Role) -> Role {
        match campaign {
            _ if self.leads() => Role::Leader,
            Role::Follower if self.integrity != Integrity::Intact || self.has_other_disk() => {
                Role::Recovering
            }
            campaign => campaign,
        }
    }

    /// Its role and log positions, given the protocol's [`Core::campaign`].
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

    /// This is [`Consensus::unapplied_entries`].
    pub fn unapplied_entries(&self) -> Vec<consensus::Entry> {
        let last = match self.leader {
            None => self.commit,
            Some(_) if self.leads() => self.log.last(),
            Some(_) => self.following.verified,
        };
        let records = self.log.read(self.applied.next(), last, u64::MAX).unwrap_or_default();
        records.into_iter().map(|record| record.entry).collect()
    }

    /// The part of the meta record that all protocols share.
    pub fn hard_state(&self) -> HardState {
        HardState {
            wall: self.wall,
            integrity: self.integrity,
            incarnation: self.stamp.incarnation,
            founded: self.founded,
        }
    }

    /// Schedules a write of the meta record for the next flush.
    pub fn save_meta(&mut self) {
        self.writes.save_meta();
    }

    /// Routes a validated message that belongs to the current epoch, or carries no epoch.
    pub(crate) fn on_common<C: Core>(&mut self, now: Now, from: NodeId, message: Common, out: &mut Out<C>) {
        // `note_stamp` returns false for a reply that must be ignored, for example because the peer has restarted since it sent it.
        match message {
            Common::Appended { by, matched, .. } => self.on_appended(now, from, by, matched, out),
            Common::Rejected { by, prev, hint, hint_epoch, .. } => {
                if self.note_stamp(now, from, by, Time(0), out) {
                    self.on_rejected(from, prev, hint, hint_epoch);
                }
            }
            Common::Commit { commit, .. } => self.learn_commit(commit),
            Common::Heartbeat { commit, round, sent, rest, .. } => {
                self.on_heartbeat(now, from, Heartbeat { commit, round, sent, quiesce: rest }, out);
            }
            Common::HeartbeatAck { by, round, verified, sent, clock, priority, .. } => {
                if self.note_stamp(now, from, by, sent, out) {
                    self.note_priority(from, priority);
                    self.note_heartbeat_answered(from, sent);
                    self.on_heartbeat_ack(now, from, HeartbeatAck { round, verified, sent, clock }, out);
                }
            }
            Common::Forward { commands } => self.on_forward(commands),
            Common::ReadAsk { ask } => self.on_read_ask(from, ask),
            Common::ReadAnswer { ask, at } => self.on_read_answer(from, ask, at, out),
            Common::Chunk { start, transfer, meta, wall, index, chunk, last, .. } => {
                // Drop the chunk if this log contradicts `start`, the slot above which the leader holds only entries of its own epoch.
                // Multi-Paxos skips the check: it accepts old slots again in new ballots, so its log's epochs prove nothing.
                if !C::IS_LOG_ORDERED || self.learn_start(start, self.following.verified) {
                    self.on_chunk(
                        from,
                        transfer,
                        wall,
                        Chunk { meta, index, bytes: chunk, is_last: last },
                        out,
                    );
                }
            }
            Common::ChunkAck { transfer, next, failed, .. } => {
                self.on_chunk_ack(now, from, transfer, next, failed, out);
            }
            Common::ReconfigureAsk { ask, changes } => {
                self.on_reconfigure_ask(now, from, ask, &changes, out);
            }
            Common::Reconfigured { ask, at } => self.on_reconfigure_answer(ask, Ok(at), out),
            Common::ReconfigureRefused { ask, refusal } => {
                self.on_reconfigure_answer(ask, Err(refusal), out);
            }
            Common::Append { .. } => {}     // handled by `Core::take_entries`
            Common::TimeoutNow { .. } => {} // reaches this point only if the replica may not campaign
            Common::Repair { by, sent, meta_lost, .. } => {
                if self.note_stamp(now, from, by, sent, out) {
                    self.on_repair(from, by.session, meta_lost, out);
                }
            }
            Common::RepairGoal { session, upto, .. } => self.on_repair_goal(session, upto),
        }
    }

    /// Routes a request of the driver.
    pub(crate) fn on_request(&mut self, now: Now, request: Request, out: &mut Out<impl Core>) {
        match request {
            Request::Propose { token, commands } => self.on_propose(token, commands, out),
            Request::Read { token, level } => self.on_read(token, level, out),
            Request::Reconfigure { token, changes } => self.on_reconfigure(now, token, changes, out),
            Request::TransferLeadership { token, to } => self.on_transfer_leadership(now, token, to, out),
            Request::Applied { upto } => self.on_applied(upto, out),
            Request::CheckpointDurable { at } => self.on_checkpoint_durable(now.mono, at),
            Request::ReleaseLog => self.on_release_log(),
            Request::RetainForPeers(bytes) => self.lag_bytes_max = bytes,
            Request::ReleaseCache => self.evict_applied(0),
            Request::QuiesceAfter(after) => self.config.quiesce_after = Some(after),
            Request::Absent(peers) => self.on_absent(now, peers),
            Request::ChunkRead { transfer, at, epoch, membership, index, chunk, last } => {
                let meta = CheckpointMeta { at, epoch, membership };
                self.on_chunk_read(transfer, Chunk { meta, index, bytes: chunk, is_last: last }, out);
            }
            Request::ChunkLost { transfer } => self.on_chunk_lost(transfer, out),
            Request::ChunkStaged { transfer, index } => self.on_chunk_staged(transfer, index, out),
            Request::CheckpointInstalled { .. } => {} // handled by `Core::on_installed`
        }
    }

    /// Reports a change of role, epoch, leader or membership to the driver.
    #[inline]
    pub(crate) fn announce(&mut self, campaign: Role, out: &mut Out<impl Core>) {
        if self.announced_membership != self.configurations.version() {
            self.announce_membership(out);
        }
        let role = self.role(campaign);
        if self.announced != Some((role, self.epoch, self.leader)) {
            self.announce_leadership(role, out);
        }
    }

    #[cold]
    fn announce_leadership(&mut self, role: Role, out: &mut Out<impl Core>) {
        let Replica { epoch, leader, .. } = *self;
        self.announced = Some((role, epoch, leader));
        self.emit(Event::Leadership { role, epoch, leader }, WriteSeq::NONE, out);
    }

    #[cold]
    fn announce_membership(&mut self, out: &mut Out<impl Core>) {
        self.announced_membership = self.configurations.version();
        let (at, membership) = (self.configurations.slot(), self.membership().clone());
        self.emit(Event::MembershipChanged { at, membership }, WriteSeq::NONE, out);
    }

    /// The configuration in force: the latest one in the log, committed or not.
    #[inline]
    pub fn membership(&self) -> &Membership {
        self.in_force()
    }

    #[inline]
    fn in_force(&self) -> &Arc<Membership> {
        let latest = self.configurations.current();
        planted!(ReconfiguresOnCommit in self.config => let latest = self.configurations.settled());
        latest
    }

    /// The greatest value that a quorum of the configuration in force has reached. During bootstrap, a quorum is all voters, because a
    /// voter with a wiped disk cannot be recognised yet.
    pub fn quorum_value<T: Ord + Copy>(&self, value: impl Fn(NodeId) -> T) -> Option<T> {
        self.quorum_value_of(self.membership(), value)
    }

    /// Like [`quorum_value`](Replica::quorum_value), for another configuration.
    pub fn quorum_value_of<T: Ord + Copy>(
        &self,
        membership: &Membership,
        value: impl Fn(NodeId) -> T,
    ) -> Option<T> {
        let is_bootstrapped = self.founded;
        planted!(BootstrapsByMajority in self.config => let is_bootstrapped = true);
        if !is_bootstrapped {
            return membership.voters().map(value).min();
        }
        let reached = membership.quorum_value(&value);
        planted!(CountsNewAlone in self.config => let reached = membership.settled().quorum_value(&value));
        planted!(CountsOldAlone in self.config => let reached = planted::old_majority(membership, &value));
        reached
    }

    /// Whether the nodes for which `has` is true are a quorum of the configuration in force.
    pub fn is_quorum(&self, has: impl Fn(NodeId) -> bool) -> bool {
        self.quorum_value(has).unwrap_or(false)
    }

    /// The other voters, of both halves if the configuration is joint. `None` if there are none.
    pub fn other_voters(&self) -> Option<Dest> {
        let (me, membership) = (self.config.id, self.membership());
        let voters: std::collections::BTreeSet<NodeId> =
            membership.voters().chain(membership.outgoing.iter().copied()).collect();
        dest(voters.into_iter().filter(|node| *node != me).collect())
    }

    /// Sends a message once write `after` is durable. It travels in the control lane, a queue in which it never waits behind bulk data
    /// such as entries.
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

    /// Sends an election message to all other voters, once write `after` is durable.
    pub fn ask_voters<C: Core>(&self, message: C::Message, after: WriteSeq, out: &mut Out<C>) {
        if let Some(to) = self.other_voters() {
            out.actions.push(Action::Send { to, message, after, lane: Lane::Control });
        }
    }

    /// Sends a message that waits for no write.
    pub fn send_now<C: Core>(&self, to: Dest, message: Common, lane: Lane, out: &mut Out<C>) {
        out.actions.push(Action::Send { to, message: message.into(), after: WriteSeq::NONE, lane });
    }

    /// Gives the driver an event once write `after` is durable. `WriteSeq::NONE` means at once.
    pub(crate) fn emit<C: Consensus>(&self, event: Event, after: WriteSeq, out: &mut Out<C>) {
        out.actions.push(Action::Event { event, after });
    }

    pub(crate) fn refuse(&self, token: Token, refusal: Refusal, out: &mut Out<impl Core>) {
        self.emit(Event::Refused { token, refusal }, WriteSeq::NONE, out);
    }
}

/// The destination for a list of nodes, or `None` if it is empty.
#[inline]
pub(crate) fn dest(mut nodes: Vec<NodeId>) -> Option<Dest> {
    match nodes.len() {
        0 => None,
        1 => nodes.pop().map(Dest::Node),
        _ => Some(Dest::Nodes(nodes)),
    }
}
