//! The proof-of-work scenario: miners of unequal power, with payments and forged blocks, or with one attacker.
//!
//! A miner finds a block after an exponential wait, at the rate of its hash power divided by the difficulty. The nonce is
//! then really searched for, and every node checks it.

mod attack;
mod block_tree;
mod events;
mod figures;
mod oracle;
mod settings;
mod workload;

use std::time::Duration;

use proof_of_work::{Block, Chain, Message, Miner, Output, Rules, Strategy, TipChange};
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::CrashPoint;
use sim_kernel::{Scenario, Violation};
use storage::SimDisk;
use types::{NodeId, Time, WallTime};

use crate::Options;
use crate::environment::{Step, index};
use crate::simulation::{self, Simulation, System};
use attack::AttackRun;
pub(crate) use figures::{comparisons, figures};
pub(crate) use oracle::INVARIANTS;
use oracle::Oracle;
pub use settings::{Attack, Mining, Share};
pub(crate) use workload::schedule;

type Env = simulation::Env<Pow>;

/// The mean time between blocks, and the time between a node's announcements.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long faults occur in a run without an attacker.
const HONEST_PHASE: Duration = Duration::from_secs(60);
/// How long all miners together may take to converge after the last fault, and again to confirm all payments.
const SETTLE_LIMIT: Duration = Duration::from_secs(120);
/// How long agreement is checked once they have converged.
const AGREEMENT_PHASE: Duration = Duration::from_secs(15);

pub(crate) struct Pow {
    options: Options,
    rules: Rules,
    hosts: Vec<Host>,
    oracle: Oracle,
    attack: Option<AttackRun>,
    has_clients: bool,
}

/// A miner's machine.
struct Host {
    /// `None` while it is down.
    miner: Option<Miner>,
    hashes_per_second: f64,
    /// Counts its searches for a block. Only the timer of the last one is valid.
    search: u64,
    /// The difficulty of that search; `None` once it has ended.
    search_difficulty: Option<u64>,
    stored: Vec<Block>,
    /// How many of them survive a crash. It syncs with each announcement.
    synced: usize,
}

#[derive(Clone, Debug)]
pub(crate) enum Timer {
    /// The search with this number succeeds.
    Found(u64),
    /// The announcement with this number is due.
    Announce(u64),
    Client,
    /// A found block reaches its miner's node.
    Submit(Block),
    /// A message that was held back leaves.
    Send(NodeId, Message),
    /// The seller's goods reach the double spender.
    Goods,
}

impl System for Pow {
    type Message = Message;
    type Timer = Timer;

    /// The workload decides how long a run is.
    const FAULT_PHASE: Duration = Duration::ZERO;
    const CRASH_POINTS: &[CrashPoint] = &[];

    fn new(options: Options, env: &Env) -> Pow {
        let nodes = env.node_count() as u64;
        let schedule = options.schedule.clone().unwrap_or_else(|| schedule(&options, env.seed, nodes));
        let rules = workload::rules(&options.mining, env);
        let attack = AttackRun::new(&options.mining, &rules, NodeId(nodes), schedule.net);
        let mut oracle = Oracle::new(rules, env.node_count(), options.mining.confirmations);
        let has_faults = schedule.faults.iter().any(|timed| options.algorithm.supports(&timed.fault));
        if attack.is_none() && !has_faults && schedule.net.loss_ppm == 0 {
            oracle.require_agreement();
        }
        let attacker_share = attack.as_ref().map(|_| options.mining.attacker_share);
        let hosts = workload::hash_rates(env, attacker_share).into_iter().map(Host::new).collect();
        Pow { has_clients: attack.is_none(), options, rules, hosts, oracle, attack }
    }

    fn boot(&mut self, env: &mut Env, id: NodeId) -> Step {
        let host = &mut self.hosts[index(id)];
        let mut node = proof_of_work::Node::new(self.rules, id);
        #[cfg(development)]
        if let Some(crate::Planted::ProofOfWork(bug)) = self.options.planted {
            node.plant(bug);
        }
        node.restore(env.now_at(id).wall, &host.stored);
        self.oracle.on_boot(id, &host.stored);
        let strategy = self.attack.as_ref().map_or(Strategy::Honest, |attack| attack.strategy_of(id));
        events::role(env, id, strategy, self.attack.as_ref().is_some_and(|attack| attack.is_seller(id)));
        events::restored(env, id, node.chain());
        host.miner = Some(Miner::new(node, strategy));

        let mut rng = random::rng(env.seed, Purpose::Node, [id.0, env.machine(id).boots, 0]);
        env.set_timer(id, env.now() + millis_between(&mut rng, 1, 1_000), Timer::Announce(0));
        if self.has_clients {
            env.set_timer(id, env.now() + workload::think_time(env, &mut rng), Timer::Client);
        }
        self.step(env, id, |_, _| {});
        Ok(())
    }

