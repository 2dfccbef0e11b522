//! The saga scenario: the server's coordinator at `n1`, and one step of each saga at every other node.
//!
//! The coordinator's disk stands in for the replicated store that holds the server's records. The `services` have the barrier that
//! dtm's clients provide.

mod restore;
mod services;

use std::collections::BTreeMap;
use std::time::Duration;

use event_schema::{Details, Kind, OpId};
use saga_core::{Answer, Branch, Callback, Millis, Status, Target, TransType, Transaction};
use sim_inspector::Timers;
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{CrashPoint, Request, Schedule};
use storage::SimDisk;
use types::{NodeId, Rng, Time, planted};

use self::services::{ALL_OR_NOTHING, REVERSE_ORDER, Services, service_name};
use crate::Options;
use crate::environment::{Scheduled, Step, Traced};
use crate::leaderless::leaderless_schedule;
use crate::report::{Figure, Statistics};
use crate::simulation::{self, Simulation, System};

type Env = simulation::Env<Sagas>;

const TERMINATION: &str = "Termination";
pub(crate) const INVARIANTS: [&str; 3] = [ALL_OR_NOTHING, REVERSE_ORDER, TERMINATION];

const COORDINATOR: NodeId = NodeId(1);
const SYNC_TIME: Duration = Duration::from_millis(2);
/// How long a call may take, and the first wait before it is repeated.
const CALL_SECONDS: u32 = 1;
/// A saga that has not finished its actions by then is rolled back.
const SAGA_SECONDS: u32 = 4;
/// Above the longest wait between two calls.
const SETTLE_LIMIT: Duration = Duration::from_secs(700);

pub(crate) struct Sagas {
    options: Options,
    rng: Rng,
    /// The coordinator's disk. Sagas count from 1.
    records: Vec<Transaction>,
    /// Every earlier state of each saga. A restore could bring any of them back.
    past: Vec<(usize, Transaction)>,
    /// What the coordinator is doing for each open saga. A crash empties it.
    activities: BTreeMap<usize, Activity>,
    services: Services,
    calls: u64,
    has_clients: bool,
}

enum Activity {
    Storing(Box<Transaction>),
    Calling { call: u64, target: Target, deadline: Time },
    Sleeping(Time),
}

#[derive(Clone, Copy)]
pub(crate) struct Message {
    saga: usize,
    call: u64,
    body: Body,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Body {
    Action,
    Compensate,
    Success,
    Failure,
}

pub(crate) enum Timer {
    Client,
    /// The sync or the sleep of this saga is over.
    Continue(usize),
    NoAnswer {
        saga: usize,
        call: u64,
    },
}

impl System for Sagas {
    type Message = Message;
    type Timer = Timer;

    const FAULT_PHASE: Duration = Duration::from_secs(12);
    const CRASH_POINTS: &[CrashPoint] = &[];

    fn new(options: Options, env: &Env) -> Sagas {
        Sagas {
            rng: random::rng(env.seed, Purpose::Client, [0; 3]),
            records: Vec::new(),
            past: Vec::new(),
            activities: BTreeMap::new(),
            services: Services::default(),
            calls: 0,
            has_clients: !options.scripted,
            options,
        }
    }

    fn boot(&mut self, env: &mut Env, node: NodeId) -> Step {
        let role = if node == COORDINATOR { "coordinator" } else { service_name(node) };
        env.record(node, Kind::Role, || Details::named(role));
        if node == COORDINATOR {
            let open: Vec<usize> = self.open_sagas().collect();
            open.into_iter().for_each(|saga| self.advance(env, saga, &[]));
            self.schedule_client(env);
        }
        Ok(())
    }

    fn crash(&mut self, _: &mut Env, node: NodeId) {
        if node == COORDINATOR {
            self.activities.clear();
        }
    }

    /// As in the server, any node accepts a saga, and the coordinator finds its record.
    fn request(&mut self, env: &mut Env, _: NodeId, Scheduled { request, .. }: Scheduled) {
        let Request::Saga { refused_by } = request else {
            unreachable!("the saga scenario takes no {request:?}")
        };
        self.submit(env, refused_by);
    }

