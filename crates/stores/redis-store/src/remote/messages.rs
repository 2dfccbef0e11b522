//! What a member and the host of a shard say to each other.

use std::time::Duration;

use bytes::Bytes;
use keyspaces::GroupId;
use redis_machine::{ClientId, Origin, Outcome};
use rpc::{Codec, Method};
use types::{NodeId, Reader, Wire, WireError};

use crate::pieces::ExportScope;
use crate::shard::{Mode, RunError, Shard};

pub(super) const SHARD: Method<Call, Answer> = Method::new("redis", Codec::WIRE, Codec::WIRE);

/// A host answers a poll after this long, even if nothing has happened.
pub(super) const POLL_HOLD: Duration = Duration::from_secs(1);

/// A session ends if a poll takes this long, or none has come for twice as long.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_secs(6);

/// How long a planned end of a session waits for the requests in flight.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(2);

pub(super) struct Call {
    /// 0 in [`Operation::Open`].
    pub(super) session: u64,
    /// Turns the events of client tracking on, for the rest of the session.
    pub(super) wants_changes: bool,
    pub(super) operation: Operation,
}

/// Each says what [`Answer::Done`] holds for it.
pub(super) enum Operation {
    /// [`Opened`].
    Open(Open),
    /// [`Polled`], once there are events or the leadership differs from this one.
    Poll(Leadership),
    /// [`Ran`]. The bytes are a `Request`.
    Run(Mode, Bytes),
    /// A `Summary`.
    Summarise(ClientId),
    /// [`Exported`].
    Export(ExportScope),
    /// The next piece of a download; none at its end.
    Fetch(u64),
}

pub(super) struct Open {
    pub(super) keyspace: String,
    pub(super) group: GroupId,
    /// The front-end whose events are wanted.
    pub(super) origin: Option<Origin>,
}

pub(super) enum Answer {
    Done(Bytes),
    /// What `Done` would hold is a download of this many bytes.
    Large {
        download: u64,
        len: u64,
    },
    Failed(RunError),
    /// The session or the replica is gone or going, and nothing was done.
    Closed,
}

pub(super) struct Opened {
    pub(super) session: u64,
    pub(super) leadership: Leadership,
}

pub(super) struct Polled {
    pub(super) leadership: Leadership,
    /// One after the other.
    pub(super) events: Bytes,
}

pub(super) struct Ran {
    pub(super) outcome: Outcome,
    /// How many events the session had by then. They must be delivered before the outcome.
    pub(super) events_before: u64,
    /// Whether the keys that scripts read follow. Only a session with client tracking needs them.
    pub(super) has_script_reads: bool,
}

impl Ran {
    /// As `to_bytes`, without copying long replies twice.
    pub(super) fn into_bytes(self) -> Bytes {
        let Outcome { replies, ends, .. } = &self.outcome;
        let mut out = Vec::with_capacity(
            replies.len() + replies.len() / 16 + size_of_val(&ends[..]) + size_of::<Ran>(),
        );
        self.encode(&mut out);
        out.into()
    }

    /// As `from_bytes`, without copying the replies.
    pub(super) fn from_vec(encoded: Vec<u8>) -> Option<Ran> {
        let (replies, rest) = Outcome::split_replies(encoded)?;
        let ran = Ran::from_bytes(rest).ok()?;
        Some(Ran { outcome: Outcome { replies, ..ran.outcome }, ..ran })
    }
}

pub(super) struct Exported {
    pub(super) slots: redis_machine::reshard::SlotSet,
    pub(super) download: u64,
}

/// What a replica knows of its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The member that leads it.
    pub leader: Option<NodeId>,
    /// Its term, view or ballot.
    pub epoch: u64,
    /// How many members vote.
    pub voters: u32,
}

impl Leadership {
    pub(crate) fn of(shard: &Shard) -> Leadership {
        let node = shard.node();
        let voters = node.members().iter().filter(|member| !member.is_learner()).count() as u32;
        // A stalled host names no leader, so that the members that forward to it look for another.
        Leadership { leader: node.leader().filter(|_| node.outage().is_none()), epoch: node.epoch(), voters }
    }
}

types::wire_fields! {
    Call { session, wants_changes, operation }
    Open { keyspace, group, origin }
    Opened { session, leadership }
    Polled { leadership, events }
    Exported { slots, download }
    Leadership { leader, epoch, voters }
}

impl Wire for Ran {
    fn encode(&self, out: &mut Vec<u8>) {
        self.outcome.encode(out);
        self.events_before.encode(out);
        if self.has_script_reads {
            self.outcome.script_reads.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Ran, WireError> {
        let mut outcome = Outcome::decode(input)?;
        let events_before = Wire::decode(input)?;
        let has_script_reads = input.remaining() > 0;
        if has_script_reads {
            outcome.script_reads = Wire::decode(input)?;
        }
        Ok(Ran { outcome, events_before, has_script_reads })
    }
}

fn tagged(tag: u8, body: &impl Wire, out: &mut Vec<u8>) {
    out.push(tag);
    body.encode(out);
}

impl Wire for Operation {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Operation::Open(open) => tagged(0, open, out),
            Operation::Poll(known) => tagged(1, known, out),
            Operation::Run(Mode::Log, request) => tagged(2, request, out),
            Operation::Run(Mode::Read | Mode::ReadByReference, request) => tagged(3, request, out),
            Operation::Run(Mode::Unordered, request) => tagged(4, request, out),
            Operation::Summarise(client) => tagged(5, client, out),
            Operation::Export(scope) => tagged(6, scope, out),
            Operation::Fetch(download) => tagged(7, download, out),
        }
    }

    fn decode(input: &mut Reader) -> Result<Operation, WireError> {
        Ok(match u8::decode(input)? {
            0 => Operation::Open(Wire::decode(input)?),
            1 => Operation::Poll(Wire::decode(input)?),
            2 => Operation::Run(Mode::Log, Wire::decode(input)?),
            3 => Operation::Run(Mode::Read, Wire::decode(input)?),
            4 => Operation::Run(Mode::Unordered, Wire::decode(input)?),
            5 => Operation::Summarise(Wire::decode(input)?),
            6 => Operation::Export(Wire::decode(input)?),
            7 => Operation::Fetch(Wire::decode(input)?),
            tag => return Err(WireError::Tag { what: "call to a Redis shard", tag }),
        })
    }
}

impl Wire for Answer {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Answer::Done(body) => tagged(0, body, out),
            Answer::Large { download, len } => {
                tagged(1, download, out);
                len.encode(out);
            }
            Answer::Failed(RunError::Unavailable(reason)) => tagged(2, reason, out),
            Answer::Failed(RunError::Unknown) => out.push(3),
            Answer::Closed => out.push(4),
        }
    }

    fn decode(input: &mut Reader) -> Result<Answer, WireError> {
        Ok(match u8::decode(input)? {
            0 => Answer::Done(Wire::decode(input)?),
            1 => Answer::Large { download: Wire::decode(input)?, len: Wire::decode(input)? },
            2 => Answer::Failed(RunError::Unavailable(Wire::decode(input)?)),
            3 => Answer::Failed(RunError::Unknown),
            4 => Answer::Closed,
            tag => return Err(WireError::Tag { what: "answer of a Redis shard", tag }),
        })
    }
}