    fn crash(&mut self, _: &mut Env, id: NodeId) {
        let host = &mut self.hosts[index(id)];
        (host.miner, host.search_difficulty) = (None, None);
        host.stored.truncate(host.synced);
        self.oracle.on_crash(id);
        if let Some(attack) = &mut self.attack {
            attack.on_crash(id);
        }
    }

    fn deliver(&mut self, env: &mut Env, from: NodeId, to: NodeId, message: Message) -> Step {
        self.step(env, to, |miner, now| miner.handle_message(now, from, message));
        Ok(())
    }

    fn fire(&mut self, env: &mut Env, id: NodeId, timer: Timer) -> Step {
        match timer {
            Timer::Found(search) if search == self.hosts[index(id)].search => self.find_block(env, id),
            Timer::Announce(number) => self.announce(env, id, number),
            Timer::Client if self.has_clients => self.run_client(env, id),
            Timer::Submit(block) => self.step(env, id, |miner, now| miner.handle_found(now, block)),
            Timer::Send(to, message) => env.send(id, to, message),
            Timer::Goods => self.step(env, id, Miner::handle_goods),
            Timer::Found(_) | Timer::Client => {}
        }
        Ok(())
    }

    fn leader(&self) -> NodeId {
        NodeId(1)
    }

    fn disk(&self, _: NodeId) -> Option<&SimDisk> {
        None
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.oracle.violation.take()
    }

    fn finish_workload(simulation: &mut Simulation<Pow>) -> Result<(), Violation> {
        if simulation.system.attack.is_some() {
            return attack::run_to_end(simulation);
        }
        simulation.run_until(Time(0) + HONEST_PHASE, |_| false).map(drop)
    }

    fn check_end(simulation: &mut Simulation<Pow>) -> Result<(), Violation> {
        simulation.system.has_clients = false;
        // A clogged link may still hold back blocks that no running node has.
        simulation.run_for(simulation.env.last_arrival.since(simulation.env.now()).min(SETTLE_LIMIT))?;
        simulation.run_for(INTERVAL)?;
        let limit = SETTLE_LIMIT.div_f64(simulation.system.running_share());
        simulation.settle(INTERVAL, limit, |pow, _| oracle::check_convergence(pow.chains()))?;
        if simulation.system.attack.is_none() {
            simulation.system.oracle.require_agreement();
            simulation.run_for(AGREEMENT_PHASE)?;
            simulation.settle(INTERVAL, limit, |pow, _| pow.oracle.check_inclusion(pow.chains()))?;
        }
        let Simulation { system, env, .. } = simulation;
        system.chains().try_for_each(|(id, chain)| system.oracle.check_ledger(id, chain))?;
        if let Some((_, chain)) = system.chains().next() {
            figures::tally(&mut env.statistics, &system.rules, chain);
            system.attack.iter().for_each(|attack| attack.tally(&mut env.statistics, chain));
        }
        Ok(())
    }
}

impl Pow {
    /// Gives a running miner one input and carries out its outputs.
    fn step(&mut self, env: &mut Env, id: NodeId, input: impl FnOnce(&mut Miner, WallTime)) {
        let Some(mut miner) = self.hosts[index(id)].miner.take() else { return };
        let was_attacking = miner.is_attacking();
        input(&mut miner, env.now_at(id).wall);
        while let Some(output) = miner.node_mut().poll_output() {
            self.carry_out(env, id, miner.node().chain(), output);
        }
        if let Some(attack) = self.attack.as_mut().filter(|_| was_attacking && !miner.is_attacking()) {
            attack.end();
            events::role(env, id, Strategy::Honest, false);
        }
        self.oracle.check_tip(id, miner.node().chain());
        let host = &mut self.hosts[index(id)];
        host.keep_searching(env, id, miner.difficulty());
        host.miner = Some(miner);
    }