    fn deliver(&mut self, env: &mut Env, from: NodeId, to: NodeId, message: Message) -> Step {
        let Message { saga, call, body } = message;
        match body {
            Body::Action | Body::Compensate => {
                let has_succeeded =
                    self.services.call(env, &self.options, saga, to, body == Body::Compensate);
                env.send(
                    to,
                    from,
                    Message { body: if has_succeeded { Body::Success } else { Body::Failure }, ..message },
                );
            }
            Body::Success => self.on_answer(env, saga, call, Answer::Success),
            Body::Failure => self.on_answer(env, saga, call, Answer::Failure("sold out".to_owned())),
        }
        Ok(())
    }

    fn fire(&mut self, env: &mut Env, _: NodeId, timer: Timer) -> Step {
        match timer {
            Timer::Client if self.has_clients => {
                // In most sagas this names no service, and nobody refuses.
                let refused_by = NodeId(self.rng.between(2, 3 * env.node_count() as u64));
                self.submit(env, Some(refused_by));
                self.schedule_client(env);
            }
            Timer::Client => {}
            Timer::Continue(saga) => match self.activities.remove(&saga) {
                Some(Activity::Storing(record)) => self.on_stored(env, saga, *record),
                _ => self.advance(env, saga, &[]),
            },
            Timer::NoAnswer { saga, call } => {
                let answer = Answer::Unknown("timed out".to_owned());
                planted!(SilenceIsSuccess in self.options => let answer = Answer::Success);
                self.on_answer(env, saga, call, answer);
            }
        }
        Ok(())
    }

    fn timers(&self, node: NodeId) -> Option<Timers> {
        let timers = self.activities.iter().filter_map(|(saga, activity)| match activity {
            Activity::Storing(_) => None,
            Activity::Calling { deadline, .. } => Some((format!("S{saga}: call times out"), *deadline)),
            Activity::Sleeping(until) => Some((format!("S{saga}: next call"), *until)),
        });
        Some(timers.filter(|_| node == COORDINATOR).collect())
    }

    fn leader(&self) -> NodeId {
        COORDINATOR
    }

    fn disk(&self, _: NodeId) -> Option<&SimDisk> {
        None
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.services.violation.take()
    }

    fn check_end(simulation: &mut Simulation<Sagas>) -> Result<(), Violation> {
        simulation.system.has_clients = false;
        // An action that a fault still holds back could come after its compensation.
        simulation.run_for(simulation.env.last_arrival.since(simulation.env.now()).min(SETTLE_LIMIT))?;
        simulation.settle(Duration::from_secs(1), SETTLE_LIMIT, |sagas, env| {
            match sagas.open_sagas().next() {
                Some(saga) if env.nodes().all(|node| env.is_up(node)) => Err(Violation {
                    check: TERMINATION,
                    detail: format!("saga {saga} is still open, although all nodes run"),
                }),
                _ => Ok(()),
            }
        })?;
        let Sagas { records, services, .. } = &mut simulation.system;
        (1..).zip(records.iter()).for_each(|(saga, record)| services.check_outcome(saga, record));
        services.violation.take().map_or(Ok(()), Err)?;
        simulation.system.check_restores(millis(simulation.env.now()))
    }
}

impl Sagas {
    fn open_sagas(&self) -> impl Iterator<Item = usize> {
        (1..).zip(&self.records).filter(|(_, record)| !record.status.is_final()).map(|(saga, _)| saga)
    }

    fn schedule_client(&mut self, env: &mut Env) {
        env.set_timer(COORDINATOR, env.now() + millis_between(&mut self.rng, 100, 1_000), Timer::Client);
    }

    fn submit(&mut self, env: &mut Env, refused_by: Option<NodeId>) {
        let saga = self.records.len() + 1;
        self.records.push(new_record(env, saga));
        self.services.refusals.extend(refused_by.map(|node| (saga, node)));
        self.trace(env, saga);
        // If the coordinator is down, this timer is void, and it finds the record when it starts.
        env.set_timer(COORDINATOR, env.now() + SYNC_TIME, Timer::Continue(saga));
    }

    fn on_answer(&mut self, env: &mut Env, saga: usize, answered: u64, answer: Answer) {
        if let Some(&Activity::Calling { call, target, .. }) = self.activities.get(&saga)
            && call == answered
        {
            env.statistics.increase("timeouts", matches!(answer, Answer::Unknown(_)).into());
            self.advance(env, saga, &[(target, answer)]);
        }
    }

