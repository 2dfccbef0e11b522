//! Drives the coordinator cores of a node: leadership, recovery and the writes of their records.

use std::collections::{BTreeMap, VecDeque};

use atomic_commit::{Config, Coordinator, Output, Record, Request, Vote, presumed_outcome};
use event_schema::{Details, Kind, OpId};
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::CrashPoint;
use types::{NodeId, planted};

use super::journal::{Entry, write_latency};
use super::store::ReplicatedStore;
use super::{Body, Commit, Env, Message, TIMEOUT, Timer, TransactionId, workload};
use crate::environment::{Step, index};

/// What a node has in memory while it believes that it coordinates.
pub(super) struct Leadership {
    epoch: u64,
    pub cores: BTreeMap<TransactionId, Coordinator>,
    /// Its writes that are on their way to the store. They arrive in order.
    writes: VecDeque<(TransactionId, Record)>,
}

impl Commit {
    /// A deposed leader is not told so here: like a real one that was paused, it finds out when a write is refused.
    pub(super) fn heartbeat(&mut self, env: &mut Env, node: NodeId) -> Step {
        env.set_timer(node, env.now() + TIMEOUT / 4, Timer::Heartbeat);
        let Some(store) = self.store.as_mut().filter(|_| ReplicatedStore::is_reachable(env, node)) else {
            return Ok(());
        };
        if self.nodes[index(node)]
            .leadership
            .as_ref()
            .is_some_and(|leadership| leadership.epoch == store.epoch())
        {
            store.renew(env.now());
            return Ok(());
        }
        let Some(epoch) = store.acquire(env.now(), node) else { return Ok(()) };
        let records = store.records().clone();
        self.lead(env, node, epoch, records)
    }

