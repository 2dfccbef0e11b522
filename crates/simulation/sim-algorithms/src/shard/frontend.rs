//! A node's own requests, served as the Redis front-end serves them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use consensus::{AdminRequest, Consensus, ReadLevel, SubmitRequest};
use redis_machine::{EventKind, Machine, Origin, Request};
use sim_kernel::random::millis_between;
use state_machine::{Applier, Header, LEASE_DRIFT_PPM, ReadLease, StateMachine};
use types::{NodeId, WallTime, Wire, planted};

use super::oracle::Oracle;
use super::queue::QUEUE;
use super::workload::Call;
use crate::Options;
use crate::replicated::{self, Applied, Checks, Service, Timer};

/// Requests of one node that are under way at once.
const OUTSTANDING_MAX: usize = 3;
/// A leader hands over instead of one request in so many.
const REQUESTS_PER_TRANSFER: u64 = 400;

type Replica = replicated::Replica<Frontend>;
type Context<'a> = replicated::Context<'a, Frontend>;

#[derive(Default)]
pub(crate) struct Frontend {
    lease: ReadLease,
    /// By ticket.
    outstanding: BTreeMap<u64, Outstanding>,
}

enum Outstanding {
    /// This operation is served locally once its ticket completes.
    Read(usize),
    /// The oracle gets its reply from the log.
    Logged,
}

impl Service for Frontend {
    type Core = raft::Raft;
    type Machine = Machine;
    type Timers = redis_machine::Timers;
    type Message = Infallible;
    type Oracle = Oracle;

    const FAULT_PHASE: Duration = Duration::from_secs(12);
    const LEASE_DRIFT_PPM: Option<u64> = Some(LEASE_DRIFT_PPM);

    fn machine(_: &Options) -> Applier<Machine> {
        Applier::new(Machine::default(), Header::default())
    }

    fn describe(command: Bytes) -> Option<String> {
        Some(match Request::from_bytes(command).ok()? {
            Request::Batch(batch) => {
                let (mut cursor, mut words, mut commands) = (batch.commands.cursor(), Vec::new(), Vec::new());
                while cursor.read(&mut words) {
                    commands.push(String::from_utf8_lossy(&words.join(&b' ')).into_owned());
                }
                commands.join("; ")
            }
            Request::KeepAlive(_) => "keep-alive".to_owned(),
            Request::Tick => "tick".to_owned(),
            _ => return None,
        })
    }

    fn run_clients(&mut self, replica: &mut Replica, cx: &mut Context<'_>) {
        if cx.oracle.is_closed {
            return;
        }
        // The leader asks more often, because it alone reads without a message.
        let pause = millis_between(&mut replica.rng, 1, if replica.is_leading { 30 } else { 120 });
        cx.env.set_timer(cx.id, cx.env.now() + pause, Timer::Client);
        if replica.is_leading && replica.rng.below(REQUESTS_PER_TRANSFER) == 0 {
            replica.submit(cx, SubmitRequest::Admin(AdminRequest::TransferLeadership(None)));
            return;
        }
        let call = Call::draw(&mut replica.rng, cx.oracle.history.len());
        let is_read = call.is_read();
        if is_read && self.lease.covers(|| cx.now.mono) {
            cx.env.statistics.increase("lease_reads", 1);
            let op = cx.oracle.history.invoke(call);
            self.read(replica, cx, op);
        } else if self.outstanding.len() < OUTSTANDING_MAX {
            let op = cx.oracle.history.invoke(call);
            if is_read {
                let ticket = replica.submit(cx, SubmitRequest::Read(ReadLevel::Lease));
                self.outstanding.insert(ticket, Outstanding::Read(op));
            } else {
                self.send_through_log(replica, cx, op);
            }
        }
    }

    fn receive(&mut self, _: &mut Replica, _: &mut Context<'_>, _: NodeId, message: Infallible) {
        match message {}
    }

    fn wrong_time(cx: &Context<'_>) -> Option<WallTime> {
        planted!(AppliesByLocalClock in cx.options => return Some(cx.now.wall));
        None
    }

    fn applied(&mut self, replica: &mut Replica, cx: &mut Context<'_>, entry: &Applied<Machine>) {
        cx.oracle.observe(entry, cx.checks);
        let evicted = replica.state.machine().reader().lock().statistics().counters.evicted;
        cx.oracle.evictions = cx.oracle.evictions.max(evicted);
        // Shows that this node is alive when one of its blocked clients is next in line.
        if entry.output.changes.iter().any(|event| event.kind == EventKind::Offered(origin(cx))) {
            replica.propose(cx, &Request::KeepAlive(origin(cx)));
        }
    }

    fn flushed(&mut self, replica: &Replica, cx: &Context<'_>) {
        let until = replica.core.lease_until(cx.now);
        planted!(LeaseNeverExpires in cx.options =>
            let until = if replica.is_leading { Some(types::Time(u64::MAX)) } else { until });
        let committed = replica.core.status().committed;
        planted!(LeaseIgnoresCommitSlot in cx.options => let committed = types::Slot::ZERO);
        self.lease.set_applied(replica.state.applied().0);
        self.lease.publish(until, committed);
    }

    fn completed(&mut self, replica: &mut Replica, cx: &mut Context<'_>, ticket: u64, has_succeeded: bool) {
        if let (Some(Outstanding::Read(op)), true) = (self.outstanding.remove(&ticket), has_succeeded) {
            self.read(replica, cx, op);
        }
    }

    fn check_final_state(machine: &Machine, oracle: &mut Oracle, checks: &mut Checks) {
        let mut batch = redis_machine::Batch::default();
        batch.commands.push(&[b"LRANGE", QUEUE.as_bytes(), b"0", b"-1"]);
        let outcome = machine.reader().lock().read(&batch, 0, 0).expect("the queue does not expire");
        oracle.check_queue(&String::from_utf8_lossy(&outcome.replies), checks);
    }
}

impl Frontend {
    /// Reads the local state, unless a key has expired by the local clock and not by the log's.
    fn read(&mut self, replica: &mut Replica, cx: &mut Context<'_>, op: usize) {
        let batch = cx.oracle.history.call(op).batch(origin(cx), op);
        let outcome = replica.state.machine().reader().lock().read(&batch, cx.now.wall.0, 0);
        match outcome {
            Some(outcome) => cx.oracle.answer(op, &outcome.replies, cx.checks),
            None => {
                cx.env.statistics.increase("logged_reads", 1);
                self.send_through_log(replica, cx, op);
            }
        }
    }

    fn send_through_log(&mut self, replica: &mut Replica, cx: &Context<'_>, op: usize) {
        let ticket = replica.propose(cx, &Request::Batch(cx.oracle.history.call(op).batch(origin(cx), op)));
        self.outstanding.insert(ticket, Outstanding::Logged);
    }
}

fn origin(cx: &Context<'_>) -> Origin {
    Origin { member: cx.id.0, incarnation: cx.env.machine(cx.id).boots }
}