    /// No call follows from a change before it is stored.
    fn advance(&mut self, env: &mut Env, saga: usize, answers: &[(Target, Answer)]) {
        let mut record = self.records[saga - 1].clone();
        record.advance(answers, millis(env.now()));
        if record == self.records[saga - 1] {
            return self.take_next_step(env, saga);
        }
        self.activities.insert(saga, Activity::Storing(Box::new(record)));
        env.set_timer(
            COORDINATOR,
            env.now() + SYNC_TIME + env.machine(COORDINATOR).sync_delay,
            Timer::Continue(saga),
        );
    }

    fn on_stored(&mut self, env: &mut Env, saga: usize, record: Transaction) {
        let status = record.status;
        self.past.push((saga, self.records[saga - 1].clone()));
        if std::mem::replace(&mut self.records[saga - 1], record).status != status {
            env.statistics.increase(status.name(), 1);
            self.trace(env, saga);
        }
        self.take_next_step(env, saga);
    }

    fn take_next_step(&mut self, env: &mut Env, saga: usize) {
        let record = &self.records[saga - 1];
        match record.next_step(millis(env.now())) {
            saga_core::Step::Finished => {
                self.activities.remove(&saga);
                self.services.check_outcome(saga, record);
            }
            saga_core::Step::SleepUntil(due) => {
                let due = Time(0) + Duration::from_millis(due);
                self.activities.insert(saga, Activity::Sleeping(due));
                env.set_timer(COORDINATOR, due, Timer::Continue(saga));
            }
            saga_core::Step::Call(targets) => {
                let (target, branch, body) = match targets[..] {
                    [target @ Target::Forward(branch)] => (target, branch, Body::Action),
                    [target @ Target::Undo(branch)] => (target, branch, Body::Compensate),
                    _ => unreachable!("a sequential saga makes one call at a time, not {targets:?}"),
                };
                self.calls += 1;
                let (call, deadline) = (self.calls, env.now() + Duration::from_secs(CALL_SECONDS.into()));
                self.activities.insert(saga, Activity::Calling { call, target, deadline });
                env.send(COORDINATOR, NodeId(branch as u64 + 2), Message { saga, call, body });
                env.set_timer(COORDINATOR, deadline, Timer::NoAnswer { saga, call });
            }
        }
    }

    /// `x.saga`: the stored status of a saga has changed.
    fn trace(&self, env: &mut Env, saga: usize) {
        let Transaction { status, rollback_reason, .. } = &self.records[saga - 1];
        env.cause = env.record(COORDINATOR, Kind::Extension("saga".into()), || {
            Details::named(status.name()).op(OpId(saga as u64)).field("reason", rollback_reason.clone())
        });
    }
}

impl Traced for Message {
    fn details(&self) -> Details {
        Details::named(format!("{:?}", self.body)).op(OpId(self.saga as u64))
    }
}

fn new_record(env: &Env, saga: usize) -> Transaction {
    let branch = |node| {
        let name = service_name(node);
        Branch::new(
            name.to_owned(),
            String::new(),
            format!("{name}/book").into(),
            format!("{name}/cancel").into(),
        )
    };
    Transaction {
        owner: None,
        version: saga_core::VERSION,
        gid: saga.to_string(),
        trans_type: TransType::Saga,
        status: Status::Submitted,
        created_at: millis(env.now()),
        updated_at: millis(env.now()),
        rollback_reason: None,
        options: saga_core::Options {
            timeout_seconds: Some(SAGA_SECONDS),
            retry_interval_seconds: CALL_SECONDS,
            request_timeout_seconds: CALL_SECONDS,
            retry_limit: None,
            delay_seconds: 0,
            is_concurrent: false,
            headers: BTreeMap::new().into(),
            custom_data: String::new(),
        },
        check_back: Callback::default(),
        branches: env.nodes().skip(1).map(branch).collect(),
    }
}

fn millis(time: Time) -> Millis {
    time.0 / 1_000_000
}

pub(crate) fn schedule(seed: u64, nodes: u64) -> Schedule {
    leaderless_schedule(seed, nodes, Sagas::FAULT_PHASE, Duration::from_secs(CALL_SECONDS.into()))
}

pub(crate) fn figures(statistics: &Statistics) -> Vec<Figure> {
    let count = |key, label| Figure::new(key, label, statistics.count(key));
    vec![
        count("succeed", "sagas that succeeded"),
        count("failed", "sagas that were compensated"),
        count("timeouts", "calls without an answer"),
        count("repeated", "calls that a service got again"),
        count("barred", "actions that came after their compensation"),
    ]
}
