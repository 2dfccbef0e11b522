//! A node's program, which takes the lock as the lock service does.
//!
//! ```text
//!   Reading ──▶ GettingLease ──▶ Joining ──▶ Waiting ──▶ Holding ──▶ release
//!      └─ a token is refused if the lock is held       └─ renews its lease, and writes under its fence
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Consensus, ReadLevel, SubmitRequest};
use etcd_machine::{
    Command, Compare, CompareResult, CompareTarget, DeleteRangeRequest, LeaseChange, LeaseId, PutRequest,
    RequestOp, Revision, TxnRequest,
};
use event_schema::Details;
use lock_queue::Kind;
use lock_queue::entry::{self, Claim};
use sim_kernel::random::millis_between;
use sim_kernel::schedule::Request;
use state_machine::Applier;
use types::{NodeId, Time, planted};

use super::leases::{Leases, Message, TTL_SECONDS};
use super::oracle::{self, GuardedWrite, Oracle};
use super::{IN_MEMORY, LOCK, Machine, REPORT, queue_of};
use crate::environment::Scheduled;
use crate::replicated::{self, Applied, Checks, Service, Timer};
use crate::{Algorithm, Options};

const TICK: Duration = Duration::from_millis(50);
const TTL: Duration = Duration::from_secs(TTL_SECONDS.unsigned_abs());
const WRITE_INTERVAL: Duration = Duration::from_millis(500);
/// An idle program asks for the lock at one tick in so many.
const TICKS_PER_REQUEST: u64 = 20;

type Replica = replicated::Replica<Client>;
pub(super) type Context<'a> = replicated::Context<'a, Client>;

#[derive(Default)]
pub(crate) struct Client {
    /// The kinds of lock that it has yet to ask for, and how long it will hold each.
    wanted: VecDeque<(Kind, Duration)>,
    attempt: Option<Attempt>,
}

struct Attempt {
    kind: Kind,
    hold_for: Duration,
    lease: LeaseId,
    /// `None` until the lease is granted.
    renew_at: Option<Time>,
    stage: Stage,
}

/// The first three wait for the ticket of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Reading(u64),
    GettingLease(u64),
    Joining(u64),
    /// The place that it has last seen.
    Waiting(Option<usize>),
    Holding {
        fence: Revision,
        write_at: Time,
        until: Time,
    },
}

impl Service for Client {
    type Core = raft::Raft;
    type Machine = Machine;
    type Timers = Leases;
    type Message = Message;
    type Oracle = Oracle;

    const FAULT_PHASE: Duration = Duration::from_secs(10);
    const LEASE_DRIFT_PPM: Option<u64> = None;

    fn machine(_: &Options) -> Applier<Machine> {
        Machine::open(storage::MemEngine::default()).expect(IN_MEMORY)
    }

    fn describe(command: Bytes) -> Option<String> {
        sim_inspector::describe_kv(command)
    }

    fn request(
        &mut self,
        replica: &mut Replica,
        cx: &mut Context<'_>,
        Scheduled { request, lasts, .. }: Scheduled,
    ) {
        let Request::Lock { kind } = request else { unreachable!("the lock scenario takes no {request:?}") };
        self.wanted.push_back((kind.parse().expect("a schedule names only known kinds"), lasts));
        self.begin(replica, cx);
    }

    fn run_clients(&mut self, replica: &mut Replica, cx: &mut Context<'_>) {
        cx.env.set_timer(cx.id, cx.env.now() + TICK, Timer::Client);
        if !cx.options.scripted && self.attempt.is_none() && replica.rng.below(TICKS_PER_REQUEST) == 0 {
            let kind = [Kind::Consensus, Kind::Token, Kind::Ticket][replica.rng.below(3) as usize];
            self.wanted.push_back((kind, millis_between(&mut replica.rng, 50, 1_200)));
        }
        self.begin(replica, cx);
        self.watch_queue(replica, cx);
        self.work(replica, cx);
        self.renew(replica, cx);
    }

