//! The scenario of the sagas' scheduler: a coordinator at `n1` with the server's queue, and a service at every node.
//!
//! Sagas arrive at half, one and a half, or three times the rate that the limit on calls allows, by the seed. While the faults last,
//! services also refuse steps, and an operator stops sagas and skips calls. The load goes on afterwards, and then its result is judged.
//! Records are durable at once, since the scenario `saga` covers their storage.

mod load;
mod oracle;

use std::collections::BTreeMap;
use std::time::Duration;

use event_schema::{Details, Kind, OpId};
use saga_core::{Answer, Limits, Millis, Scheduler, Status, Target, Ticket, Transaction};
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{CrashPoint, Schedule};
use storage::SimDisk;
use types::{NodeId, Rng, Time, planted};

use self::load::Load;
pub(crate) use self::oracle::INVARIANTS;
use self::oracle::{Oracle, TERMINATION};
use crate::Options;
use crate::environment::{Step, Traced};
use crate::leaderless::leaderless_schedule;
use crate::report::{Figure, Statistics};
use crate::simulation::{self, Simulation, System};

type Env = simulation::Env<SagaQueue>;

const COORDINATOR: NodeId = NodeId(1);
/// From a change of a record to the next call. Meanwhile the saga's place goes to another, as in the server.
const STORE_TIME: Duration = Duration::from_millis(5);
/// The coordinator hears of an operator's change within this time. A turn may come sooner.
const NOTICE_MS_MAX: u64 = 500;
/// For the work that the faults have left.
const RECOVERY_TIME: Duration = Duration::from_secs(25);
const JUDGED_TIME: Duration = Duration::from_secs(25);
/// Above the longest wait between two calls.
const SETTLE_LIMIT: Duration = Duration::from_secs(700);
/// While the faults last, each kind of disturbance comes with one saga in this many.
const DISTURBED_ONE_IN: u64 = 10;

pub(crate) struct SagaQueue {
    options: Options,
    rng: Rng,
    load: Load,
    phase: Phase,
    /// The open ones, by their number.
    sagas: BTreeMap<u64, Saga>,
    last_number: u64,
    scheduler: Scheduler,
    /// The saga of each waiting call.
    waiting: BTreeMap<Ticket, u64>,
    oracle: Oracle,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Faults,
    Recovery,
    Judged,
    Quiet,
}

struct Saga {
    record: Transaction,
    activity: Activity,
    /// Whether its last action is refused.
    is_doomed: bool,
}

#[derive(Clone, Copy)]
enum Activity {
    Idle,
    Waiting { ticket: Ticket, target: Target },
    Calling { ticket: Ticket, target: Target },
}

pub(crate) enum Timer {
    Arrival,
    /// The saga's record has changed, or one of its times has come.
    Plan(u64),
    Answer(u64, Answer),
}

/// A call is a timer of the coordinator.
#[derive(Clone)]
pub(crate) enum Message {}

impl Traced for Message {
    fn details(&self) -> Details {
        match *self {}
    }
}

impl System for SagaQueue {
    type Message = Message;
    type Timer = Timer;

    const FAULT_PHASE: Duration = Duration::from_secs(12);
    const CRASH_POINTS: &[CrashPoint] = &[];

    fn new(options: Options, env: &Env) -> SagaQueue {
        let mut rng = random::rng(env.seed, Purpose::Client, [0; 3]);
        let load = Load::draw(env.seed, env.node_count() as u64, &mut rng);
        SagaQueue {
            options,
            rng,
            phase: Phase::Faults,
            sagas: BTreeMap::new(),
            last_number: 0,
            scheduler: Scheduler::new(Limits::for_destination(load.calls_max)),
            waiting: BTreeMap::new(),
            oracle: Oracle::new(load.calls_max),
            load,
        }
    }

    fn boot(&mut self, env: &mut Env, node: NodeId) -> Step {
        if node == COORDINATOR {
            for (number, saga) in &self.sagas {
                wake(env, *number, &saga.record);
            }
            env.set_timer(COORDINATOR, env.now(), Timer::Arrival);
        }
        Ok(())
    }

    fn crash(&mut self, _: &mut Env, node: NodeId) {
        if node == COORDINATOR {
            self.scheduler = Scheduler::new(Limits::for_destination(self.load.calls_max));
            self.waiting.clear();
            self.sagas.values_mut().for_each(|saga| saga.activity = Activity::Idle);
            self.oracle.on_crash();
        }
    }

    fn deliver(&mut self, _: &mut Env, _: NodeId, _: NodeId, message: Message) -> Step {
        match message {}
    }

    fn fire(&mut self, env: &mut Env, _: NodeId, timer: Timer) -> Step {
        match timer {
            Timer::Arrival if self.phase == Phase::Quiet => {}
            Timer::Arrival => {
                self.submit(env);
                self.operate(env);
                env.set_timer(COORDINATOR, env.now() + self.load.gap(&mut self.rng), Timer::Arrival);
            }
            Timer::Plan(number) => self.plan(env, number),
            Timer::Answer(number, answer) => self.on_answer(env, number, answer),
        }
        while let Some(ticket) = self.scheduler.poll(env.now()) {
            self.on_turn(env, ticket);
        }
        Ok(())
    }

