//! The overload scenario: each node is a member with the server's queue, before a model of one shard's log.
//!
//! A crowd sends twice what the shard can take: costly writes, large values or long scripts, by the seed. Its clients give up after a
//! while. Each member also has two clients that wait: one renews a lock, and one sends the same command as the crowd.

mod log;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use event_schema::Details;
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{CrashPoint, Fault, Schedule, Timed};
use storage::SimDisk;
use types::{NodeId, Rng, Time};
use write_queue::{Arrival, Client, Effect, Log, Pass, Turns, Verdict, WriteQueue};

use self::log::{Entry, Kind, SharedLog};
use crate::Options;
use crate::environment::{Step, Traced, index};
use crate::leaderless::leaderless_schedule;
use crate::report::{Figure, Statistics};
use crate::simulation::{self, Simulation, System};

type Env = simulation::Env<Queues>;

const PATIENT_IS_SERVED: &str = "PatientIsServed";
const LEFT_IS_NOT_BEGUN: &str = "LeftIsNotBegun";
const HELD_UP_GOES_FIRST: &str = "HeldUpGoesFirst";
pub(crate) const INVARIANTS: [&str; 3] = [PATIENT_IS_SERVED, LEFT_IS_NOT_BEGUN, HELD_UP_GOES_FIRST];

const TICK: Duration = Duration::from_millis(2);
const LAG_MAX: Duration = Duration::from_millis(100);
/// How long a script runs outside the log.
const SCRIPT_TIME: Duration = Duration::from_millis(10);
/// Each member is this much further from the leader than the one before it, so it loses every race against that one.
const DISTANCE: Duration = Duration::from_millis(2);
/// The shard takes at most one command of the crowd in this time.
const SERVICE_TIME: Duration = Duration::from_millis(20);
/// Between the answer to a waiting client and its next write.
const THINK_TIME: Duration = Duration::from_millis(200);
/// How long a waiting client may take, while no member is paused or has just been.
const WAIT_MAX: Duration = Duration::from_secs(4);
const RECOVERY_TIME: Duration = Duration::from_secs(2);

pub(crate) struct Queues {
    options: Options,
    crowd: Kind,
    patience: Duration,
    log: SharedLog,
    /// `None` for a member that is down.
    members: Vec<Option<Member>>,
    /// Waits that began before this are not judged by their length.
    recovered_at: Time,
    /// A pause can outlast the other faults.
    pauses_end_at: Time,
    has_clients: bool,
    violation: Option<Violation>,
}

struct Member {
    id: NodeId,
    rng: Rng,
    queue: WriteQueue<Write>,
    turns: Turns,
    /// The slot to apply next, and when the one before it was done.
    applied: (usize, Time),
    /// Its clients' writes in the log, by slot.
    in_flight: BTreeMap<usize, (Write, Option<Pass>)>,
    /// Its script, and when that ends.
    script: Option<(Write, Time)>,
    /// What its waiting clients send next, and when.
    thinking: Vec<(Kind, Time)>,
    /// Shared with the writes, whose clients leave by it.
    clock: Rc<Cell<Time>>,
}

struct Write {
    kind: Kind,
    sent_at: Time,
    /// `None` for a client that waits.
    leaves_at: Option<Time>,
    /// How many holds had been taken when it was sent.
    holds_before: u64,
    clock: Rc<Cell<Time>>,
}

impl Client for Write {
    fn has_left(&self) -> bool {
        self.leaves_at.is_some_and(|at| at <= self.clock.get())
    }
}

/// The members share a log, and exchange no messages.
#[derive(Clone)]
pub(crate) enum Message {}

impl Traced for Message {
    fn details(&self) -> Details {
        match *self {}
    }
}

impl System for Queues {
    type Message = Message;
    type Timer = ();

    const FAULT_PHASE: Duration = Duration::from_secs(12);
    const CRASH_POINTS: &[CrashPoint] = &[];

    fn new(options: Options, env: &Env) -> Queues {
        let crowds = [Kind::Costly, Kind::Large, Kind::Script];
        Queues {
            options,
            crowd: crowds[(env.seed % crowds.len() as u64) as usize],
            patience: millis_between(&mut random::rng(env.seed, Purpose::Client, [0; 3]), 700, 1_200),
            log: SharedLog::default(),
            members: env.nodes().map(|_| None).collect(),
            recovered_at: Time(0),
            pauses_end_at: Time(0),
            has_clients: true,
            violation: None,
        }
    }

    fn prepare(&mut self, faults: &[Timed]) {
        let pauses = faults.iter().filter(|timed| matches!(timed.fault, Fault::Pause { .. }));
        self.pauses_end_at = pauses.map(|timed| timed.at + timed.lasts).max().unwrap_or(Time(0));
    }

