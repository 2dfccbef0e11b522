//! Gathers the writes of a keyspace's connections into rounds, and proposes a round's plain writes as one command for each shard.
//!
//! ```text
//!   connection ─┐                                  ┌─▶ one proposal to shard 0 ─┐           ┌─▶ connection
//!   connection ─┼─▶ the open round ──▶ released ───┤                            ├─▶ split ──┼─▶ connection
//!   connection ─┘                                  └─▶ one proposal to shard 1 ─┘           └─▶ connection
//! ```
//!
//! With one shard, a round is released once the tasks that were ready have joined it, and the node batches further. With several, it
//! waits at the [`WriteGate`], and so do the writes that cannot be merged. A write without company skips all this.
//!
//! Whatever is unusual is left to each connection: if the shard has not run its request, for whatever reason, it proposes that itself.
//!
//! Invariants:
//! - `OneRequestPerClient`: a client waits in [`Rounds::run`] until its request has run or never will, so its writes keep their order.
//! - `LeavingWithdraws`: a client that stops waiting withdraws the merged command, so that no retry carries its write. The others learn
//!   whether an earlier attempt ran, and propose their own requests if not.

mod merge;

use std::future::poll_fn;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use keyspaces::GroupId;
use node::{GatePass, Merged, Withdrawal, WriteGate};
use redis::{Outcome, Request};
use tokio::sync::{Notify, SetOnce};
use types::Time;

use self::merge::{MergedRequest, Plain, part_of};
use crate::link::{Link, LocalReplica};
use crate::shard::{Mode, RunError, lock};

/// How often a round that waits at the gate checks its deadline. Tokio's timers are no finer.
const TICK: Duration = Duration::from_millis(1);

/// How many of a shard's proposals a request is offered to, before it starts another.
const CANDIDATES_MAX: usize = 8;

/// Where the writes of one keyspace's connections meet on one member.
pub struct Rounds {
    started: Instant,
    state: Mutex<State>,
    /// The gate may now release the open round.
    changed: Notify,
}

/// What a write may share with those of other connections.
#[derive(Clone, Copy, Debug)]
pub struct Company {
    /// The shard need not know whose it is: its connection has no subscriptions, and hears of its own changes like anyone else.
    pub is_anonymous: bool,
    /// The keyspace has several shards, whose writes wait for each other.
    pub is_gated: bool,
}

#[derive(Default)]
struct State {
    gate: WriteGate,
    open: Option<Round>,
    /// Whether the last round had several writes.
    was_shared: bool,
}

/// The writes that have not been released.
#[derive(Default)]
struct Round {
    proposals: Vec<Proposal>,
    /// Tells the writes that are not merged of their release.
    release: Option<Arc<SetOnce<GatePass>>>,
    writes: usize,
    /// How many of them the gate knows of.
    reported: usize,
    is_gated: bool,
}

/// The merged requests for one shard.
struct Proposal {
    group: GroupId,
    replica: LocalReplica,
    merged: MergedRequest,
    answer: Arc<Answer>,
}

/// What the clients of a proposal share.
#[derive(Default)]
struct Answer {
    /// An empty outcome if nothing has run.
    result: SetOnce<Result<Outcome, RunError>>,
    withdrawal: Withdrawal,
}

/// A client's part in a proposal.
struct Seat {
    answer: Arc<Answer>,
    steps: Range<usize>,
}

/// Counts a write that is proposed by itself as in flight, until it is dropped.
struct InFlight<'a> {
    rounds: &'a Rounds,
    pass: GatePass,
}

/// What becomes of a write that joins.
enum Place {
    Merged(Seat),
    /// It is proposed by itself, now.
    Released(GatePass),
    /// The same, with the round.
    Waiting(Arc<SetOnce<GatePass>>),
}

impl Rounds {
    /// No round is open.
    pub fn new() -> Arc<Rounds> {
        Arc::new(Rounds { started: Instant::now(), state: Mutex::default(), changed: Notify::new() })
    }

    /// As [`Link::run`] in the log, together with other connections' writes if it can be.
    ///
    /// # Errors
    /// [`RunError`].
    pub async fn run(
        self: &Arc<Self>,
        link: &Link,
        request: &mut Request,
        company: Company,
    ) -> Result<Outcome, RunError> {
        let pass = match self.join(link, request, company) {
            Some(Place::Merged(seat)) => match seat.answer.result.wait().await {
                Ok(whole) => match part_of(whole, seat.steps.clone()) {
                    Some(outcome) => return Ok(outcome),
                    None => None,
                },
                Err(error) => return Err(error.clone()),
            },
            Some(Place::Released(pass)) => Some(pass),
            Some(Place::Waiting(release)) => Some(*release.wait().await),
            None => None,
        };
        let _in_flight = pass.map(|pass| InFlight { rounds: self, pass });
        link.run(request, Mode::Log).await
    }

