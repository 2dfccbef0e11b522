//! What a seed decides: the faults, the miners' power, the first difficulty, and what clients do.

use std::time::Duration;

use proof_of_work::{Block, Hash, Message, Node, Rules, Template, Transaction};
use sim_kernel::network::NetworkProfile;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{self, FaultProfile, Schedule, ScheduleParameters};
use types::{NodeId, Rng, WallTime};

use super::{Env, HONEST_PHASE, INTERVAL, Mining, Pow, Share, Timer, events};
use crate::Options;
use crate::environment::index;
use crate::leaderless::leaderless_faults;

/// The hash power of all miners together: the difficulty at which they find one block in an interval.
pub(super) const HASHES_PER_INTERVAL: u64 = 128;
/// Short, so that a run retargets several times and its forks differ in difficulty.
const HONEST_RETARGET_PERIOD: u64 = 10;
/// Bitcoin's. No attack lasts so long, as the formulas assume.
const ATTACK_RETARGET_PERIOD: u64 = 2_016;
/// The delay of every message during an attack. The formulas assume none.
const ATTACK_DELAY: Duration = Duration::from_micros(10);

/// An attack has no faults. Neither has one in four of the other runs, so that agreement is checked from its start.
pub(crate) fn schedule(options: &Options, seed: u64, nodes: u64) -> Schedule {
    let without_faults = |delay_min, delay_max| Schedule {
        net: NetworkProfile { delay_min, delay_max, ..NetworkProfile::RELIABLE },
        byzantine_nodes: Vec::new(),
        faults: Vec::new(),
    };
    if options.mining.attack.is_some() {
        return without_faults(ATTACK_DELAY, ATTACK_DELAY);
    }
    let mut rng = random::rng(seed, Purpose::Setup, [1, 0, 0]);
    if rng.below(4) == 0 {
        return without_faults(Duration::from_millis(2), Duration::from_millis(20));
    }
    let scale = INTERVAL * 3;
    let drawn = FaultProfile::draw(&mut rng, scale, seed);
    let profile = leaderless_faults(FaultProfile { gap: drawn.gap * 12, clock: 0, ..drawn });
    let parameters = ScheduleParameters {
        profile,
        nodes,
        spares: 0,
        fault_phase: HONEST_PHASE,
        election: scale,
        heartbeat: INTERVAL,
        drift_ppm: 0,
    };
    schedule::generate(seed, &parameters)
}

/// Without an attacker, the first difficulty may be half or twice what it should be.
pub(super) fn rules(mining: &Mining, env: &Env) -> Rules {
    let (retarget_period, initial_difficulty) = match mining.attack {
        Some(_) => (ATTACK_RETARGET_PERIOD, HASHES_PER_INTERVAL),
        None => {
            let doublings = random::rng(env.seed, Purpose::Setup, [2, 0, 0]).below(3);
            (HONEST_RETARGET_PERIOD, (HASHES_PER_INTERVAL / 2) << doublings)
        }
    };
    Rules {
        interval: INTERVAL,
        retarget_period,
        initial_difficulty,
        genesis_time: env.now_at(NodeId(1)).wall,
        initial_owners: env.node_count() as u64,
    }
}

/// Each node's hashes per second. An attacker is the last node; the others differ by up to a factor of four.
pub(super) fn hash_rates(env: &Env, attacker: Option<Share>) -> Vec<f64> {
    let mut rng = random::rng(env.seed, Purpose::Setup, [3, 0, 0]);
    let honest_count = env.node_count() - usize::from(attacker.is_some());
    let weights: Vec<f64> = (0..honest_count).map(|_| rng.between(1, 4) as f64).collect();
    let share_per_weight = (1.0 - attacker.map_or(0.0, Share::fraction)) / weights.iter().sum::<f64>();
    let shares = weights.iter().map(|weight| weight * share_per_weight).chain(attacker.map(Share::fraction));
    shares.map(|share| share * HASHES_PER_INTERVAL as f64 / INTERVAL.as_secs_f64()).collect()
}

/// The time until a node's client acts again. All clients together act about once in an interval.
pub(super) fn think_time(env: &Env, rng: &mut Rng) -> Duration {
    millis_between(rng, 1, 2 * INTERVAL.as_millis() as u64 * env.node_count() as u64)
}

impl Pow {
    /// Pays with any coin that the node believes unspent, so that payments at two nodes may conflict. Now and then it
    /// sends the others an invalid block instead.
    pub(super) fn run_client(&mut self, env: &mut Env, id: NodeId) {
        let mut rng = random::rng(env.seed, Purpose::Client, [id.0, env.now().0, 0]);
        env.set_timer(id, env.now() + think_time(env, &mut rng), Timer::Client);
        let Some(miner) = &self.hosts[index(id)].miner else { return };
        let coins: Vec<(Hash, NodeId)> = miner.node().chain().ledger().coins().collect();
        let Some(&(coin, from)) = rng.pick(&coins) else { return };
        let payment = Transaction { coin, from, to: NodeId(rng.between(1, env.node_count() as u64)) };
        if rng.below(10) == 0 {
            let Some((flaw, block)) = forge(&mut rng, miner.node(), env.now_at(id).wall, payment) else {
                return;
            };
            self.oracle.on_created(&block);
            events::forged(env, id, &block, flaw);
            for peer in env.nodes().filter(|peer| *peer != id) {
                env.send(id, peer, Message::Blocks(vec![block.clone()]));
            }
            return;
        }
        events::payment(env, id, &payment);
        let mut is_accepted = false;
        self.step(env, id, |miner, _| is_accepted = miner.node_mut().submit(payment));
        env.statistics.answered += 1;
        events::payment_answered(env, id, is_accepted);
        if is_accepted {
            self.oracle.on_payment(id, payment);
        }
    }
}

/// An invalid block on the node's tip, and what is wrong with it. At a difficulty of 1 there is no work to avoid.
fn forge(rng: &mut Rng, node: &Node, now: WallTime, payment: Transaction) -> Option<(&'static str, Block)> {
    let mut template = node.template(now);
    let difficulty = template.header.difficulty;
    match rng.below(3) {
        0 if difficulty > 1 => {
            let mut blocks = (0..).map(|nonce| template.clone().with_nonce(nonce));
            Some(("no proof of work", blocks.find(|block| !block.hash().meets(difficulty))?))
        }
        1 if difficulty > 1 => {
            template.header.difficulty /= 2;
            Some(("too low a difficulty", template.solve()))
        }
        2 => Some(("a coin spent twice", Template { transactions: vec![payment; 2], ..template }.solve())),
        _ => None,
    }
}