    fn carry_out(&mut self, env: &mut Env, id: NodeId, chain: &Chain, output: Output) {
        match output {
            Output::Send(to, message) => env.send(id, to, message),
            Output::Broadcast(message) => {
                for peer in env.nodes().filter(|peer| *peer != id) {
                    match self.attack.as_ref().and_then(|attack| attack.send_delay(env, id, peer)) {
                        Some(delay) => {
                            env.set_timer(id, env.now() + delay, Timer::Send(peer, message.clone()))
                        }
                        None => env.send(id, peer, message.clone()),
                    }
                }
            }
            Output::Store(block) => {
                self.oracle.on_stored(id, &block);
                self.hosts[index(id)].stored.push(block);
            }
            Output::TipChanged(change) => self.on_tip_change(env, id, chain, &change),
            Output::Rejected(hash, error) => {
                env.statistics.increase("rejected", 1);
                events::rejected(env, id, hash, error);
                self.oracle.on_rejected(id, hash, error);
            }
            Output::Attack(step) => events::attack_step(env, id, step),
        }
    }

    /// `chain` is as the whole step has left it, which may be after further changes.
    fn on_tip_change(&mut self, env: &mut Env, id: NodeId, chain: &Chain, change: &TipChange) {
        events::tip_change(env, id, chain, change);
        self.oracle.on_tip_change(id, chain);
        let depth = change.disconnected.len() as u64;
        if depth > 0 {
            env.statistics.increase("reorganisations", 1);
        }
        if depth >= self.options.mining.confirmations {
            env.statistics.increase("deep_reorganisations", 1);
        }
        match &mut self.attack {
            Some(attack) => attack.on_tip_change(env, id, chain),
            // Replaying the chain is too slow for the many reorganisations of an attack, whose ledgers are checked at the end.
            None if depth > 0 => self.oracle.on_reorganisation(id, chain),
            None => {}
        }
    }

    fn find_block(&mut self, env: &mut Env, id: NodeId) {
        let host = &mut self.hosts[index(id)];
        let Some(miner) = &host.miner else { return };
        host.search_difficulty = None;
        let block = miner.template(env.now_at(id).wall).solve();
        env.statistics.increase("mined", 1);
        self.oracle.on_created(&block);
        let holds = self.attack.as_ref().and_then(|attack| attack.transaction_in(&block));
        events::found(env, id, &block, miner.is_attacking(), holds);
        match self.attack.as_ref().and_then(|attack| attack.eavesdropper_on(id)) {
            Some((attacker, head_start)) => {
                env.send(id, attacker, Message::Blocks(vec![block.clone()]));
                env.set_timer(id, env.now() + head_start, Timer::Submit(block));
                self.step(env, id, |_, _| {});
            }
            None => self.step(env, id, |miner, now| miner.handle_found(now, block)),
        }
    }

    fn announce(&mut self, env: &mut Env, id: NodeId, number: u64) {
        let host = &mut self.hosts[index(id)];
        host.synced = host.stored.len();
        env.set_timer(id, env.now() + INTERVAL, Timer::Announce(number + 1));
        let nodes = env.node_count() as u64;
        if let Some(offset) = number.checked_rem(nodes - 1) {
            let peer = NodeId((id.0 + offset) % nodes + 1);
            self.step(env, id, |miner, _| miner.node_mut().announce_to(peer));
        }
    }

    /// The chain of each running node.
    fn chains(&self) -> impl Iterator<Item = (NodeId, &Chain)> {
        let nodes = self.hosts.iter().filter_map(|host| Some(host.miner.as_ref()?.node()));
        nodes.map(|node| (node.id(), node.chain()))
    }

    /// The part of all hash power that runs; 1 if none does.
    fn running_share(&self) -> f64 {
        let running = self.hosts.iter().filter(|host| host.miner.is_some());
        let power: f64 = running.map(|host| host.hashes_per_second).sum();
        if power > 0.0 { power / workload::HASHES_PER_INTERVAL as f64 } else { 1.0 }
    }
}

impl Host {
    fn new(hashes_per_second: f64) -> Host {
        Host {
            miner: None,
            hashes_per_second,
            search: 0,
            search_difficulty: None,
            stored: Vec::new(),
            synced: 0,
        }
    }

    /// Draws when the next block is found. The wait has no memory, so a search goes on across tips of the same difficulty.
    fn keep_searching(&mut self, env: &mut Env, id: NodeId, difficulty: u64) {
        if self.search_difficulty.replace(difficulty) == Some(difficulty) {
            return;
        }
        self.search += 1;
        let mut rng = random::rng(env.seed, Purpose::Latency, [id.0, self.search, 0]);
        let wait = proof_of_work::analysis::search_time(&mut rng, difficulty, self.hashes_per_second);
        env.set_timer(id, env.now() + wait, Timer::Found(self.search));
    }
}
