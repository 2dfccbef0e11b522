//! Joins the plain writes of several clients into one request, and splits its outcome.
//!
//! ```text
//!   A: SET SET ─┐                                            ┌─▶ steps 0..2
//!   B: INCR ────┼──▶ SET SET INCR HSET ──▶ +OK +OK :7 :1 ────┼─▶ steps 2..3
//!   C: HSET ────┘                                            └─▶ steps 3..4
//! ```
//!
//! The result is an ordinary batch, so the log's format is the same, and replicas of any version run it.
//!
//! Invariants:
//! - `SameAsSeparate`: each client gets the replies, and the shard reaches the state, that the requests would give one after the other.
//!   So a plain command neither reads nor changes anything of its connection, and merged requests agree in all but their commands.
//! - `RepliesAreShort`: a request's replies share one limit, and are discarded together. No reply of a plain command holds a stored
//!   value, so those of a merged request never reach that limit.
//! - `UnansweredNeverRan`: a shard runs a request's steps in order and stops at the first that it refuses. So a client that gets no part
//!   of the outcome may send its request again.

use std::ops::Range;

use redis_machine::args::is;
use redis_machine::memcached::{self, Action};
use redis_machine::{Batch, ClientId, Commands, Cursor, Outcome, Request, table};

/// With its header, a merged request must fit into an entry that is applied inline. A larger request is a command of its own.
const MERGED_MAX: Size = Size { steps: 128, bytes: 12 << 10 };

/// How much a request holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    steps: usize,
    bytes: usize,
}

/// A client's request that may be merged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plain<'a> {
    pub(crate) request: &'a Request,
    size: Size,
}

/// The requests of one or more clients, as one.
#[derive(Debug)]
pub(super) struct MergedRequest {
    pub(super) request: Request,
    pub(super) clients: usize,
    size: Size,
}

/// One client's replies in an outcome.
#[derive(Clone, Copy, Debug)]
pub struct Replies<'a> {
    /// The replies to all clients.
    pub bytes: &'a [u8],
    /// Where this client's first reply starts.
    pub start: usize,
    /// Where each of its replies ends.
    pub ends: &'a [usize],
    /// How many keys were read and found.
    pub hits: u64,
    /// How many keys were read and not found.
    pub misses: u64,
}

impl Replies<'_> {
    /// All replies of an outcome.
    #[inline]
    pub fn of(outcome: &Outcome) -> Replies<'_> {
        let Outcome { replies, ends, hits, misses, .. } = outcome;
        Replies { bytes: replies, start: 0, ends, hits: *hits, misses: *misses }
    }
}

impl Size {
    fn is_within(self, limit: Size) -> bool {
        self.steps <= limit.steps && self.bytes <= limit.bytes
    }
}

impl<'a> Plain<'a> {
    /// `None` if the request must be proposed by itself.
    pub(crate) fn of(request: &'a Request) -> Option<Plain<'a>> {
        let size = match request {
            Request::Batch(batch) if batch.commands.size() <= MERGED_MAX.bytes => {
                size_if_plain(&batch.commands)?
            }
            Request::Memcached(batch) => memcached_size_if_plain(&batch.operations)?,
            _ => return None,
        };
        (size.steps > 0 && size.is_within(MERGED_MAX)).then_some(Plain { request, size })
    }

    pub(crate) fn bytes(self) -> usize {
        self.size.bytes
    }
}

impl MergedRequest {
    /// Returns it, and the steps of its first client.
    pub(super) fn starting_with(first: Plain<'_>) -> (MergedRequest, Range<usize>) {
        let mut request = first.request.clone();
        if let Request::Batch(batch) = &mut request {
            // No connection has this number.
            batch.client = ClientId { number: 0, ..batch.client };
        }
        (MergedRequest { request, clients: 1, size: first.size }, 0..first.size.steps)
    }

