//! The atomic commit scenario: every node is a participant, and one at a time also coordinates.
//!
//! The coordinator's records are either on the disk of `n1`, which is then the only coordinator, or in a model of a replicated
//! store ([`store`]), where another node takes over. Participants keep theirs in the real log on a simulated disk.

mod coordinate;
mod journal;
mod oracle;
mod participate;
mod store;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use atomic_commit::{Branch, Participant, PeerMessage, Protocol, Reply, Request, Termination};
use event_schema::{Details, OpId};
use sim_inspector::Timers;
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::CrashPoint;
use storage::SimDisk;
use types::NodeId;

use crate::environment::{Scheduled, Step, Traced, index};
use crate::report::{Figure, Statistics};
use crate::simulation::{self, Simulation, System};
use crate::{Algorithm, Options};
use coordinate::Leadership;
use journal::{Entry, Journal};
pub(crate) use oracle::INVARIANTS;
use oracle::Oracle;
use store::ReplicatedStore;
pub(crate) use workload::schedule;

type Env = simulation::Env<Commit>;

/// A transaction's position in [`Oracle::transactions`].
type TransactionId = usize;

/// The unit of all time-outs: several round trips and syncs.
const TIMEOUT: Duration = Duration::from_millis(200);
/// How long all transactions may take to end after the last fault.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct Commit {
    options: Options,
    protocol: Protocol,
    termination: Termination,
    /// `None` if `n1` is the only coordinator.
    store: Option<ReplicatedStore>,
    nodes: Vec<Node>,
    oracle: Oracle,
    /// Whether clients still begin random transactions.
    has_clients: bool,
}

struct Node {
    journal: Journal,
    participants: BTreeMap<TransactionId, Participant>,
    /// Set while it believes that it coordinates.
    leadership: Option<Leadership>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Message {
    transaction: TransactionId,
    body: Body,
}

#[derive(Clone, Copy, Debug)]
enum Body {
    Request(Request),
    Reply(Branch, Reply),
    Inquire,
    Peer(Branch, PeerMessage),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    /// Renews or seeks leadership.
    Heartbeat,
    /// A client begins a transaction, if this node coordinates.
    Client,
    /// The schedule's `write` arrives. As a timer, it can meet a crash point.
    Scheduled,
    Coordinator(TransactionId),
    Participant(TransactionId),
    /// The disk completes a sync.
    Sync,
    /// The oldest write of this epoch reaches the replicated store.
    StoreWrite {
        epoch: u64,
    },
}

impl System for Commit {
    type Message = Message;
    type Timer = Timer;

    const FAULT_PHASE: Duration = Duration::from_secs(4);
    const CRASH_POINTS: &[CrashPoint] =
        &[CrashPoint::Write, CrashPoint::Sync, CrashPoint::Synced, CrashPoint::Promised, CrashPoint::Send];

    /// `3pc` runs as the server does in half of the seeds. In the others only quorum termination can replace the coordinator.
    fn new(options: Options, env: &Env) -> Commit {
        let heads = random::rng(env.seed, Purpose::Setup, [2, 0, 0]).below(2) == 0;
        let (protocol, termination, is_replicated) = match options.algorithm {
            Algorithm::TwoPhase => (Protocol::TwoPhase, Termination::Wait, true),
            Algorithm::TwoPhaseClassic => (Protocol::TwoPhase, Termination::Wait, false),
            Algorithm::ThreePhase => (Protocol::ThreePhase, Termination::Quorum, heads),
            Algorithm::ThreePhaseClassic => (Protocol::ThreePhase, Termination::Timeout, false),
            _ => unreachable!("it has its own system"),
        };
        let node = |id| Node {
            journal: Journal::new(env.seed, id),
            participants: BTreeMap::new(),
            leadership: None,
        };
        Commit {
            has_clients: !options.scripted,
            options,
            protocol,
            termination,
            store: is_replicated.then(ReplicatedStore::new),
            nodes: env.nodes().map(node).collect(),
            oracle: Oracle::default(),
        }
    }

    fn boot(&mut self, env: &mut Env, node: NodeId) -> Step {
        let mut branches = BTreeMap::new();
        let mut records = BTreeMap::new();
        for entry in self.nodes[index(node)].journal.open(env)? {
            match entry {
                Entry::Branch(transaction, record) => drop(branches.insert(transaction, record)),
                Entry::Coordinator(transaction, record) => drop(records.insert(transaction, record)),
            }
        }
        for (transaction, record) in branches {
            self.recover_participant(env, node, transaction, record);
        }
        env.set_timer(node, env.now(), Timer::Client);
        if self.store.is_some() {
            env.set_timer(node, env.now(), Timer::Heartbeat);
        } else if node == self.leader() {
            self.lead(env, node, 0, records)?;
        }
        Ok(())
    }

    fn crash(&mut self, env: &mut Env, node: NodeId) {
        let Node { journal, participants, leadership } = &mut self.nodes[index(node)];
        journal.crash(env);
        participants.clear();
        *leadership = None;
    }

    fn request(&mut self, env: &mut Env, node: NodeId, _: Scheduled) {
        env.set_timer(node, env.now(), Timer::Scheduled);
    }