    /// `None` if the write has nothing to gain from a round.
    fn join(self: &Arc<Self>, link: &Link, request: &Request, company: Company) -> Option<Place> {
        let plain = if company.is_anonymous { Plain::of(request) } else { None };
        if plain.is_none() && !company.is_gated {
            return None;
        }
        let mut guard = lock(&self.state);
        let state = &mut *guard;
        let is_first = state.open.is_none();
        if is_first && !company.is_gated && link.local().is_none() {
            return None;
        }
        if is_first {
            let now = self.now();
            state.gate.add(now, 1);
            let is_alone = !state.was_shared && state.gate.in_flight(now) == 0;
            if is_alone && let Some(pass) = state.gate.release(now, company.is_gated) {
                return Some(Place::Released(pass));
            }
        }
        let round = state.open.get_or_insert_with(|| Round { reported: 1, ..Round::default() });
        round.writes += 1;
        round.is_gated = company.is_gated;
        let place = match plain.and_then(|plain| round.seat(link, plain)) {
            Some(seat) => Place::Merged(seat),
            None => Place::Waiting(round.release.get_or_insert_default().clone()),
        };
        drop(guard);
        if is_first {
            // A task of its own, so that no write depends on whether another client's future is polled again.
            tokio::spawn(self.clone().run_round());
        } else if company.is_gated {
            self.changed.notify_one();
        }
        Some(place)
    }

    async fn run_round(self: Arc<Self>) {
        if env::is_simulated() {
            // Simulated threads take no time, so requests would hardly ever be ready together.
            tokio::time::sleep(TICK).await;
        }
        let (round, pass) = loop {
            let_ready_tasks_run().await;
            if let Some(released) = self.release() {
                break released;
            }
            tokio::time::timeout(TICK, self.changed.notified()).await.ok();
        };
        if let Some(release) = &round.release {
            release.set(pass).ok();
        }
        join_all(round.proposals.into_iter().map(|proposal| self.propose(proposal, pass))).await;
    }

    /// Closes the open round, unless the gate holds it.
    fn release(&self) -> Option<(Round, GatePass)> {
        let mut guard = lock(&self.state);
        let (state, now) = (&mut *guard, self.now());
        let round = state.open.as_mut()?;
        state.gate.add(now, round.writes - std::mem::replace(&mut round.reported, round.writes));
        let pass = state.gate.release(now, round.is_gated)?;
        state.was_shared = round.writes > 1;
        Some((state.open.take()?, pass))
    }

    async fn propose(&self, mut proposal: Proposal, pass: GatePass) {
        let merged =
            Merged { requests: proposal.merged.clients, withdrawal: proposal.answer.withdrawal.clone() };
        let result = proposal.replica.run_merged(&mut proposal.merged.request, merged).await;
        self.answered(pass, proposal.merged.clients);
        proposal.answer.result.set(result).ok();
    }

    fn answered(&self, pass: GatePass, writes: usize) {
        let mut state = lock(&self.state);
        state.gate.answered(self.now(), pass, writes);
        let is_awaited = state.open.as_ref().is_some_and(|round| round.is_gated);
        drop(state);
        if is_awaited {
            self.changed.notify_one();
        }
    }

    fn now(&self) -> Time {
        Time(0) + self.started.elapsed()
    }
}

impl Round {
    /// Merges a request into a proposal for its shard. `None` if the shard is on another member, or has no leader.
    fn seat(&mut self, link: &Link, plain: Plain<'_>) -> Option<Seat> {
        let group = link.group();
        // Only the latest ones are tried, since a round may have thousands of clients with different rights.
        let candidates = self.proposals.iter_mut().rev().filter(|proposal| proposal.group == group);
        for proposal in candidates.take(CANDIDATES_MAX) {
            if let Some(steps) = proposal.merged.append(plain) {
                let steps = if env::is_planted("reply-to-wrong-connection") { 0..steps.len() } else { steps };
                return Some(Seat { answer: proposal.answer.clone(), steps });
            }
        }
        let replica = link.local_with_leader()?;
        let ((merged, steps), answer) = (MergedRequest::starting_with(plain), Arc::<Answer>::default());
        self.proposals.push(Proposal { group, replica, merged, answer: answer.clone() });
        Some(Seat { answer, steps })
    }
}

impl Drop for Proposal {
    /// Its task may have panicked, or been dropped with the runtime.
    fn drop(&mut self) {
        if !self.answer.result.initialized() {
            self.answer.result.set(Err(RunError::Unknown)).ok();
        }
    }
}

impl Drop for Seat {
    /// `LeavingWithdraws`.
    fn drop(&mut self) {
        if !self.answer.result.initialized() {
            self.answer.withdrawal.withdraw();
        }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.rounds.answered(self.pass, 1);
    }
}

/// Goes through the run queue once. Tokio's `yield_now` waits until no other task is ready, which takes long under load.
async fn let_ready_tasks_run() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
