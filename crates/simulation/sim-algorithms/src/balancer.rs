//! The balancing scenario: a gateway at `n1` with one of the server's pools for each policy, and a backend at every other node.
//!
//! In each round the same users send one request each, in a new order. The gateway sends every request once for each policy, so the
//! policies meet the same users and the same faults. Only the messages of `ring` are traced. Before a round, the gateway learns the
//! members and looks at their true state, in place of the registry and its health checks. Backends have the weight 1, until a
//! schedule says `operator n2 do=weight-3`.

mod round;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use balancing::{Member, Outcome, Policy, Pool, PoolConfig, Query, Ticket};
use event_schema::{Details, Kind};
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{CrashPoint, Fault, MemberChange, Schedule, Target, Timed};
use storage::SimDisk;
use types::{NodeId, Time, planted};

use self::round::{Round, USERS, hash_of};
use crate::Options;
use crate::environment::{Step, Traced};
use crate::leaderless::leaderless_schedule;
use crate::report::{Figure, Statistics};
use crate::simulation::{self, Simulation, System};

type Env = simulation::Env<Balancer>;

const MINIMAL_MOVEMENT: &str = "MinimalMovement";
const UNHEALTHY_GETS_NOTHING: &str = "UnhealthyGetsNothing";
pub(crate) const INVARIANTS: [&str; 2] = [MINIMAL_MOVEMENT, UNHEALTHY_GETS_NOTHING];