    /// Takes over every transaction that has a record.
    pub(super) fn lead(
        &mut self,
        env: &mut Env,
        node: NodeId,
        epoch: u64,
        records: BTreeMap<TransactionId, Record>,
    ) -> Step {
        env.cause = env.record(node, Kind::Role, || Details::named("coordinator").field("epoch", epoch));
        self.nodes[index(node)].leadership =
            Some(Leadership { epoch, cores: BTreeMap::new(), writes: VecDeque::new() });
        for (transaction, record) in records {
            self.oracle.on_record(transaction, record);
            if !matches!(record, Record::Ended(_)) {
                env.statistics.increase("recovered", 1);
                self.add_coordinator(
                    env,
                    node,
                    transaction,
                    Coordinator::recover(self.config(transaction), record, env.now()),
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn begin_random_transaction(&mut self, env: &mut Env, node: NodeId) -> Step {
        if !self.has_clients {
            return Ok(());
        }
        let mut rng = random::rng(env.seed, Purpose::Client, [node.0, env.now().0, 0]);
        env.set_timer(node, env.now() + workload::think_time(&mut rng), Timer::Client);
        if self.nodes[index(node)].leadership.is_none() {
            return Ok(());
        }
        let branches = workload::draw_branches(&mut rng, env.nodes(), self.protocol);
        self.begin_transaction(env, node, branches, Details::named("transaction"))
    }

    /// Every node takes part and votes yes, so only a fault can make it abort. A node that does not coordinate refuses it.
    pub(super) fn begin_scheduled_transaction(&mut self, env: &mut Env, node: NodeId) -> Step {
        if self.nodes[index(node)].leadership.is_none() {
            env.record(node, Kind::Return, || Details::named("refused"));
            return Ok(());
        }
        let branches = env.nodes().map(|participant| (participant, Vote::Yes)).collect();
        self.begin_transaction(env, node, branches, Details::named("transaction").field("scheduled", true))
    }

    fn begin_transaction(
        &mut self,
        env: &mut Env,
        node: NodeId,
        branches: Vec<(NodeId, Vote)>,
        details: Details,
    ) -> Step {
        let nodes: Vec<NodeId> = branches.iter().map(|(node, _)| *node).collect();
        let transaction = self.oracle.begin(env.now(), branches);
        let details = || details.field("branches", nodes).op(OpId(transaction as u64));
        env.cause = env.record(node, Kind::Invoke, details);
        self.write_record(env, node, transaction, Record::Begun)
    }

    pub(super) fn complete_store_write(&mut self, env: &mut Env, node: NodeId, epoch: u64) -> Step {
        let leadership = &mut self.nodes[index(node)].leadership;
        let current = leadership.as_mut().filter(|leadership| leadership.epoch == epoch);
        let write = current.and_then(|leadership| leadership.writes.pop_front());
        let (Some(store), Some((transaction, record))) = (&mut self.store, write) else { return Ok(()) };
        env.reach(node, CrashPoint::Sync)?;
        let is_allowed = epoch == store.epoch();
        planted!(NoFence in self.options => let is_allowed = true);
        let is_answered = ReplicatedStore::is_reachable(env, node);
        // A write that is not answered may have taken effect.
        let arrives =
            is_answered || random::rng(env.seed, Purpose::Engine, [node.0, env.now().0, 0]).below(2) == 0;
        if is_allowed && arrives {
            store.write(transaction, record);
            self.oracle.on_record(transaction, record);
            env.cause = env.record(node, Kind::Decide, || Entry::Coordinator(transaction, record).details());
        }
        if !(is_allowed && is_answered) {
            env.record(node, Kind::Role, || Details::named("participant"));
            *leadership = None;
            return Ok(());
        }
        env.reach(node, CrashPoint::Synced)?;
        self.on_record_durable(env, node, transaction, record)
    }

    pub(super) fn on_record_durable(
        &mut self,
        env: &mut Env,
        node: NodeId,
        transaction: TransactionId,
        record: Record,
    ) -> Step {
        let now = env.now();
        if record == Record::Begun {
            return self.add_coordinator(
                env,
                node,
                transaction,
                Coordinator::start(self.config(transaction), now),
            );
        }
        self.step_coordinator(env, node, transaction, |core| core.handle_persisted(now, record))
    }

    /// A running core does not repeat its decision to a branch that has acknowledged it, although a late first phase may have
    /// prepared that branch since. Without a core the transaction is forgotten, and abort is presumed.
    pub(super) fn answer_inquiry(
        &self,
        env: &mut Env,
        node: NodeId,
        transaction: TransactionId,
        asker: NodeId,
    ) {
        let Some(leadership) = &self.nodes[index(node)].leadership else { return };
        let is_current = |store: &ReplicatedStore| {
            store.epoch() == leadership.epoch && ReplicatedStore::is_reachable(env, node)
        };
        let outcome = match leadership.cores.get(&transaction) {
            Some(core) => {
                planted!(SkipsRunningTransactions in self.options => return);
                core.outcome()
            }
            None => presumed_outcome(None).filter(|_| self.store.as_ref().is_none_or(is_current)),
        };
        if let Some(outcome) = outcome {
            env.send(node, asker, Message { transaction, body: Body::Request(Request::Finish(outcome)) });
        }
    }

    /// Gives a coordinator one input and carries out its outputs.
    pub(super) fn step_coordinator(
        &mut self,
        env: &mut Env,
        node: NodeId,
        transaction: TransactionId,
        input: impl FnOnce(&mut Coordinator),
    ) -> Step {
        let Some(core) = self.cores(node).and_then(|cores| cores.get_mut(&transaction)) else {
            return Ok(());
        };
        let old_deadline = core.next_timeout();
        input(core);
        if let Some(deadline) = core.next_timeout().filter(|deadline| Some(*deadline) != old_deadline) {
            env.set_timer(node, deadline, Timer::Coordinator(transaction));
        }
        let outputs: Vec<Output> = std::iter::from_fn(|| core.poll_output()).collect();
        outputs.into_iter().try_for_each(|output| self.carry_out(env, node, transaction, output))
    }

    fn carry_out(&mut self, env: &mut Env, node: NodeId, transaction: TransactionId, output: Output) -> Step {
        match output {
            Output::Persist(record) => return self.write_record(env, node, transaction, record),
            Output::Send { to, request } => {
                let to = self.oracle.transactions[transaction].branches[to].node;
                env.send(node, to, Message { transaction, body: Body::Request(request) });
                // One chance in three, so that a crash can fall between any two requests of any phase.
                if random::rng(env.seed, Purpose::Node, [to.0, env.now().0, 0]).below(3) == 0 {
                    return env.reach(node, CrashPoint::Send);
                }
            }
            Output::Decided(outcome) => {
                let details = || Details::named(format!("{outcome:?}")).op(OpId(transaction as u64));
                env.record(node, Kind::Return, details);
                self.oracle.on_answer(env, transaction, node, outcome);
            }
            // The oracle has already seen both outcomes.
            Output::Heuristic { .. } => {}
            Output::Finished(_) => drop(self.cores(node).and_then(|cores| cores.remove(&transaction))),
        }
        Ok(())
    }

    fn write_record(
        &mut self,
        env: &mut Env,
        node: NodeId,
        transaction: TransactionId,
        record: Record,
    ) -> Step {
        let state = &mut self.nodes[index(node)];
        let (Some(_), Some(leadership)) = (&self.store, &mut state.leadership) else {
            return state.journal.append(env, Entry::Coordinator(transaction, record));
        };
        env.reach(node, CrashPoint::Write)?;
        leadership.writes.push_back((transaction, record));
        env.set_timer(
            node,
            env.now() + write_latency(env, node),
            Timer::StoreWrite { epoch: leadership.epoch },
        );
        Ok(())
    }

    fn add_coordinator(
        &mut self,
        env: &mut Env,
        node: NodeId,
        transaction: TransactionId,
        core: Coordinator,
    ) -> Step {
        if let Some(deadline) = core.next_timeout() {
            env.set_timer(node, deadline, Timer::Coordinator(transaction));
        }
        if let Some(cores) = self.cores(node) {
            cores.insert(transaction, core);
        }
        #[cfg(development)]
        if let Some(crate::Planted::Commit(bug)) = self.options.planted {
            return self.step_coordinator(env, node, transaction, |core| core.plant(bug));
        }
        self.step_coordinator(env, node, transaction, |_| {})
    }

    fn cores(&mut self, node: NodeId) -> Option<&mut BTreeMap<TransactionId, Coordinator>> {
        self.nodes[index(node)].leadership.as_mut().map(|leadership| &mut leadership.cores)
    }

    fn config(&self, transaction: TransactionId) -> Config {
        Config {
            protocol: self.protocol,
            branches: self.oracle.transactions[transaction].branches.len(),
            vote_timeout: TIMEOUT,
            retry_min: TIMEOUT / 2,
            retry_max: TIMEOUT * 4,
        }
    }
}