    fn leader(&self) -> NodeId {
        COORDINATOR
    }

    fn disk(&self, _: NodeId) -> Option<&SimDisk> {
        None
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.oracle.violation.take()
    }

    fn check_end(simulation: &mut Simulation<SagaQueue>) -> Result<(), Violation> {
        // The events of a paused coordinator wait for the end of its pause, even after the healing.
        let paused_for = simulation.env.last_arrival.since(simulation.env.now());
        for (phase, time) in [(Phase::Recovery, paused_for + RECOVERY_TIME), (Phase::Judged, JUDGED_TIME)] {
            simulation.system.phase = phase;
            simulation.run_for(time)?;
        }
        simulation.system.phase = Phase::Quiet;
        if !simulation.env.nodes().all(|node| simulation.env.is_up(node)) {
            return Ok(());
        }
        let SagaQueue { oracle, load, .. } = &simulation.system;
        oracle.judge(load, JUDGED_TIME, &mut simulation.env.statistics)?;
        simulation.settle(Duration::from_secs(1), SETTLE_LIMIT, |system, _| {
            match system.sagas.keys().next() {
                Some(number) => {
                    Err(Violation { check: TERMINATION, detail: format!("saga {number} is still open") })
                }
                None => Ok(()),
            }
        })
    }
}

impl SagaQueue {
    fn submit(&mut self, env: &mut Env) {
        self.last_number += 1;
        let number = self.last_number;
        let is_patient = self.is_disturbed();
        let now = env.now();
        let verdict = self.load.saga.admit(self.load.timeout(), &|lane| self.scheduler.estimate(now, lane));
        planted!(EverySagaIsAdmitted in self.options => let verdict = Ok(()));
        if verdict.is_err() && !is_patient {
            self.oracle.refused += u64::from(self.phase == Phase::Judged);
            return note(env, number, "refused");
        }
        let mut record = Transaction { created_at: millis(now), ..self.load.saga.clone() };
        if is_patient {
            record.options.timeout_seconds = None;
        }
        self.oracle.on_stored(number, (!is_patient).then(|| now + self.load.timeout()));
        wake(env, number, &record);
        let is_doomed = self.is_disturbed();
        self.sagas.insert(number, Saga { record, activity: Activity::Idle, is_doomed });
    }

    /// The operator picks a saga whose call waits, since that is where a change can be missed.
    fn operate(&mut self, env: &mut Env) {
        if self.waiting.is_empty() || !self.is_disturbed() {
            return;
        }
        let index = self.rng.below(self.waiting.len() as u64) as usize;
        let number = *self.waiting.values().nth(index).expect("an index below the length");
        let Saga { record, activity, .. } = self.sagas.get_mut(&number).expect("a waiting saga is open");
        let Activity::Waiting { target, .. } = *activity else { unreachable!("saga {number} has a ticket") };
        let (branch, op) = match target {
            Target::Forward(branch) => (branch, "action"),
            Target::Undo(branch) => (branch, "compensate"),
            Target::CheckBack => unreachable!("a saga asks no sender"),
        };
        if self.rng.below(2) == 0 {
            if record.force_stop().is_ok() {
                self.oracle.on_stop(number);
                note(env, number, "stopped");
            }
        } else if record.skip(&branch.to_string(), op, millis(env.now())).is_ok() {
            self.oracle.on_skip(number, target);
            note(env, number, "skipped");
        }
        let noticed_at = env.now() + millis_between(&mut self.rng, 0, NOTICE_MS_MAX);
        env.set_timer(COORDINATOR, noticed_at, Timer::Plan(number));
    }

    fn is_disturbed(&mut self) -> bool {
        self.phase == Phase::Faults && self.rng.below(DISTURBED_ONE_IN) == 0
    }

    fn plan(&mut self, env: &mut Env, number: u64) {
        let Some(saga) = self.sagas.get_mut(&number) else { return };
        let now = env.now();
        match saga.activity {
            Activity::Calling { .. } => return,
            Activity::Waiting { target, .. } if saga.record.is_due(target, millis(now)) => return,
            Activity::Waiting { ticket, .. } => {
                self.scheduler.finish(now, ticket, None);
                self.waiting.remove(&ticket);
                self.oracle.on_withdrawn(number);
                saga.activity = Activity::Idle;
                note(env, number, "withdrawn");
            }
            Activity::Idle => {}
        }
        saga.record.advance(&[], millis(now));
        match saga.record.next_step(millis(now)) {
            saga_core::Step::Finished => {
                let has_succeeded = saga.record.status == Status::Succeed;
                self.sagas.remove(&number);
                let is_in_time = self.oracle.on_end(number, now);
                self.oracle.useful += u64::from(has_succeeded && is_in_time && self.phase == Phase::Judged);
                note(env, number, if has_succeeded { "succeeded" } else { "failed" });
            }
            saga_core::Step::SleepUntil(due) => env.set_timer(COORDINATOR, time(due), Timer::Plan(number)),
            saga_core::Step::Call(targets) => {
                let [target] = targets[..] else {
                    unreachable!("a sequential saga makes one call, not {targets:?}")
                };
                let call = saga.record.call_for(target);
                planted!(BegunSagasWaitInLine in self.options =>
                    let call = saga_core::Call { priority: saga_core::Priority::New, ..call });
                let ticket = self.scheduler.enqueue(now, call);
                self.waiting.insert(ticket, number);
                self.oracle.on_queued(number, target, self.load.service_of(target));
                saga.activity = Activity::Waiting { ticket, target };
            }
        }
    }

