//! What must hold at every moment, whatever a claim is about. The first promise that is broken is kept.
//!
//! - J1  All replicas commit the same entry at the same slot, for ever.
//! - J2  An epoch has one leader.
//! - J3  A read sees everything that anybody had applied when it was asked for.
//! - J4  A command whose every attempt was refused is never applied.
//! - J5  No state machine goes back, and the replica's own invariants hold.

use std::collections::{BTreeMap, BTreeSet};

use types::{Command, Epoch, NodeId, SessionId, Slot};

use super::node::batch;
use crate::{CommittedEntry, Consensus, Entry, Event, Role, Token};

/// What a command is known by: its session, and its number there.
type Name = (SessionId, u64);

/// Watches a cluster.
#[derive(Clone, Debug, Default)]
pub struct Checker {
    /// The first promise that was broken.
    pub violation: Option<String>,
    /// Somebody forges messages, which the protocol is not made for: only what a replica says of itself is judged (J5).
    pub messages_are_forged: bool,
    /// Replicas that lie: nothing that they say of themselves counts.
    pub byzantine: BTreeSet<NodeId>,
    committed: BTreeMap<Slot, Entry>,
    leaders: BTreeMap<Epoch, NodeId>,
    floors: BTreeMap<Token, Slot>,
    /// Which command an attempt was for, until it is refused.
    attempts: BTreeMap<Token, Name>,
    /// How many attempts at a command may still succeed.
    open: BTreeMap<Name, u64>,
}

impl Checker {
    /// Notes a broken promise, unless an earlier one is known.
    pub fn report(&mut self, broken: String) {
        self.violation.get_or_insert(broken);
    }

    /// The last slot that anybody has committed.
    pub fn committed_last(&self) -> Option<Slot> {
        self.committed.keys().last().copied()
    }

    /// Somebody tries to have a command applied.
    pub(super) fn on_propose(&mut self, token: Token, command: &Command) {
        let name = (command.session, command.number);
        *self.open.entry(name).or_default() += 1;
        self.attempts.insert(token, name);
    }

    /// Somebody asks for a read point that is at least what is committed by now, or anything at all.
    pub(super) fn on_read(&mut self, token: Token, is_fresh: bool) {
        let floor = if is_fresh { self.committed_last().unwrap_or_default() } else { Slot::ZERO };
        self.floors.insert(token, floor);
    }

    /// Looks at a replica after each of its steps (J2, J5).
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
                self.report(format!("{first:?} and {id:?} lead {:?}", status.epoch));
            }
        }
    }

    /// Hears what a replica tells its driver.
    pub(super) fn on_event(&mut self, id: NodeId, event: &Event) {
        if self.messages_are_forged || self.byzantine.contains(&id) {
            return;
        }
        match event {
            Event::Committed { first, entries } => {
                (first.0..).map(Slot).zip(entries).for_each(|(slot, it)| self.on_commit(id, slot, it));
            }
            Event::ReadReady { token, at } => self.on_read_ready(id, *token, *at),
            Event::Refused { token, .. } => {
                if let Some(name) = self.attempts.remove(token) {
                    self.open.entry(name).and_modify(|open| *open -= 1);
                }
            }
            _ => (),
        }
    }

    /// J1 and J4. The epoch is not compared: some protocols put what they inherit under their own.
    fn on_commit(&mut self, id: NodeId, slot: Slot, CommittedEntry { entry, .. }: &CommittedEntry) {
        if let Some(agreed) = self.committed.get(&slot) {
            if agreed != entry {
                self.report(format!("{id:?} commits {entry:?} at {slot:?}, elsewhere {agreed:?}"));
            }
            return;
        }
        for command in batch(entry).commands {
            if self.open.get(&(command.session, command.number)) == Some(&0) {
                self.report(format!("{id:?} commits command {}, which was refused", command.number));
            }
        }
        self.committed.insert(slot, entry.clone());
    }

    /// J3.
    fn on_read_ready(&mut self, id: NodeId, token: Token, at: Slot) {
        let floor = self.floors.get(&token).copied().unwrap_or_default();
        if at < floor {
            self.report(format!("{id:?} reads at {at:?}, {floor:?} was applied before"));
        }
    }
}