    fn boot(&mut self, env: &mut Env, node: NodeId) -> Step {
        let member = Member {
            id: node,
            rng: random::rng(env.seed, Purpose::Node, [node.0, env.machine(node).boots, 0]),
            queue: WriteQueue::new(LAG_MAX),
            turns: Turns::default(),
            applied: (self.log.entries.len(), env.now()),
            in_flight: BTreeMap::new(),
            script: None,
            thinking: vec![(Kind::Renewal, env.now()), (self.crowd, env.now())],
            clock: Rc::new(Cell::new(env.now())),
        };
        self.members[index(node)] = Some(member.with_bug_of(&self.options));
        env.set_timer(node, env.now(), ());
        Ok(())
    }

    fn crash(&mut self, env: &mut Env, node: NodeId) {
        self.members[index(node)] = None;
        if self.log.holder() == Some(node) {
            self.log.append(env.now(), node, Kind::ScriptEnd);
        }
    }

    fn deliver(&mut self, _: &mut Env, _: NodeId, _: NodeId, message: Message) -> Step {
        match message {}
    }

    fn fire(&mut self, env: &mut Env, node: NodeId, (): ()) -> Step {
        let now = env.now();
        if let Some(end) =
            env.nodes().map(|node| env.machine(node).paused_until).max().filter(|end| *end > Time(0))
        {
            // A crash ends a pause, but the writes that the paused member has held up have still waited.
            self.recovered_at = self.recovered_at.max(end.min(now) + RECOVERY_TIME);
        }
        let mut member = self.members[index(node)].take().expect("only a running member has timers");
        // Healing forgets a pause that has not ended. If all others were down until then, only the missed ticks show it.
        if now.since(member.clock.replace(now)) > TICK {
            self.recovered_at = self.recovered_at.max(now + RECOVERY_TIME);
        }
        self.apply(env, &mut member);
        if let Some((write, _)) = member.script.take_if(|(_, ends_at)| *ends_at <= now) {
            member.in_flight.insert(self.log.append(now, node, Kind::ScriptEnd), (write, None));
        }
        if self.has_clients {
            self.arrive(env, &mut member);
        }
        if member.queue.is_engaged() {
            let log = member.log(now, &self.log);
            for verdict in member.queue.poll(now, &log) {
                match verdict {
                    Verdict::Admitted(write, pass) => self.propose(now, &mut member, write, Some(pass)),
                    Verdict::Dropped(write) if write.has_left() => note(env, node, "dropped"),
                    Verdict::Dropped(_) => {
                        self.violate(PATIENT_IS_SERVED, "a waiting client was refused".to_owned())
                    }
                }
            }
        }
        self.members[index(node)] = Some(member);
        env.set_timer(node, now + TICK, ());
        Ok(())
    }

    fn leader(&self) -> NodeId {
        NodeId(1)
    }

    fn disk(&self, _: NodeId) -> Option<&SimDisk> {
        None
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.violation.take()
    }

    fn check_end(simulation: &mut Simulation<Queues>) -> Result<(), Violation> {
        simulation.system.has_clients = false;
        let paused_for = simulation.system.pauses_end_at.since(simulation.env.now());
        simulation.run_for(paused_for + RECOVERY_TIME + WAIT_MAX)?;
        match simulation.system.members.iter().flatten().find(|member| member.thinking.len() < 2) {
            Some(member) => {
                let detail =
                    format!("a client of {:?} still waits, long after the crowd has left", member.id);
                Err(Violation { check: PATIENT_IS_SERVED, detail })
            }
            None => Ok(()),
        }
    }
}

impl Queues {
    fn arrive(&mut self, env: &mut Env, member: &mut Member) {
        let now = env.now();
        let mut sent = Vec::from_iter(
            member.thinking.extract_if(.., |(_, at)| *at <= now).map(|(kind, _)| (kind, None)),
        );
        let gap = SERVICE_TIME / 2 * env.node_count() as u32;
        if member.rng.below(gap.as_micros() as u64) < TICK.as_micros() as u64 {
            sent.push((self.crowd, Some(now + self.patience)));
        }
        for (kind, leaves_at) in sent {
            let (holds_before, clock) = (self.log.holds_taken, member.clock.clone());
            let write = Write { kind, sent_at: now, leaves_at, holds_before, clock };
            let log = member.log(now, &self.log);
            if member.queue.must_wait(now, kind.bytes(), &log) {
                member.push(now, write);
            } else {
                let pass = member.queue.pass(now, kind.bytes());
                self.propose(now, member, write, pass);
            }
        }
    }

    fn propose(&mut self, now: Time, member: &mut Member, write: Write, pass: Option<Pass>) {
        if write.has_left() {
            self.violate(
                LEFT_IS_NOT_BEGUN,
                format!("{:?} has proposed a write whose client had left", member.id),
            );
        }
        member.in_flight.insert(self.log.append(now, member.id, write.kind), (write, pass));
    }

