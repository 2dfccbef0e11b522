//! Lets the plain writes of a keyspace's connections share one command for each shard, in the node's open round.
//!
//! ```text
//!   connection ─┐                      ┌─▶ one command for shard 0 ─┐           ┌─▶ connection
//!   connection ─┼─▶ the open round ────┤                            ├─▶ split ──┼─▶ connection
//!   connection ─┘                      └─▶ one command for shard 1 ─┘           └─▶ connection
//! ```
//!
//! Any other write is a command of its own in the same round.
//!
//! Whatever is unusual is left to each connection: if the shard has not run its request, for whatever reason, it proposes that itself.
//!
//! Invariants:
//! - `OneRequestPerClient`: a client waits until its request has run or never will, so its writes keep their order.
//! - `LeavingWithdraws`: a client that stops waiting withdraws the merged command, so that no retry carries its write. The others learn
//!   whether an earlier attempt ran, and propose their own requests if not.

mod merge;
mod seat;

use std::net::IpAddr;

use node::{Merged, ProposeError, SharedCommand};
use redis_machine::{Machine, Outcome, Request};
use sim_hooks::{planted, reached};
use trace_spans::{PendingCall, Span, WriteTiming};

use self::merge::MergedRequest;
pub(crate) use self::merge::Plain;
pub use self::merge::{Replies, are_plain_writes};
use self::seat::Proposed;
pub(crate) use self::seat::Seat;
pub use self::seat::{Answer, Receipt};
use crate::shard::RunError;

/// What a write may share with those of other connections.
#[derive(Clone, Copy, Debug)]
pub struct Company {
    /// The shard need not know whose it is: its connection has no subscriptions, and hears of its own changes like anyone else.
    pub is_anonymous: bool,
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

/// The merged requests for one shard. They are proposed once, and wait for nothing else.
pub(crate) struct Proposal {
    merged: MergedRequest,
    seats: Proposed,
    /// All clients share one span, which has the first one's label.
    span: Span,
    label: Label,
    call: PendingCall,
}

impl Proposal {
    /// Returns it, and the seat of its first client. `group` names the shard's log in the trace.
    pub(crate) fn starting_with(
        first: Plain<'_>,
        label: Label,
        quota_bytes: u64,
        group: u64,
    ) -> (Proposal, Seat) {
        let (mut merged, steps) = MergedRequest::starting_with(first);
        merged.request.set_quota(quota_bytes);
        let service = if matches!(merged.request, Request::Memcached(_)) { "memcached" } else { "redis" };
        let mut span = Span::server(service, label.operation);
        let call = span.enter(|| trace_spans::begin_write(group));
        let seats = Proposed::default();
        let seat = seats.seat(steps);
        (Proposal { merged, seats, span, label, call }, seat)
    }

    /// `None` if the request does not fit, or would run differently here.
    #[inline]
    pub(crate) fn append(&mut self, next: Plain<'_>) -> Option<Seat> {
        let steps = self.merged.append(next)?;
        reached!("the writes of two connections are merged");
        planted!(ReplyToWrongConnection => let steps = 0..steps.len());
        Some(self.seats.seat(steps))
    }
}

impl SharedCommand for Proposal {
    type Machine = Machine;

    fn command(&self) -> &Request {
        &self.merged.request
    }

    fn clients(&self) -> Merged {
        Merged { requests: self.merged.clients, withdrawal: self.seats.withdrawal(), held_up_for: None }
    }

    /// The steps that the outcome has no reply to have not run, and never will. Each client then runs its own request, which waits for a
    /// held shard or a busy node, and gets a mirror's refusal.
    fn answer(self, outcome: Result<(Outcome, WriteTiming), ProposeError>) {
        let Proposal { merged, seats, mut span, label, call } = self;
        span.enter(|| call.end(outcome.as_ref().ok().map(|(_, timing)| *timing)));
        let result = match outcome {
            Ok((Outcome { is_discarded: true, .. }, _))
            | Err(ProposeError::Unknown | ProposeError::Stopped) => Err(RunError::Unknown),
            Ok((outcome, _)) => Ok(outcome),
            Err(ProposeError::Busy | ProposeError::ReadOnly) => Ok(Outcome::default()),
            Err(error @ ProposeError::NoLeader) => Err(RunError::Unavailable(error.to_string())),
        };
        let mut trace = None;
        span.end_with(|own, _| {
            own.set("client", label.client.to_canonical());
            if merged.clients > 1 {
                own.set("other_clients", merged.clients - 1);
            }
            trace = Some(own.trace_id);
        });
        seats.end(result, trace);
    }
}
