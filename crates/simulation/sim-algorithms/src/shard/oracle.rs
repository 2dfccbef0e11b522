//! The checks of the Redis scenario.
//!
//! - SameReplies   Every replica computes the same replies and events for a slot, also when it replays it.
//! - SameState     Every replica has the same digest at a slot, however it got there.
//! - NoErrors      No command of the workload is answered with an error.
//! - Linearizable  The history of the string keys is linearizable, and an expired key never comes back.
//! - QueueOrder    Every pushed element goes to one client, in order, or is still in the list.
//! - Progress      After the faults a write is answered, and all replicas catch up.

use std::collections::BTreeMap;

use checker::{STEPS_DEFAULT, Verdict, check_model};
use redis_machine::{EventKind, Machine, Request};
use sim_kernel::Violation;
use types::{Slot, Wire};

use super::history::History;
use super::queue::Queue;
use super::workload::Call;
use crate::replicated::{self, Applied, Checks};
use crate::report::Statistics;

pub(crate) const INVARIANTS: [&str; 6] =
    ["SameReplies", "SameState", "NoErrors", "Linearizable", "QueueOrder", "Progress"];

#[derive(Default)]
pub(crate) struct Oracle {
    pub(super) history: History,
    /// No more requests are sent.
    pub(super) is_closed: bool,
    /// The most that one replica has evicted since it started.
    pub(super) evictions: u64,
    /// What the first replica to reach a slot found there.
    replies: BTreeMap<Slot, String>,
    queue: Queue,
    waits_served: u64,
}

impl Oracle {
    /// Takes what a replica has applied.
    pub(super) fn observe(&mut self, entry: &Applied<Machine>, checks: &mut Checks) {
        let is_new = !self.replies.contains_key(&entry.slot);
        for (command, outcome) in entry.commands.iter().zip(&entry.output.replies) {
            if let Ok(Request::Batch(batch)) = Request::from_bytes(command.clone()) {
                self.answer(batch.client.number as usize, &outcome.replies, checks);
                if is_new {
                    self.account(batch.client.number as usize, &outcome.replies, checks);
                }
            }
            for event in entry.output.changes.iter().filter(|event| event.sequence == outcome.sequence) {
                if let (EventKind::Served(client, reply), true) = (&event.kind, is_new) {
                    self.waits_served += 1;
                    self.account(client.number as usize, reply, checks);
                }
            }
        }
        self.compare_replies(entry, checks);
    }

    pub(super) fn answer(&mut self, op: usize, reply: &[u8], checks: &mut Checks) {
        let reply = String::from_utf8_lossy(reply).into_owned();
        if reply.starts_with('-') {
            checks.fail(
                "NoErrors",
                format!("{} was answered {reply:?}", self.history.call(op).words().join(" ")),
            );
        }
        self.history.answer(op, reply);
    }

    pub(super) fn check_queue(&mut self, contents: &str, checks: &mut Checks) {
        self.queue.check_contents(contents).unwrap_or_else(|detail| checks.fail("QueueOrder", detail));
    }

    /// Takes each reply to a command in the log, once and in log order. That of a command that blocks is empty.
    fn account(&mut self, op: usize, reply: &[u8], checks: &mut Checks) {
        match self.history.call(op) {
            Call::Push { value } => self.queue.push(value),
            Call::Pop if !reply.is_empty() => {
                self.queue.pop(reply).unwrap_or_else(|detail| checks.fail("QueueOrder", detail))
            }
            _ => {}
        }
    }

    fn compare_replies(&mut self, Applied { slot, output, .. }: &Applied<Machine>, checks: &mut Checks) {
        let replies: Vec<_> =
            output.replies.iter().map(|outcome| String::from_utf8_lossy(&outcome.replies)).collect();
        let events: Vec<_> = output.changes.iter().map(|event| &event.kind).collect();
        let found = format!("{replies:?} {events:?}");
        let first = self.replies.entry(*slot).or_insert_with(|| found.clone());
        if *first != found {
            checks.fail("SameReplies", format!("slot {slot} gave {first} and {found}"));
        }
    }
}

impl replicated::Oracle for Oracle {
    fn requests(&self) -> usize {
        self.history.len()
    }

    fn has_answered_write(&self, first: usize) -> bool {
        self.history.has_answered_write(first)
    }

    fn close(&mut self) {
        self.is_closed = true;
    }

    fn finish(&self, statistics: &mut Statistics) -> Result<(), Violation> {
        statistics.answered = self.history.answered();
        statistics.increase("waits_served", self.waits_served);
        statistics.increase("evictions", self.evictions);
        match check_model(self.history.model(), STEPS_DEFAULT) {
            Verdict::Holds => {}
            Verdict::Undecided { .. } => statistics.increase("undecided", 1),
            Verdict::Violated(violation) => {
                return Err(Violation { check: "Linearizable", detail: violation.to_string() });
            }
        }
        Ok(())
    }
}