    fn on_turn(&mut self, env: &mut Env, ticket: Ticket) {
        let now = env.now();
        let number = self.waiting.remove(&ticket).expect("a turn is of a waiting call");
        let saga = self.sagas.get_mut(&number).expect("a waiting saga is open");
        let Activity::Waiting { target, .. } = saga.activity else {
            unreachable!("saga {number} has a ticket")
        };
        let is_due = saga.record.is_due(target, millis(now));
        planted!(TurnTrustsItsPlan in self.options => let is_due = true);
        if !is_due {
            self.scheduler.finish(now, ticket, None);
            self.oracle.on_withdrawn(number);
            saga.activity = Activity::Idle;
            note(env, number, "withdrawn");
            return env.set_timer(COORDINATOR, now, Timer::Plan(number));
        }
        saga.activity = Activity::Calling { ticket, target };
        let service = self.load.service_of(target);
        self.oracle.on_call(number, target, service, now);
        let is_last = target == Target::Forward(saga.record.branches.len() - 1);
        let request_timeout = Duration::from_secs(saga.record.options.request_timeout_seconds.into());
        let (takes, answer) = if !env.is_up(service) {
            (STORE_TIME, Answer::Unknown("connection refused".to_owned()))
        } else if env.machine(service).paused_until > now {
            (request_timeout, Answer::Unknown("timed out".to_owned()))
        } else if saga.is_doomed && is_last {
            (self.load.call_time(&mut self.rng), Answer::Failure("sold out".to_owned()))
        } else {
            (self.load.call_time(&mut self.rng), Answer::Success)
        };
        env.set_timer(COORDINATOR, now + takes, Timer::Answer(number, answer));
    }

    fn on_answer(&mut self, env: &mut Env, number: u64, answer: Answer) {
        let saga = self.sagas.get_mut(&number).expect("a saga stays while it calls");
        let Activity::Calling { ticket, target } = saga.activity else {
            unreachable!("saga {number} has called")
        };
        self.scheduler.finish(env.now(), ticket, Some(&answer));
        self.oracle.on_answer(self.load.service_of(target));
        saga.record.advance(&[(target, answer)], millis(env.now()));
        saga.activity = Activity::Idle;
        env.set_timer(COORDINATOR, env.now() + STORE_TIME, Timer::Plan(number));
    }
}

/// Has the coordinator take up a saga, and look at it again when it times out.
fn wake(env: &mut Env, number: u64, record: &Transaction) {
    env.set_timer(COORDINATOR, env.now() + STORE_TIME, Timer::Plan(number));
    if let Some(deadline) = record.rolls_back_at() {
        env.set_timer(COORDINATOR, time(deadline).max(env.now()), Timer::Plan(number));
    }
}

/// `x.saga-queue`: something has happened to a saga that the report counts under `key`.
fn note(env: &mut Env, number: u64, key: &'static str) {
    env.statistics.increase(key, 1);
    env.record(COORDINATOR, Kind::Extension("saga-queue".into()), || Details::named(key).op(OpId(number)));
}

fn millis(time: Time) -> Millis {
    time.0 / 1_000_000
}

fn time(millis: Millis) -> Time {
    Time(0) + Duration::from_millis(millis)
}

/// The usual faults, of which only pauses and crashes apply.
pub(crate) fn schedule(seed: u64, nodes: u64) -> Schedule {
    leaderless_schedule(seed, nodes, SagaQueue::FAULT_PHASE, Duration::from_secs(1))
}

pub(crate) fn figures(statistics: &Statistics) -> Vec<Figure> {
    let count = |key, label| Figure::new(key, label, statistics.count(key));
    let share = statistics.count(oracle::USEFUL) / statistics.count(oracle::CAPACITY);
    vec![
        count("succeeded", "sagas that succeeded"),
        count("refused", "sagas that were refused"),
        count("stopped", "sagas that were stopped while their call waited"),
        count("skipped", "calls that were skipped while they waited"),
        count("withdrawn", "calls that left the queue without being made"),
        Figure::new(
            "useful_share",
            "sagas that succeeded in time under overload, as a share of the capacity",
            share,
        ),
    ]
}
