//! Checks the invariants that every protocol shares, throughout every test. It keeps the first violation.
//!
//! A *slot* is a log position, and an *epoch* is a term, view or ballot. A *read point* is the slot that a replica must apply before it
//! serves a read. An *attempt* is one proposal of a command, which may be retried. A *core* is one replica's protocol state machine.
//!
//! - `StateMachineSafety`: all replicas commit the same entry at a slot.
//! - `ElectionSafety`: an epoch has at most one leader.
//! - `LinearizableReads`: a read point is at or above every slot that was committed when the read was requested.
//! - `RefusedNeverExecutes`: a command is not committed if all of its attempts were refused.
//! - `CheckpointMovesForward`: an installed checkpoint is above the applied slot. `Cluster` checks this one.
//! - `Validity`: a command in a correct replica's session is committed only if it was proposed. See `checks_validity`.
//!
//! The checker also runs each core's own `check_all_invariants` after every step.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{Command, Epoch, NodeId, SessionId, Slot};

use super::node::batch;
use crate::{CommittedEntry, Consensus, Event, FaultModel, Role, Token};

/// Identifies a command: its session, its number and its body.
type CommandKey = (SessionId, u64, Bytes);

/// Observes the replicas of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Checker {
    /// The first invariant that was broken.
    pub violation: Option<String>,
    /// Set by a test that forges more messages than the protocol tolerates. Invariants that span replicas are then not checked.
    pub messages_are_forged: bool,
    /// Enables `Validity`. It is off by default, because many tests write commands straight into logs and messages.
    pub checks_validity: bool,
    /// The Byzantine nodes, whose state and events are not checked.
    pub byzantine: BTreeSet<NodeId>,
    committed: BTreeMap<Slot, CommittedEntry>,
    leaders: BTreeMap<Epoch, NodeId>,
    /// The lowest valid read point of each read.
    floors: BTreeMap<Token, Slot>,
    /// The commands of each proposal that has not been refused.
    attempts: BTreeMap<Token, Vec<CommandKey>>,
    /// How many attempts of each proposed command may still commit.
    open: BTreeMap<CommandKey, u64>,
}

impl Checker {
    /// Records a violation, unless there is an earlier one.
    pub fn report(&mut self, broken: String) {
        self.violation.get_or_insert(broken);
    }

    /// The highest slot that any replica has committed.
    pub fn committed_last(&self) -> Option<Slot> {
        self.committed.keys().last().copied()
    }

    /// Records an attempt to commit these commands.
    pub(super) fn on_propose(&mut self, token: Token, commands: &[Command]) {
        commands.iter().for_each(|command| *self.open.entry(key(command)).or_default() += 1);
        self.attempts.insert(token, commands.iter().map(key).collect());
    }

    /// Records a read request. A linearizable one must see everything that is committed by now.
    pub(super) fn on_read(&mut self, token: Token, is_linearizable: bool) {
        let floor = if is_linearizable { self.committed_last().unwrap_or_default() } else { Slot::ZERO };
        self.floors.insert(token, floor);
    }

    /// Checks a core's own invariants, and that it is the only leader of its epoch.
    pub(super) fn on_step<P: Consensus>(&mut self, id: NodeId, core: &P) {
        if self.byzantine.contains(&id) {
            return;
        }
        if let Err(broken) = core.check_all_invariants() {
            self.report(format!("{id:?}: {broken}"));
        }
        let status = core.status();
        if status.role == Role::Leader && !self.messages_are_forged {
            let first = *self.leaders.entry(status.epoch).or_insert(id);
            if first != id {
                self.report(format!("ElectionSafety: {first:?} and {id:?} lead {:?}", status.epoch));
            }
        }
    }

    /// Checks an event that a core emits.
    pub(super) fn on_event<P: Consensus>(&mut self, id: NodeId, event: &Event) {
        if self.messages_are_forged || self.byzantine.contains(&id) {
            return;
        }
        match event {
            Event::Committed { first, entries } => {
                (first.0..).map(Slot).zip(entries).for_each(|(slot, it)| self.on_commit::<P>(id, slot, it));
            }
            Event::ReadReady { token, at } => self.on_read_ready(id, *token, *at),
            Event::Refused { token, .. } => {
                for command in self.attempts.remove(token).unwrap_or_default() {
                    self.open.entry(command).and_modify(|open| *open -= 1);
                }
            }
            _ => (),
        }
    }

    /// Checks that a committed entry matches the other replicas', and that its commands were allowed to commit.
    fn on_commit<P: Consensus>(&mut self, id: NodeId, slot: Slot, committed: &CommittedEntry) {
        if let Some(agreed) = self.committed.get(&slot) {
            // Some crash-fault protocols commit an inherited entry under a new epoch. Byzantine ones must agree on the epoch too,
            // because replicas sign digests of their states.
            let may_differ_in_epoch = P::CAPABILITIES.fault == FaultModel::Crash;
            if agreed.entry != committed.entry || (agreed.epoch != committed.epoch && !may_differ_in_epoch) {
                self.report(format!(
                    "StateMachineSafety: {id:?} commits {committed:?} at {slot:?}, elsewhere {agreed:?}"
                ));
            }
            return;
        }
        for command in batch(&committed.entry).commands {
            match self.open.get(&key(&command)) {
                Some(0) => self.report(format!(
                    "RefusedNeverExecutes: {id:?} commits command {}, which was refused",
                    command.number
                )),
                None if self.checks_validity && !self.byzantine.contains(&command.session.owner()) => {
                    self.report(format!("Validity: {id:?} commits {command:?}, which nobody proposed"));
                }
                _ => (),
            }
        }
        self.committed.insert(slot, committed.clone());
    }

    /// Checks that a read sees everything that was committed before it was requested.
    fn on_read_ready(&mut self, id: NodeId, token: Token, at: Slot) {
        let floor = self.floors.get(&token).copied().unwrap_or_default();
        if at < floor {
            self.report(format!("LinearizableReads: {id:?} reads at {at:?}, {floor:?} was applied before"));
        }
    }
}

fn key(command: &Command) -> CommandKey {
    (command.session, command.number, command.body.clone())
}