    fn receive(&mut self, replica: &mut Replica, cx: &mut Context<'_>, from: NodeId, message: Message) {
        match message {
            Message::Renew { lease } if replica.is_leading => {
                let is_alive = replica.timers.0.renew(lease, cx.now.mono).is_some();
                if is_alive {
                    trace_lease(cx, lease);
                } else if replica.state.applied().0 < replica.core.status().committed {
                    // The grant may be among the entries that it has not applied yet.
                    return;
                }
                self.send(replica, cx, from, Message::Renewed { lease, is_alive });
            }
            Message::Renewed { lease, is_alive: false }
                if self.attempt.as_ref().is_some_and(|it| it.lease == lease) =>
            {
                self.end(cx, "lost");
            }
            Message::Renew { .. } | Message::Renewed { .. } => {}
        }
    }

    fn applied(&mut self, replica: &mut Replica, cx: &mut Context<'_>, entry: &Applied<Machine>) {
        oracle::observe(cx, replica.state.machine(), entry);
        for change in entry.output.changes.leases.iter().filter(|_| replica.is_leading) {
            if let LeaseChange::Granted { id, .. } = *change {
                trace_lease(cx, id);
            }
        }
        self.watch_queue(replica, cx);
    }

    fn completed(&mut self, replica: &mut Replica, cx: &mut Context<'_>, ticket: u64, has_succeeded: bool) {
        let awaited = [Stage::Reading(ticket), Stage::GettingLease(ticket), Stage::Joining(ticket)];
        let Some(attempt) = self.attempt.as_mut().filter(|attempt| awaited.contains(&attempt.stage)) else {
            return;
        };
        let Attempt { kind, lease, stage, .. } = *attempt;
        let queue = queue_of(replica.state.machine());
        attempt.stage = match stage {
            // A key that was written all the same goes when its lease expires.
            _ if !has_succeeded => return self.end(cx, "gave-up"),
            Stage::Reading(_) if kind == Kind::Token && !queue.admits(kind, None) => {
                return self.end(cx, "refused");
            }
            Stage::Reading(_) => Stage::GettingLease(
                replica.propose(cx, &Command::LeaseGrant { id: lease, ttl_seconds: TTL_SECONDS }),
            ),
            Stage::GettingLease(_) => {
                attempt.renew_at = Some(cx.now.mono + TTL / 3);
                let value = Claim::new(kind, None, None).encode();
                let put = PutRequest { key: entry::key(LOCK, lease), value, lease, ..PutRequest::default() };
                Stage::Joining(replica.propose(cx, &put_if(vec![entry::may_join(LOCK, kind, lease)], put)))
            }
            _ if kind == Kind::Token && queue.entry_of(lease).is_none() => return self.end(cx, "refused"),
            _ => Stage::Waiting(None),
        };
    }

    /// Equal digests say all that there is to say.
    fn check_final_state(_: &Machine, _: &mut Oracle, _: &mut Checks) {}
}

impl Client {
    fn begin(&mut self, replica: &mut Replica, cx: &mut Context<'_>) {
        if self.attempt.is_none()
            && !cx.oracle.is_closed
            && let Some((kind, hold_for)) = self.wanted.pop_front()
        {
            let lease = cx.oracle.new_lease(cx.id);
            oracle::note(cx, "asks", |event| event.field("kind", kind.name()));
            let stage = Stage::Reading(replica.submit(cx, SubmitRequest::Read(ReadLevel::ReadIndex)));
            self.attempt = Some(Attempt { kind, hold_for, lease, renew_at: None, stage });
        }
    }