    fn deliver(&mut self, env: &mut Env, from: NodeId, to: NodeId, message: Message) -> Step {
        let Message { transaction, body } = message;
        let now = env.now();
        match body {
            Body::Request(request) => {
                self.step_participant(env, to, transaction, from, |core| core.handle_request(now, request))
            }
            Body::Peer(peer, message) => self
                .step_participant(env, to, transaction, from, |core| core.handle_message(now, peer, message)),
            Body::Reply(branch, reply) => {
                self.step_coordinator(env, to, transaction, |core| core.handle_reply(now, branch, reply))
            }
            Body::Inquire => {
                self.answer_inquiry(env, to, transaction, from);
                Ok(())
            }
        }
    }

    fn fire(&mut self, env: &mut Env, node: NodeId, timer: Timer) -> Step {
        let now = env.now();
        match timer {
            Timer::Heartbeat => self.heartbeat(env, node),
            Timer::Client => self.begin_random_transaction(env, node),
            Timer::Scheduled => self.begin_scheduled_transaction(env, node),
            Timer::Coordinator(transaction) => {
                self.step_coordinator(env, node, transaction, |core| core.handle_timeout(now))
            }
            Timer::Participant(transaction) => {
                self.step_participant(env, node, transaction, self.leader(), |core| core.handle_timeout(now))
            }
            Timer::Sync => self.complete_sync(env, node),
            Timer::StoreWrite { epoch } => self.complete_store_write(env, node, epoch),
        }
    }

    fn timers(&self, node: NodeId) -> Option<Timers> {
        let Node { participants, leadership, .. } = &self.nodes[index(node)];
        let waits = participants
            .iter()
            .filter_map(|(id, core)| Some((format!("T{id} timeout"), core.next_timeout()?)));
        let coordinated = leadership.iter().flat_map(|leadership| &leadership.cores);
        let retries =
            coordinated.filter_map(|(id, core)| Some((format!("T{id} retry"), core.next_timeout()?)));
        Some(waits.chain(retries).collect())
    }

    fn leader(&self) -> NodeId {
        self.store.as_ref().map_or(NodeId(1), ReplicatedStore::leader)
    }

    fn disk(&self, node: NodeId) -> Option<&SimDisk> {
        Some(self.nodes[index(node)].journal.disk())
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.oracle.violation.take()
    }

    fn check_end(simulation: &mut Simulation<Commit>) -> Result<(), Violation> {
        simulation.system.has_clients = false;
        // Under the time-out rule a restarted participant must ask, so it blocks too. That is not what the variant is for.
        if simulation.system.termination != Termination::Timeout {
            simulation
                .settle(TIMEOUT * 2, SETTLE_LIMIT, |system, env| system.oracle.check_termination(env))?;
        }
        simulation.env.nodes().for_each(|node| simulation.restart(node));
        simulation.settle(TIMEOUT * 2, SETTLE_LIMIT, |system, env| {
            system.oracle.check_termination(env)?;
            system.oracle.check_completion()
        })?;
        simulation.system.oracle.tally(&mut simulation.env.statistics);
        Ok(())
    }
}

impl Commit {
    /// Makes all that the node has written durable, and releases what waited for it.
    fn complete_sync(&mut self, env: &mut Env, node: NodeId) -> Step {
        let synced = self.nodes[index(node)].journal.sync(env)?;
        for entry in &synced.entries {
            match *entry {
                Entry::Branch(transaction, record) => {
                    self.oracle.on_branch_record(env, transaction, node, record)
                }
                Entry::Coordinator(transaction, record) => self.oracle.on_record(transaction, record),
            }
        }
        env.reach(node, CrashPoint::Synced)?;
        for (to, message) in synced.released {
            env.send(node, to, message);
        }
        for entry in synced.entries {
            if let Entry::Coordinator(transaction, record) = entry {
                self.on_record_durable(env, node, transaction, record)?;
            }
        }
        env.reach(node, CrashPoint::Promised)
    }
}

impl Traced for Message {
    fn details(&self) -> Details {
        let details = match self.body {
            Body::Request(request) => Details::named(format!("{request:?}")),
            Body::Reply(_, reply) => Details::named(format!("{reply:?}")),
            Body::Inquire => Details::named("Inquire"),
            Body::Peer(_, PeerMessage::Query(attempt)) => {
                Details::named("Query").field("round", attempt.round)
            }
            Body::Peer(_, PeerMessage::State { attempt, accepted }) => Details::named("State")
                .field("round", attempt.round)
                .field("accepted", accepted.map(|proposal| format!("{:?}", proposal.outcome))),
            Body::Peer(_, PeerMessage::Propose(proposal)) => {
                Details::named(format!("Propose({:?})", proposal.outcome))
                    .field("round", proposal.attempt.round)
            }
            Body::Peer(_, PeerMessage::Accepted(attempt)) => {
                Details::named("Accepted").field("round", attempt.round)
            }
            Body::Peer(_, PeerMessage::Decided(outcome)) => Details::named(format!("Decided({outcome:?})")),
        };
        details.op(OpId(self.transaction as u64))
    }
}

pub(crate) fn figures(statistics: &Statistics) -> Vec<Figure> {
    let count = |key, label| Figure::new(key, label, statistics.count(key));
    vec![
        count("committed", "transactions committed"),
        count("aborted", "transactions aborted"),
        count("recovered", "taken over after a crash or failover"),
        count("syncs", "disk syncs"),
        Figure::new("commit_p50_seconds", "time to commit, median (s)", statistics.percentile("commit", 50)),
        Figure::new(
            "prepared_p50_seconds",
            "time prepared, median (s)",
            statistics.percentile("prepared", 50),
        ),
        Figure::new(
            "prepared_max_seconds",
            "time prepared, longest (s)",
            statistics.percentile("prepared", 100),
        ),
    ]
}