    fn apply(&mut self, env: &mut Env, member: &mut Member) {
        let now = env.now();
        while let Some(&entry) = self.log.entries.get(member.applied.0) {
            let (slot, learned_at) = (member.applied.0, member.learns_at(&entry));
            let done_at = learned_at.max(member.applied.1) + entry.kind.apply_time();
            if done_at > now {
                break;
            }
            member.applied = (slot + 1, done_at);
            let proposer = match entry.proposer == member.id {
                true => write_queue::Member::This,
                false => write_queue::Member::Other(entry.proposer.0.into()),
            };
            let hold = entry.hold.map(|slot| (slot as u64, Time(u64::MAX)));
            member.turns.handle_applied(now, &mut [(proposer, entry.effect)].into_iter(), hold);
            let Some((write, pass)) = member.in_flight.remove(&slot) else { continue };
            member.queue.handle_applied(now.since(learned_at));
            if let Some(pass) = pass {
                member.queue.handle_answered(now, pass);
            }
            match entry.effect {
                Effect::TurnedAway => member.push(now, write),
                Effect::TookHold => member.script = Some((write, now + SCRIPT_TIME)),
                Effect::Ran => self.answer(env, member, &write, &entry),
            }
        }
    }

    fn answer(&mut self, env: &mut Env, member: &mut Member, write: &Write, entry: &Entry) {
        let waited = env.now().since(write.sent_at);
        if write.kind != Kind::Renewal {
            note(env, member.id, if write.has_left() { "wasted" } else { "useful" });
        }
        if write.leaves_at.is_some() {
            return;
        }
        member.thinking.push((write.kind, env.now() + THINK_TIME));
        if write.sent_at < self.recovered_at {
            return;
        }
        env.statistics.sample("patient_wait", waited);
        if waited > WAIT_MAX {
            self.violate(PATIENT_IS_SERVED, format!("a client of {:?} has waited for {waited:?}", member.id));
        }
        // Each member may have a turn before the renewal has claimed one, and another that it had claimed earlier.
        let overtaking = entry.holds_before - write.holds_before;
        if write.kind == Kind::Renewal && overtaking > 2 * env.node_count() as u64 {
            self.violate(
                HELD_UP_GOES_FIRST,
                format!("{overtaking} scripts have overtaken a renewal at {:?}", member.id),
            );
        }
    }

    fn violate(&mut self, check: &'static str, detail: String) {
        self.violation.get_or_insert(Violation { check, detail });
    }
}

impl Member {
    #[cfg(development)]
    fn with_bug_of(mut self, options: &Options) -> Member {
        if let Some(crate::Planted::Queue(bug)) = options.planted {
            self.queue.plant(bug);
            self.turns.plant(bug);
        }
        self
    }

    #[cfg(not(development))]
    fn with_bug_of(self, _: &Options) -> Member {
        self
    }

    fn learns_at(&self, entry: &Entry) -> Time {
        entry.committed_at + DISTANCE * index(self.id) as u32
    }

    fn log(&mut self, now: Time, log: &SharedLog) -> Log {
        let next = log.entries.get(self.applied.0);
        Log {
            unapplied_since: next.map(|entry| self.learns_at(entry)).filter(|at| *at <= now),
            in_flight: self.in_flight.len(),
            hold: self.turns.poll(now),
            large_bytes_max: u64::MAX,
        }
    }

    fn push(&mut self, now: Time, write: Write) {
        let arrival = Arrival {
            since: write.sent_at,
            deadline: Time(u64::MAX),
            requests: 1,
            bytes: write.kind.bytes(),
            flow: write.kind as u64,
            may_hold: write.kind == Kind::Script,
        };
        self.queue.push(now, arrival, write);
    }
}

/// `x.queue`: a write has ended in the way that the report counts under `key`.
fn note(env: &mut Env, node: NodeId, key: &'static str) {
    env.statistics.increase(key, 1);
    env.record(node, event_schema::Kind::Extension("queue".into()), || Details::named(key));
}

/// The usual faults, of which only pauses and crashes apply.
pub(crate) fn schedule(seed: u64, nodes: u64) -> Schedule {
    leaderless_schedule(seed, nodes, Queues::FAULT_PHASE, Duration::from_secs(1))
}

pub(crate) fn figures(statistics: &Statistics) -> Vec<Figure> {
    let count = |key, label| Figure::new(key, label, statistics.count(key));
    let wait = statistics.percentile("patient_wait", 100);
    vec![
        count("useful", "writes that were answered in time"),
        count("wasted", "writes that ran for a client that had left"),
        count("dropped", "writes that were dropped because their client had left"),
        Figure::new("patient_wait_max_seconds", "longest wait of a client that stayed, in seconds", wait),
    ]
}