    /// Appends another client's request, and returns its steps. `None` if it does not fit, or would run differently here.
    pub(super) fn append(&mut self, next: Plain<'_>) -> Option<Range<usize>> {
        let size =
            Size { steps: self.size.steps + next.size.steps, bytes: self.size.bytes + next.size.bytes };
        match (&mut self.request, next.request) {
            _ if !size.is_within(MERGED_MAX) => return None,
            (Request::Batch(merged), Request::Batch(next)) if run_alike(merged, next) => {
                merged.commands.extend(&next.commands);
            }
            (Request::Memcached(merged), Request::Memcached(next)) if merged.rights == next.rights => {
                merged.operations.extend_from_slice(&next.operations);
            }
            _ => return None,
        }
        self.clients += 1;
        Some(std::mem::replace(&mut self.size, size).steps..size.steps)
    }
}

/// The outcome of `steps` in that of a merged request. `None` if none of them has run (`UnansweredNeverRan`).
pub(super) fn part_of(whole: &Outcome, steps: Range<usize>) -> Option<Outcome> {
    let answered = steps.start..steps.end.min(whole.ends.len().max(whole.memcached.len()));
    if answered.is_empty() {
        return None;
    }
    let mut part = Outcome { sequence: whole.sequence, db: whole.db, ..Outcome::default() };
    if answered.end < steps.end {
        part.refusal = whole.refusal;
    }
    match replies_of(whole, answered.clone()) {
        Some(Replies { bytes, start, ends, hits, misses }) => {
            part.replies = bytes[start..*ends.last()?].to_vec();
            part.ends = ends.iter().map(|end| end - start).collect();
            (part.hits, part.misses) = (hits, misses);
        }
        None => part.memcached = whole.memcached[answered].to_vec(),
    }
    Some(part)
}

/// The replies to `steps` of a merged Redis batch. `None` unless all of them have run.
#[inline]
pub(super) fn replies_of(whole: &Outcome, steps: Range<usize>) -> Option<Replies<'_>> {
    let ends = whole.ends.get(steps.clone())?;
    Some(match steps.start.checked_sub(1) {
        // Hits and misses are only added up, so the first client gets them all.
        None => Replies { ends, ..Replies::of(whole) },
        Some(before) => {
            Replies { bytes: &whole.replies, start: whole.ends[before], ends, hits: 0, misses: 0 }
        }
    })
}

/// It names every field, so that a new one cannot be overlooked. The replica fills in the quota, and only a transaction has watches.
fn run_alike(merged: &Batch, next: &Batch) -> bool {
    let Batch { client, db, is_resp3, rights, shard, watches: _, quota_bytes: _, commands: _ } = next;
    (merged.client.origin, merged.db, merged.is_resp3, merged.shard)
        == (client.origin, *db, *is_resp3, *shard)
        && merged.rights == *rights
}

/// Whether all `commands` are writes that have short replies, and neither read nor change anything of their connection.
pub fn are_plain_writes(commands: &Commands) -> bool {
    size_if_plain(commands).is_some()
}

#[inline]
fn size_if_plain(commands: &Commands) -> Option<Size> {
    let (mut cursor, mut steps) = (commands.cursor(), 0);
    loop {
        let command = cursor;
        let Some((name, count)) = cursor.skip_counted() else { break };
        let is_plain =
            if is(name, "set") { count <= 3 || !has_get_option(command) } else { is_always_plain(name) };
        if !is_plain {
            return None;
        }
        steps += 1;
    }
    Some(Size { steps, bytes: commands.size() })
}

/// Whether the `SET` at the cursor answers with the old value.
fn has_get_option(mut set: Cursor<'_>) -> bool {
    let mut args = Vec::with_capacity(8);
    set.read(&mut args) && args.iter().skip(3).any(|option| is(option, "get"))
}

/// Whether a command is a write whose reply is a status, a number, an id or an error (`SameAsSeparate`, `RepliesAreShort`).
fn is_always_plain(name: &[u8]) -> bool {
    table().named(name).is_some_and(|spec| match spec.group {
        "string" => matches!(
            spec.name,
            "setex"
                | "psetex"
                | "setnx"
                | "mset"
                | "msetnx"
                | "append"
                | "setrange"
                | "incr"
                | "incrby"
                | "decr"
                | "decrby"
        ),
        "generic" => matches!(
            spec.name,
            "del"
                | "unlink"
                | "rename"
                | "copy"
                | "expire"
                | "pexpire"
                | "expireat"
                | "pexpireat"
                | "persist"
        ),
        "hash" => matches!(spec.name, "hset" | "hmset" | "hsetnx" | "hdel" | "hincrby"),
        "list" => matches!(
            spec.name,
            "lpush" | "rpush" | "lpushx" | "rpushx" | "ltrim" | "lset" | "linsert" | "lrem"
        ),
        "set" => matches!(spec.name, "sadd" | "srem" | "smove"),
        "sorted-set" => {
            matches!(spec.name, "zadd" | "zincrby" | "zrem" | "zremrangebyscore" | "zremrangebyrank")
        }
        "stream" => matches!(spec.name, "xadd" | "xack" | "xdel" | "xtrim"),
        _ => matches!(spec.name, "setbit" | "pfadd" | "geoadd"),
    })
}

fn memcached_size_if_plain(operations: &[memcached::Operation]) -> Option<Size> {
    let bytes = |operation: &memcached::Operation| match &operation.action {
        Action::Store(store) | Action::Join(store, _) => Some(operation.key.len() + store.value.len()),
        Action::Delete(_) | Action::Count(_) => Some(operation.key.len()),
        Action::Get(_) | Action::Flush(_) | Action::LimitMemory(_) => None,
    };
    Some(Size { steps: operations.len(), bytes: operations.iter().map(bytes).sum::<Option<usize>>()? })
}

#[cfg(test)]
mod tests;
