//! What a node must know of a state machine besides [`StateMachine`]: where it is stored, its timers, and hooks for its changes.

use std::ops::Range;

use bytes::Bytes;
use consensus_dispatch::ProtocolNumber;
use disk::StateEngine;
use state_machine::{Applier, Content, Fatal, LeaderTimers, Output, StateMachine};
use types::{Epoch, NodeId, Time, Wire};
use write_queue::Effect;

use crate::member::Publication;

/// The command of a binding's machine.
pub type CommandOf<B> = <<B as Binding>::Machine as StateMachine>::Command;

/// Encodes a command for the log. One that its own decoder refuses would stop every replica, so it becomes the empty command, which the
/// machine answers as undecodable.
pub(crate) fn encode_checked<C: Wire>(command: &C) -> Bytes {
    let body = command.to_bytes();
    if C::from_bytes(body.clone()).is_ok() { body } else { Bytes::new() }
}

/// Where a machine keeps its state.
pub enum Source<M> {
    /// In this empty machine. The node writes checkpoints to a file, and recovers from that file and the log.
    Memory(M),
    /// In an engine, header included. The function opens what the engine holds.
    Engine(fn(StateEngine) -> Result<Applier<M>, Fatal>),
}

/// Subjects of renewals ([`Binding::subjects_of`]) that a command may end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Undone {
    /// This one.
    One(Bytes),
    /// All in this range.
    Range(Range<Bytes>),
}

/// The size of a state in memory, and how often it was written to.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// As its quota counts it.
    pub size_bytes: u64,
    /// Rises with each key that is changed. It may start again from a lower number.
    pub changes: u64,
}