    /// Nothing records a grant: a waiter sees in its own replica that no key is left ahead of its own.
    fn watch_queue(&mut self, replica: &mut Replica, cx: &mut Context<'_>) {
        let Some(attempt) = &mut self.attempt else { return };
        let Stage::Waiting(known_place) = attempt.stage else { return };
        let queue = queue_of(replica.state.machine());
        let Some(entry) = queue.entry_of(attempt.lease) else { return self.end(cx, "lost") };
        let (fence, place) = (entry.fence, queue.place(entry));
        let kind = attempt.kind;
        let details = |event: Details| event.field("kind", kind.name()).field("fence", fence);
        planted!(FirstWaiterHolds in cx.options => let place = if place == 1 { 0 } else { place });
        if place == 0 {
            cx.oracle.check_grant(cx.id, fence, cx.checks);
            oracle::note(cx, "granted", details);
            attempt.stage =
                Stage::Holding { fence, write_at: cx.now.mono, until: cx.now.mono + attempt.hold_for };
        } else if known_place != Some(place) {
            oracle::check_wait(cx.id, attempt.kind, cx.checks);
            attempt.stage = Stage::Waiting(Some(place));
            match attempt.kind {
                Kind::Ticket => {
                    oracle::note(cx, "waits", |event| details(event).field("place", place as u64))
                }
                _ if known_place.is_none() => oracle::note(cx, "waits", details),
                _ => {}
            }
        }
    }

    /// A holder does not look at the lock again before it writes. It could be paused right after looking.
    fn work(&mut self, replica: &mut Replica, cx: &mut Context<'_>) {
        let Some(Attempt { lease, stage: Stage::Holding { fence, write_at, until }, .. }) = &mut self.attempt
        else {
            return;
        };
        let (key, fence) = (entry::key(LOCK, *lease), *fence);
        if *write_at <= cx.now.mono {
            *write_at = cx.now.mono + WRITE_INTERVAL;
            let target = CompareTarget::Create(fence);
            let guard = Compare { key, range_end: Bytes::new(), result: CompareResult::Equal, target };
            let compare =
                if cx.options.algorithm == Algorithm::LocksUnfenced { Vec::new() } else { vec![guard] };
            let value = GuardedWrite { writer: cx.id, fence }.value();
            oracle::note(cx, "writes", |event| event.field("fence", fence));
            replica.propose(
                cx,
                &put_if(compare, PutRequest { key: REPORT.into(), value, ..PutRequest::default() }),
            );
        } else if *until <= cx.now.mono || cx.oracle.is_closed {
            replica.propose(
                cx,
                &Command::DeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }),
            );
            self.end(cx, "releases");
        }
    }

    fn renew(&mut self, replica: &mut Replica, cx: &mut Context<'_>) {
        if let Some(Attempt { lease, renew_at: Some(due), .. }) = &mut self.attempt
            && *due <= cx.now.mono
            && let Some(leader) = replica.core.status().leader
        {
            *due = cx.now.mono + TTL / 3;
            let message = Message::Renew { lease: *lease };
            self.send(replica, cx, leader, message);
        }
    }

    fn end(&mut self, cx: &mut Context<'_>, how: &'static str) {
        self.attempt = None;
        oracle::note(cx, how, |event| event);
    }

    fn send(&mut self, replica: &mut Replica, cx: &mut Context<'_>, to: NodeId, message: Message) {
        match to == cx.id {
            true => self.receive(replica, cx, to, message),
            false => cx.env.send(cx.id, to, replicated::Message::Service(message)),
        }
    }
}

fn put_if(compare: Vec<Compare>, put: PutRequest) -> Command {
    Command::Txn(TxnRequest { compare, success: vec![RequestOp::Put(put)], failure: Vec::new() })
}

/// `x.lease`: the leader has given a lease its full time.
fn trace_lease(cx: &mut Context<'_>, lease: LeaseId) {
    if cx.options.trace_state {
        let until = cx.env.now() + TTL;
        let details = || Details::none().field("lease", lease).field("until", until.0);
        cx.env.record(cx.id, event_schema::Kind::Extension("lease".into()), details);
    }
}
