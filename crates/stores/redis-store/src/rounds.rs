//! Gathers the writes of a keyspace's connections into rounds, and proposes a round's plain writes as one command for each shard.
//!
//! ```text
//!   connection ─┐                                  ┌─▶ one proposal to shard 0 ─┐           ┌─▶ connection
//!   connection ─┼─▶ the open round ──▶ released ───┤                            ├─▶ split ──┼─▶ connection
//!   connection ─┘                                  └─▶ one proposal to shard 1 ─┘           └─▶ connection
//! ```
//!
//! A round is released once the tasks that were ready have joined it, and the node batches further. A write without company is proposed
//! at once.
//!
//! Whatever is unusual is left to each connection: if the shard has not run its request, for whatever reason, it proposes that itself.
//!
//! Invariants:
//! - `OneRequestPerClient`: a client waits until its request has run or never will, so its writes keep their order.
//! - `LeavingWithdraws`: a client that stops waiting withdraws the merged command, so that no retry carries its write. The others learn
//!   whether an earlier attempt ran, and propose their own requests if not.

mod merge;
mod seat;

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use futures_util::future::join_all;
use keyspaces::GroupId;
use node::Merged;
use redis_machine::{Outcome, Request};
use sim_hooks::planted;
use types::sync::lock;

use self::merge::{MergedRequest, Plain};
pub use self::merge::{Replies, are_plain_writes};
pub use self::seat::{Answer, Receipt};
use self::seat::{Proposed, Seat};
use crate::link::{Link, LocalReplica};
use crate::shard::{Mode, RunError};

/// How many of a shard's proposals a request is offered to, before it starts another.
const CANDIDATES_MAX: usize = 8;

/// Where the writes of one keyspace's connections meet on one member.
pub struct Rounds {
    state: Mutex<State>,
}

/// What a write may share with those of other connections.
#[derive(Clone, Copy, Debug)]
pub struct Company {
    /// The shard need not know whose it is: its connection has no subscriptions, and hears of its own changes like anyone else.
    pub is_anonymous: bool,
    /// The keyspace has several shards, whose writes wait for each other.
    pub is_gated: bool,
    /// Names the span of a proposal in which the write is first.
    pub label: Label,
}

/// What a trace says of a write.
#[derive(Clone, Copy, Debug)]
pub struct Label {
    /// Its first command.
    pub operation: &'static str,
    /// Who sent it.
    pub client: IpAddr,
}

#[derive(Default)]
struct State {
    open: Option<Round>,
    /// Whether the last round had several writes.
    was_shared: bool,
    /// Whether a [`LoneWrite`] exists.
    has_lone_write: bool,
}

/// How a plain write travels.
enum Place<'a> {
    Merged(Seat),
    Alone(LoneWrite<'a>),
}

/// A plain write without company. Until it is dropped, later writes open rounds.
struct LoneWrite<'a> {
    rounds: &'a Rounds,
    replica: LocalReplica,
    steps: usize,
}

/// The writes that have not been released.
#[derive(Default)]
struct Round {
    proposals: Vec<Proposal>,
    writes: usize,
}

/// The merged requests for one shard.
struct Proposal {
    group: GroupId,
    replica: LocalReplica,
    merged: MergedRequest,
    label: Label,
    shared: Proposed,
}

impl Rounds {
    /// No round is open.
    pub fn new() -> Arc<Rounds> {
        Arc::new(Rounds { state: Mutex::default() })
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
        if let Some(receipt) = self.run_plain(link, request, company).await
            && let Some(outcome) = receipt.answer().outcome()?
        {
            return Ok(outcome);
        }
        link.run(request, Mode::Log).await
    }

    /// Proposes a plain request once, merged with those of the open round if there is one. `None` if it was not proposed: it must then be
    /// [`run`](Rounds::run).
    pub async fn run_plain(
        self: &Arc<Self>,
        link: &Link,
        request: &mut Request,
        company: Company,
    ) -> Option<Receipt> {
        Some(match self.place(link, request, company)? {
            Place::Merged(seat) => seat.receipt().await,
            Place::Alone(write) => {
                let (result, trace) = write.replica.run_plain(request, None, company.label).await;
                Receipt::alone(result, trace, write.steps)
            }
        })
    }

    fn place<'a>(self: &'a Arc<Self>, link: &Link, request: &Request, company: Company) -> Option<Place<'a>> {
        let plain = Plain::of(request).filter(|_| company.is_anonymous)?;
        let mut state = lock(&self.state);
        if let Some(round) = &mut state.open {
            round.writes += 1;
            return round.seat(link, plain, company.label).map(Place::Merged);
        }
        if !state.was_shared && !state.has_lone_write {
            let replica = link.local_with_leader()?;
            state.has_lone_write = true;
            return Some(Place::Alone(LoneWrite { rounds: self, replica, steps: plain.steps() }));
        }
        let mut round = Round { writes: 1, ..Round::default() };
        let seat = round.seat(link, plain, company.label)?;
        state.open = Some(round);
        drop(state);
        // A task of its own, so that no write depends on whether another client's future is polled again.
        tokio::spawn(self.clone().run_round());
        Some(Place::Merged(seat))
    }

    async fn run_round(self: Arc<Self>) {
        let_ready_tasks_run().await;
        let round = {
            let mut state = lock(&self.state);
            let round = state.open.take().unwrap_or_default();
            state.was_shared = round.writes > 1;
            round
        };
        join_all(round.proposals.into_iter().map(Proposal::propose)).await;
    }
}

impl Proposal {
    async fn propose(mut self) {
        let merged =
            Merged { requests: self.merged.clients, withdrawal: self.shared.withdrawal(), held_up_for: None };
        let (result, trace) =
            self.replica.run_plain(&mut self.merged.request, Some(merged), self.label).await;
        self.shared.end(result, trace);
    }
}

impl Round {
    /// Merges a request into a proposal for its shard. `None` if the shard is on another member, or has no leader.
    fn seat(&mut self, link: &Link, plain: Plain<'_>, label: Label) -> Option<Seat> {
        let group = link.group();
        // Only the latest ones are tried, since a round may have thousands of clients with different rights.
        let candidates = self.proposals.iter_mut().rev().filter(|proposal| proposal.group == group);
        for proposal in candidates.take(CANDIDATES_MAX) {
            if let Some(steps) = proposal.merged.append(plain) {
                planted!(ReplyToWrongConnection => let steps = 0..steps.len());
                return Some(proposal.shared.seat(steps));
            }
        }
        let replica = link.local_with_leader()?;
        let (merged, steps) = MergedRequest::starting_with(plain);
        let shared = Proposed::default();
        let seat = shared.seat(steps);
        self.proposals.push(Proposal { group, replica, merged, label, shared });
        Some(seat)
    }
}

impl Drop for LoneWrite<'_> {
    fn drop(&mut self) {
        lock(&self.rounds.state).has_lone_write = false;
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