const GATEWAY: NodeId = NodeId(1);
const ROUND: Duration = Duration::from_secs(1);
const REQUEST_GAP: Duration = Duration::from_millis(15);
/// How long a backend works on a request, however many it has.
const SERVICE_TIME: Duration = Duration::from_millis(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// A round has too few users to show a greater difference.
const WEIGHT_MAX: u32 = 100;

pub(crate) struct Balancer {
    options: Options,
    /// The registered backends.
    members: BTreeSet<NodeId>,
    /// The weights that a schedule has set.
    weights: BTreeMap<NodeId, u32>,
    /// `None` while the gateway is down.
    gateway: Option<Gateway>,
    rounds_begun: u64,
    /// For each user, the backend that the ring last chose, and those that it could choose from, with their weights.
    last_choices: BTreeMap<usize, (NodeId, BTreeMap<NodeId, u32>)>,
    violation: Option<Violation>,
    has_clients: bool,
}

struct Gateway {
    /// In the order of [`Policy::ALL`].
    pools: Vec<Pool<NodeId>>,
    /// The healthy members, with their weights.
    healthy: BTreeMap<NodeId, u32>,
    /// The rounds that still have requests to send or to finish.
    rounds: BTreeMap<u64, Round>,
    in_flight: BTreeMap<RequestId, (Ticket, Time)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId {
    round: u64,
    user: usize,
    /// Its position in [`Policy::ALL`].
    policy: usize,
}

#[derive(Clone, Copy)]
pub(crate) enum Message {
    Request(RequestId),
    Response(RequestId),
}

pub(crate) enum Timer {
    Round,
    Send { round: u64, user: usize },
    GiveUp { round: u64, user: usize },
    Served(RequestId),
}

impl System for Balancer {
    type Message = Message;
    type Timer = Timer;

    const FAULT_PHASE: Duration = Duration::from_secs(10);
    const CRASH_POINTS: &[CrashPoint] = &[];

    fn new(options: Options, env: &Env) -> Balancer {
        Balancer {
            options,
            members: env.nodes().skip(1).collect(),
            weights: BTreeMap::new(),
            gateway: None,
            rounds_begun: 0,
            last_choices: BTreeMap::new(),
            violation: None,
            has_clients: true,
        }
    }

    /// A node whose first change is to be added does not begin as a member.
    fn prepare(&mut self, faults: &[Timed]) {
        let mut mentioned = BTreeSet::new();
        for timed in faults {
            if let Fault::Member { who: Target::Node(node), change } = timed.fault
                && mentioned.insert(node)
                && change == MemberChange::Add
            {
                self.members.remove(&node);
            }
        }
    }

    fn boot(&mut self, env: &mut Env, node: NodeId) -> Step {
        self.trace_role(env, node);
        if node == GATEWAY {
            let pool = |policy| {
                let rng = random::rng(env.seed, Purpose::Node, [policy as u64, env.machine(node).boots, 0]);
                Pool::new(PoolConfig { policy, ..PoolConfig::default() }, env.now(), rng)
            };
            let pools = Policy::ALL.map(pool).into();
            self.gateway = Some(Gateway {
                pools,
                healthy: BTreeMap::new(),
                rounds: BTreeMap::new(),
                in_flight: BTreeMap::new(),
            });
            env.set_timer(GATEWAY, env.now(), Timer::Round);
        }
        Ok(())
    }

    fn crash(&mut self, _: &mut Env, node: NodeId) {
        if node == GATEWAY {
            self.gateway = None;
        }
    }

    fn change_member(&mut self, env: &mut Env, node: NodeId, change: MemberChange) {
        let has_changed = match change {
            MemberChange::Add => node != GATEWAY && self.members.insert(node),
            _ => self.members.remove(&node),
        };
        if has_changed {
            self.trace_role(env, node);
        }
    }

    fn operate(&mut self, env: &mut Env, node: NodeId, action: &str) {
        if let Some(weight) = weight_of(action).filter(|_| node != GATEWAY) {
            self.weights.insert(node, weight);
            env.record(node, Kind::Extension("weight".into()), || {
                Details::none().field("weight", u64::from(weight))
            });
        }
    }

    fn deliver(&mut self, env: &mut Env, _: NodeId, to: NodeId, message: Message) -> Step {
        match message {
            Message::Request(request) => env.set_timer(to, env.now() + SERVICE_TIME, Timer::Served(request)),
            Message::Response(request) => self.gateway().finish(env, request, Outcome::Success),
        }
        Ok(())
    }

    fn fire(&mut self, env: &mut Env, node: NodeId, timer: Timer) -> Step {
        match timer {
            Timer::Round if self.has_clients => self.begin_round(env),
            Timer::Round => {}
            Timer::Send { round, user } => {
                copies(round, user).for_each(|request| self.send(env, request));
                env.set_timer(GATEWAY, env.now() + REQUEST_TIMEOUT, Timer::GiveUp { round, user });
            }
            Timer::GiveUp { round, user } => {
                copies(round, user).for_each(|request| self.gateway().finish(env, request, Outcome::Failure));
            }
            Timer::Served(request) => env.send(node, GATEWAY, Message::Response(request)),
        }
        Ok(())
    }

    fn leader(&self) -> NodeId {
        GATEWAY
    }

    fn disk(&self, _: NodeId) -> Option<&SimDisk> {
        None
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.violation.take()
    }

    fn check_end(simulation: &mut Simulation<Balancer>) -> Result<(), Violation> {
        simulation.system.has_clients = false;
        simulation.run_for(ROUND + REQUEST_TIMEOUT)
    }
}

impl Balancer {
    fn gateway(&mut self) -> &mut Gateway {
        self.gateway.as_mut().expect("only a running gateway has inputs")
    }

    fn trace_role(&self, env: &mut Env, node: NodeId) {
        let role = match node {
            GATEWAY => "gateway",
            _ if self.members.contains(&node) => "backend",
            _ => "spare",
        };
        env.record(node, Kind::Role, || Details::named(role));
    }

    fn begin_round(&mut self, env: &mut Env) {
        self.update_pools(env);
        self.rounds_begun += 1;
        let (round, now) = (self.rounds_begun, env.now());
        let mut rng = random::rng(env.seed, Purpose::Client, [round, 0, 0]);
        let mut users: Vec<usize> = (0..USERS).collect();
        users.sort_by_cached_key(|_| rng.next_u64());
        for (turn, user) in (0..).zip(users) {
            env.set_timer(GATEWAY, now + REQUEST_GAP * turn, Timer::Send { round, user });
        }
        env.set_timer(GATEWAY, now + ROUND, Timer::Round);
        let shows_ring = self.options.trace_state;
        let Gateway { pools, rounds, .. } = self.gateway();
        let ring = Policy::ALL.iter().zip(pools).find(|(policy, _)| shows_ring && **policy == Policy::Ring);
        rounds.insert(round, Round::new(ring.map(|(_, pool)| pool), now));
    }

    fn update_pools(&mut self, env: &mut Env) {
        let members = self.members.clone();
        for node in env.nodes().skip(1) {
            let is_linked = !env.network.is_cut((GATEWAY, node)) && !env.network.is_cut((node, GATEWAY));
            let is_healthy = is_linked && env.is_up(node) && env.machine(node).paused_until <= env.now();
            let weight = self.weights.get(&node).copied().unwrap_or(1);
            let member = Member { healthy: is_healthy, ..Member::new(format!("n{}", node.0), weight) };
            planted!(IgnoresHealthChecks in self.options => let member = Member { healthy: true, ..member });
            let gateway = self.gateway();
            for pool in &mut gateway.pools {
                match members.contains(&node) {
                    true => pool.upsert(env.now(), member.clone(), node),
                    false => pool.remove(&member.name),
                }
            }
            let is_usable = is_healthy && members.contains(&node);
            let is_news = if is_usable {
                gateway.healthy.insert(node, weight).is_none()
            } else {
                gateway.healthy.remove(&node).is_some()
            };
            if is_news {
                let details = || Details::named(if is_usable { "added" } else { "removed" }).peer(node);
                env.record(GATEWAY, Kind::Extension("pool".into()), details);
            }
        }
    }

    fn send(&mut self, env: &mut Env, request: RequestId) {
        let hash = hash_of(request.user);
        planted!(HashDependsOnPoolSize in self.options =>
            let hash = hash.wrapping_mul(2 * self.gateway().healthy.len() as u64 + 1));
        let gateway = self.gateway();
        let query = Query { hash, excluded: &[] };
        let Some((ticket, &backend)) = gateway.pools[request.policy].pick(env.now(), query) else {
            return gateway.count(env, request, None);
        };
        gateway.in_flight.insert(request, (ticket, env.now()));
        gateway.rounds.entry(request.round).and_modify(|round| round.assign(request, backend));
        env.send(GATEWAY, backend, Message::Request(request));
        let verdict = self.check_choice(env, request, backend);
        self.violation = self.violation.take().or(verdict.err());
    }

    /// On the ring, a user moves only to a backend that has come or gained weight, or from one that has gone or lost weight.
    fn check_choice(&mut self, env: &mut Env, request: RequestId, backend: NodeId) -> Result<(), Violation> {
        let (healthy, policy) = (self.gateway().healthy.clone(), Policy::ALL[request.policy]);
        if !healthy.contains_key(&backend) {
            let healthy = healthy.keys();
            let detail = format!("{policy} chose {backend:?}, although only {healthy:?} are healthy members");
            return Err(Violation { check: UNHEALTHY_GETS_NOTHING, detail });
        }
        if policy == Policy::Ring
            && let Some((before, healthy_before)) =
                self.last_choices.insert(request.user, (backend, healthy.clone()))
            && before != backend
        {
            env.statistics.increase("moved", 1);
            // A backend that is absent has less than any weight.
            let has_lost = healthy.get(&before) < healthy_before.get(&before);
            let has_gained = healthy.get(&backend) > healthy_before.get(&backend);
            if !has_lost && !has_gained {
                let detail = format!(
                    "user {} moved from {before:?} to {backend:?}, although both were there all along",
                    request.user
                );
                return Err(Violation { check: MINIMAL_MOVEMENT, detail });
            }
        }
        Ok(())
    }
}

impl Gateway {
    fn finish(&mut self, env: &mut Env, request: RequestId, outcome: Outcome) {
        let Some((ticket, sent_at)) = self.in_flight.remove(&request) else { return };
        self.pools[request.policy].report(env.now(), ticket, outcome);
        self.pools[request.policy].release(ticket);
        let latency = (outcome == Outcome::Success).then(|| env.now().since(sent_at));
        self.count(env, request, latency);
    }

    /// Counts a finished request, which has no latency if it failed.
    fn count(&mut self, env: &mut Env, request: RequestId, latency: Option<Duration>) {
        env.statistics.increase(if latency.is_some() { "served" } else { "failed" }, 1);
        let is_complete =
            self.rounds.get_mut(&request.round).is_some_and(|round| round.count(request, latency));
        if is_complete && let Some(round) = self.rounds.remove(&request.round).filter(Round::is_traced) {
            env.record(GATEWAY, Kind::Extension("round".into()), || round.details(request.round));
        }
    }
}

impl Traced for Message {
    fn details(&self) -> Details {
        let (Message::Request(request) | Message::Response(request)) = self;
        Details::named(if matches!(self, Message::Request(_)) { "Request" } else { "Response" })
            .field("user", request.user as u64)
    }

    fn is_shown(&self) -> bool {
        let (Message::Request(request) | Message::Response(request)) = self;
        Policy::ALL[request.policy] == Policy::Ring
    }
}

/// The weight in an operator's action such as `weight-3`.
pub(crate) fn weight_of(action: &str) -> Option<u32> {
    action.strip_prefix("weight-")?.parse().ok().filter(|weight| (1..=WEIGHT_MAX).contains(weight))
}

/// One user's request, once for each policy.
fn copies(round: u64, user: usize) -> impl Iterator<Item = RequestId> {
    (0..Policy::ALL.len()).map(move |policy| RequestId { round, user, policy })
}

/// The usual faults. One backend also joins, and one leaves.
pub(crate) fn schedule(seed: u64, nodes: u64) -> Schedule {
    let mut schedule = leaderless_schedule(seed, nodes, Balancer::FAULT_PHASE, REQUEST_TIMEOUT);
    let mut rng = random::rng(seed, Purpose::Operator, [0; 3]);
    for change in [MemberChange::Add, MemberChange::Remove] {
        let fault = Fault::Member { who: Target::Node(NodeId(rng.between(2.min(nodes), nodes))), change };
        schedule.faults.push(Timed {
            at: Time(0) + millis_between(&mut rng, 1_000, 9_000),
            lasts: Duration::ZERO,
            fault,
        });
    }
    schedule
}

pub(crate) fn figures(statistics: &Statistics) -> Vec<Figure> {
    let count = |key, label| Figure::new(key, label, statistics.count(key));
    vec![
        count("served", "requests served, under all policies"),
        count("failed", "requests that failed, under all policies"),
        count("moved", "moves of a user to another backend, on the ring"),
    ]
}