/// Binds a state machine to a node. Methods with a receiver run one at a time and in slot order, and hold up the next batch.
pub trait Binding: Send + 'static {
    /// The machine.
    type Machine: StateMachine;

    /// Whether a command with a [`cost`](Binding::cost) waits neither for a disk nor for a long read. Any thread may then apply it.
    const NEVER_BLOCKS: bool = false;

    /// Whether a request of its protocol has a time limit. If not, a write waits in the queue for as long as its client does, and its
    /// timeout runs only from its admission.
    const CLIENTS_HAVE_DEADLINES: bool = true;

    /// Whether large writes wait while the member's memory is short, because the machine keeps them there and may evict for them.
    const IS_MEMORY_BOUND: bool = false;

    /// Whether some commands [may hold](Binding::may_hold) the shard. A replica that lags then asks its peers to pause those.
    const HAS_SCRIPTS: bool = false;

    /// Where the state lives. Called again if the first state turns out to be damaged.
    fn source(&self) -> Source<Self::Machine>;

    /// The timers that run while this node leads.
    fn timers(&self) -> Box<dyn LeaderTimers<Self::Machine>>;

    /// Whether this answer of the timers confirms a renewal. If entries take long to apply, such an answer is given without them.
    fn confirms_renewal(_question: &Bytes, _answer: &Bytes) -> bool {
        false
    }

    /// Names what a renewal's confirmation vouches for, such as a lease.
    fn subjects_of(question: &Bytes) -> Vec<Bytes> {
        vec![question.clone()]
    }

    /// The subjects that this command may end. Their renewals get no confirmation while it is committed and not applied.
    fn renewals_undone_by(_command: &CommandOf<Self>) -> Vec<Undone> {
        Vec::new()
    }

    /// For a machine in memory, from which the node estimates what its snapshots pin. It is asked after every batch.
    fn extent(_machine: &Self::Machine) -> Option<Extent> {
        None
    }

    /// Whether a machine in memory is being filled by an import. Its checkpoint then waits until the log has outgrown the state.
    fn is_importing(_machine: &Self::Machine) -> bool {
        false
    }

    /// Whether a command is a client's ordinary write. While the log has no room, such writes wait in its queue, and any other
    /// command overtakes them. What keeps clients alive or lets an operator help must not wait.
    /// `is_of_clients` says that it was [proposed for](crate::MachineHandle::propose_for) clients, whatever caller it names.
    fn is_queued(_command: &CommandOf<Self>, _is_of_clients: bool) -> bool {
        false
    }

    /// The kind of a queued write. While writes wait, their kinds take turns.
    fn flow(_command: &CommandOf<Self>) -> u64 {
        0
    }

    /// Whether a command may take a *hold*, during which the machine turns other commands away.
    fn may_hold(_command: &CommandOf<Self>) -> bool {
        false
    }

    /// Whether the command with this reply has met a hold. It must tell on every replica, also where nobody waits for the reply.
    #[inline]
    fn hold_effect(_reply: &<Self::Machine as StateMachine>::Reply) -> Effect {
        Effect::Ran
    }

    /// The id of the hold that is in force, and until when writes should wait for its end. Asked only after a command has met one.
    fn hold(&mut self, _machine: &Self::Machine, _now: Time) -> Option<(u64, Time)> {
        None
    }

    /// The state is open, and nothing has been applied in this run.
    fn opened(&mut self, _machine: &Self::Machine, _protocol: ProtocolNumber) {}

    /// A batch is about to be applied.
    fn before_apply(&mut self, _machine: &mut Self::Machine) {}

    /// A batch was committed, and no client has its reply yet. Called on every member, also for entries that are replayed after
    /// a restart. It may take `output.changes`, and must leave the replies.
    fn committed(
        &mut self,
        _machine: &Self::Machine,
        _entries: &[(Epoch, Content)],
        _output: &mut Output<Self::Machine>,
    ) {
    }

    /// A peer's checkpoint replaced the state: the changes in between are never reported.
    fn restored(&mut self, _machine: &Self::Machine) {}

    /// When [`maintain`](Binding::maintain) has work. Nothing is applied inline meanwhile.
    fn maintenance_due(&self, _machine: &Self::Machine) -> Option<Time> {
        None
    }

    /// Does a short step of local work that leaves the replicated state as it is. Called after every batch, and when due.
    ///
    /// # Errors
    /// [`Fatal`] stops the node.
    fn maintain(&mut self, _machine: &mut Self::Machine, _now: Time) -> Result<(), Fatal> {
        Ok(())
    }

    /// How many single keys a command looks up; `None` if it may take longer. A few such lookups are applied inline, by the thread
    /// that learned of the commit.
    fn cost(_command: &CommandOf<Self>) -> Option<usize> {
        None
    }

    /// The [`cost`](Binding::cost) of an encoded command. A binding may know it without decoding all of it.
    fn encoded_cost(body: Bytes) -> Option<usize> {
        Self::cost(CommandOf::<Self>::from_bytes(body).as_ref().ok()?)
    }

    /// The command that stores a member's name and URLs, if the machine keeps them. The member serves only after it is applied.
    fn publish(_member: Publication) -> Option<CommandOf<Self>> {
        None
    }

    /// Whether a batch stored a publication.
    fn has_published(_changes: &<Self::Machine as StateMachine>::Changes) -> bool {
        false
    }

    /// The stored publications.
    ///
    /// # Errors
    /// [`Fatal`] if the state cannot be read.
    fn publications(_machine: &Self::Machine) -> Result<Vec<Publication>, Fatal> {
        Ok(Vec::new())
    }

    /// The command that stops all service because the members' states differ and no majority says whose is right.
    fn alarm(_member: NodeId) -> Option<CommandOf<Self>> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_cannot_be_decoded_is_proposed_as_the_empty_one() {
        let set_catalog = |version| {
            let change = etcd_machine::ClusterChange::SetCatalog {
                version,
                catalog: etcd_machine::StoredCatalog::default(),
            };
            etcd_machine::Command::Cluster(change)
        };
        assert_eq!(encode_checked(&set_catalog(1)), set_catalog(1).to_bytes());
        assert_eq!(encode_checked(&set_catalog(0)), Bytes::new());
    }
}
