//! Judges grants and guarded writes by the store's events, without the rule in `lock-queue`. It also traces what the store decides.

use std::collections::BTreeMap;

use bytes::Bytes;
use etcd_machine::{Command, EventKind, LeaseId, Proposal, RequestOp, Response, Revision};
use event_schema::{Details, Value};
use lock_queue::{Kind, entry};
use sim_kernel::Violation;
use types::{NodeId, Slot, Wire};

use super::client::Context;
use super::{LOCK, Machine, REPORT, queue_of};
use crate::Statistics;
use crate::replicated::{self, Applied, Checks};

const QUEUE_ORDER: &str = "QueueOrder";
const FENCES_RISE: &str = "FencesRise";
const TOKEN_NEVER_WAITS: &str = "TokenNeverWaits";
pub(crate) const INVARIANTS: [&str; 5] =
    [QUEUE_ORDER, FENCES_RISE, TOKEN_NEVER_WAITS, "SameState", "Progress"];

#[derive(Default)]
pub(crate) struct Oracle {
    pub(super) is_closed: bool,
    /// The node that asked for each lease. Leases count from 1.
    owners: Vec<NodeId>,
    /// The last slot that any replica has applied.
    applied: Slot,
    /// The lock's keys at that slot, each with its lease and its fence.
    keys: BTreeMap<Bytes, (LeaseId, Revision)>,
    last_write: Option<GuardedWrite>,
    /// The highest lease under which a write was accepted.
    last_writing_lease: LeaseId,
}

/// The value that a holder writes, such as `n2@7`.
#[derive(Clone, Copy)]
pub(super) struct GuardedWrite {
    pub writer: NodeId,
    pub fence: Revision,
}

impl GuardedWrite {
    pub fn value(self) -> Bytes {
        format!("n{}@{}", self.writer.0, self.fence).into()
    }

    fn of(command: &Command) -> Option<GuardedWrite> {
        let Command::Txn(txn) = command else { return None };
        let [RequestOp::Put(put)] = &txn.success[..] else { return None };
        let value = str::from_utf8(&put.value).ok().filter(|_| put.key == REPORT)?;
        let (writer, fence) = value.strip_prefix('n')?.split_once('@')?;
        Some(GuardedWrite { writer: NodeId(writer.parse().ok()?), fence: fence.parse().ok()? })
    }
}

impl Oracle {
    pub(super) fn new_lease(&mut self, owner: NodeId) -> LeaseId {
        self.owners.push(owner);
        self.owners.len() as LeaseId
    }

    /// Keys ahead of a waiter can only leave, so none that was gone in its replica may exist at the latest slot.
    pub(super) fn check_grant(&self, holder: NodeId, fence: Revision, checks: &mut Checks) {
        if let Some((_, older)) = self.keys.values().find(|(_, other)| *other < fence) {
            checks.fail(
                QUEUE_ORDER,
                format!(
                    "{holder:?} holds the lock with fence {fence} while the key with fence {older} exists"
                ),
            );
        }
    }

    fn owner_of(&self, lease: LeaseId) -> NodeId {
        self.owners[lease as usize - 1]
    }
}

pub(super) fn check_wait(waiter: NodeId, kind: Kind, checks: &mut Checks) {
    if kind == Kind::Token {
        checks.fail(TOKEN_NEVER_WAITS, format!("the token of {waiter:?} is in the queue behind another key"));
    }
}

/// Counts what has happened, and records it as `x.lock`.
pub(super) fn note(cx: &mut Context<'_>, what: &'static str, details: impl FnOnce(Details) -> Details) {
    cx.env.statistics.increase(what, 1);
    cx.env.cause =
        cx.env.record(cx.id, event_schema::Kind::Extension("lock".into()), || details(Details::named(what)));
}

/// Follows an entry, if this replica is the first to apply it.
pub(super) fn observe(cx: &mut Context<'_>, machine: &Machine, applied: &Applied<Machine>) {
    if applied.slot <= cx.oracle.applied {
        return;
    }
    cx.oracle.applied = applied.slot;
    for (command, reply) in applied.commands.iter().zip(&applied.output.replies) {
        let Ok(Proposal { command, .. }) = Proposal::from_bytes(command.clone()) else { continue };
        if let Some(write) = GuardedWrite::of(&command) {
            on_write(cx, write, matches!(&reply.result, Ok(Response::Txn(txn)) if txn.succeeded));
        } else if let Command::LeaseExpire { ids } = command {
            on_expiry(cx, &ids);
        }
    }
    let events = applied.output.changes.events.iter().flat_map(|revision| &revision.events);
    let mut has_changed = false;
    for event in events.filter(|event| event.kv.key.starts_with(&entry::prefix(LOCK))) {
        has_changed = true;
        match event.kind {
            EventKind::Put => {
                cx.oracle.keys.insert(event.kv.key.clone(), (event.kv.lease, event.kv.create_revision))
            }
            EventKind::Delete => cx.oracle.keys.remove(&event.kv.key),
        };
    }
    if has_changed && cx.options.trace_state {
        trace_queue(cx, machine);
    }
}

fn on_write(cx: &mut Context<'_>, write: GuardedWrite, is_accepted: bool) {
    let GuardedWrite { writer, fence } = write;
    note(cx, if is_accepted { "written" } else { "fenced" }, |event| {
        event.peer(writer).field("fence", fence)
    });
    if !is_accepted {
        return;
    }
    if let Some(last) = cx.oracle.last_write.replace(write).filter(|last| last.fence > fence) {
        let detail = format!(
            "{writer:?} wrote with fence {fence} after {:?} had written with {}",
            last.writer, last.fence
        );
        cx.checks.fail(FENCES_RISE, detail);
    }
    let lease = cx.oracle.keys.values().find(|(_, other)| *other == fence).map_or(0, |(lease, _)| *lease);
    cx.oracle.last_writing_lease = cx.oracle.last_writing_lease.max(lease);
}

/// The lease of a released lock expires too, but no key goes with it.
fn on_expiry(cx: &mut Context<'_>, leases: &[LeaseId]) {
    for lease in leases {
        if let Some(&(_, fence)) = cx.oracle.keys.get(&entry::key(LOCK, *lease)) {
            let owner = cx.oracle.owner_of(*lease);
            note(cx, "expired", |event| event.peer(owner).field("fence", fence));
        }
    }
}

/// `x.queue`: the node, kind, fence and lease of each key, the holder first.
fn trace_queue(cx: &mut Context<'_>, machine: &Machine) {
    let queue = queue_of(machine);
    let entries = queue.entries().iter().map(|entry| {
        let owner = cx.oracle.owner_of(entry.lease);
        Value::List(vec![
            owner.into(),
            entry.claim.kind.name().into(),
            entry.fence.into(),
            entry.lease.into(),
        ])
    });
    let details = Details::none().field("entries", entries.collect::<Vec<_>>());
    cx.env.record(cx.id, event_schema::Kind::Extension("queue".into()), || details);
}

impl replicated::Oracle for Oracle {
    fn requests(&self) -> usize {
        self.owners.len()
    }

    fn has_answered_write(&self, first: usize) -> bool {
        self.last_writing_lease as usize > first
    }

    fn close(&mut self) {
        self.is_closed = true;
    }

    fn unfinished(&self) -> Option<String> {
        self.keys
            .values()
            .next()
            .map(|(_, fence)| format!("the key with fence {fence} is neither released nor expired"))
    }

    fn finish(&self, _: &mut Statistics) -> Result<(), Violation> {
        Ok(())
    }
}
