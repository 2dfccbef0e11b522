//! Drives the [`WriteQueue`] of this replica's clients: tells it the state of the log, and carries out its verdicts.

use std::time::Duration;

use bytes::Bytes;
use sim_hooks::{knob, planted, reached};
use transport::answer_frame;
use types::sync::lock;
use types::{Now, Time};
use write_queue::{Arrival, Client, Log, Pass, Verdict, WriteQueue};

use super::CoreThread;
use super::requests::{WRITES_OUTSTANDING_MAX, Write};
use crate::driven::Driven;
use crate::inputs::WriteReply;
use crate::replies::ProposeError;
use crate::shared::LAG;

knob! {
    /// An entry is late if it has not been applied this long after its commit.
    const LAG_MAX: Duration = Duration::from_millis(100), simulated: Duration::ZERO..=Duration::from_millis(2);
}

/// What the ports may know of the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Congestion {
    None,
    /// Writes go through the queue, but none waits.
    Engaged,
    Waiting,
}

/// A write in the queue.
pub(super) struct Queued {
    write: Write,
    /// Since when its time limit has stood still, if its client has no deadline.
    paused_at: Option<Time>,
}

impl Client for Queued {
    /// The other clients of a merged command propose their own requests when it is refused.
    fn has_left(&self) -> bool {
        let reply = &self.write.reply;
        reply.is_withdrawn() || matches!(reply, WriteReply::Client(reply, _) if reply.is_closed())
    }
}

pub(super) fn new_queue() -> WriteQueue<Queued> {
    WriteQueue::new(LAG_MAX.get())
}

impl<P: Driven> CoreThread<P> {
    /// Admits a client's write, or has it wait for [`poll_queue`](CoreThread::poll_queue).
    #[inline]
    pub(super) fn admit_or_queue(&mut self, now: Now, write: Write) {
        let is_ordinary = (write.body.len() as u64) < write_queue::LARGE_BYTES
            && self.queue.is_open(now.mono, self.commit_times.oldest())
            && !self.shared.holds.is_contended();
        if is_ordinary { self.admit(now, write) } else { self.queue_if_needed(now, write) }
    }

    #[cold]
    fn queue_if_needed(&mut self, now: Now, write: Write) {
        planted!(HeldWritesPoll => return self.admit(now, write));
        let (log, bytes) = (self.log_for_queue(now), write.body.len() as u64);
        if !self.queue.must_wait(now.mono, bytes, &log) {
            let pass = self.queue.pass(now.mono, bytes);
            return self.admit_with(now, write, pass);
        }
        // What overtakes is not counted, or a long import would use up the room of the clients' large writes.
        let Some(arrival) = self.arrival_of(now, &write) else {
            self.queue.engage(now.mono);
            return self.admit(now, write);
        };
        planted!(RefusedWriteRuns => return self.admit(now, write.refuse_and_keep()));
        // Each connection has one write under way, and reads no more meanwhile. So only a crowd of connections or streams gets here.
        if self.queue.len() >= WRITES_OUTSTANDING_MAX {
            return write.refuse(ProposeError::Busy);
        }
        let paused_at = (arrival.deadline != write.deadline).then_some(now.mono);
        self.queue.push(now.mono, arrival, Queued { write, paused_at });
    }

    /// `None` for a command that overtakes the queue.
    fn arrival_of(&self, now: Now, write: &Write) -> Option<Arrival> {
        let binding = self.shared.timers.get()?;
        let merged = if let WriteReply::Client(_, merged) = &write.reply { merged.as_ref() } else { None };
        let held_up_for = merged.and_then(|merged| merged.held_up_for);
        let (flow, may_hold) = match binding.queued_as(write.body.clone(), merged.is_some()) {
            Some(class) => class,
            // A command that a hold has turned away would only be turned away again, whatever its kind.
            None if held_up_for.is_some() || (merged.is_some() && write.body.is_empty()) => (0, false),
            None => return None,
        };
        Some(Arrival {
            since: now.mono - held_up_for.unwrap_or_default(),
            deadline: if binding.have_clients_deadlines() { write.deadline } else { Time(u64::MAX) },
            requests: write.reply.requests(),
            bytes: write.body.len() as u64,
            flow,
            may_hold,
        })
    }

    #[cold]
    pub(super) fn poll_queue(&mut self, now: Now) {
        let log = self.log_for_queue(now);
        let verdicts = self.queue.poll(now.mono, &log);
        *lock(&self.shared.congestion) = match (self.queue.is_engaged(), self.queue.is_empty()) {
            (false, _) => Congestion::None,
            (true, true) => Congestion::Engaged,
            (true, false) => Congestion::Waiting,
        };
        for verdict in verdicts {
            match verdict {
                Verdict::Admitted(Queued { mut write, paused_at }, pass) => {
                    reached!("a write is admitted from the queue");
                    write.deadline =
                        write.deadline + paused_at.map_or(Duration::ZERO, |at| now.mono.since(at));
                    self.admit_with(now, write, Some(pass));
                }
                Verdict::Dropped(Queued { write, .. }) => {
                    self.shared.metrics.proposals_failed.add(write.reply.requests() as u64);
                    write.refuse(ProposeError::Busy);
                    planted!(DeparturesShedOthers => self.queue.take_all().into_iter().for_each(|it| it.write.refuse(ProposeError::Busy)));
                }
            }
        }
    }

    /// Asks the peers to pause their scripts, if this replica applies the log more slowly than they fill it.
    #[inline]
    pub(super) fn report_lag(&mut self, now: Now) {
        if self.queue.should_report_lag(now.mono, self.commit_times.oldest()) && self.has_scripts() {
            let frame = answer_frame(LAG, &Bytes::new());
            for peer in self.core.status().membership.members.keys().filter(|node| **node != self.shared.id) {
                self.peers.send_control(*peer, frame.clone());
            }
        }
    }

    fn has_scripts(&self) -> bool {
        self.shared.timers.get().is_some_and(|binding| binding.has_scripts())
    }

    /// Tells the writes in the queue that they had no effect, and should go to another member.
    pub(super) fn refuse_queued(&mut self) {
        for queued in self.queue.take_all() {
            queued.write.refuse(ProposeError::NoLeader);
        }
    }

    fn admit_with(&mut self, now: Now, write: Write, pass: Option<Pass>) {
        let bytes = write.body.len() as u64;
        if bytes >= write_queue::LARGE_BYTES && self.is_memory_bound() {
            self.write_memory.spend(bytes);
        }
        self.admit(now, Write { pass: pass.map(Box::new), ..write });
    }

    /// Also returns the passes of the writes that have ended.
    fn log_for_queue(&mut self, now: Now) -> Log {
        for pass in self.waiters.take_ended_passes() {
            self.queue.handle_answered(now.mono, pass);
        }
        Log {
            unapplied_since: self.commit_times.oldest(),
            in_flight: self.writes(),
            hold: self.shared.holds.poll(now.mono),
            large_bytes_max: if self.is_memory_bound() { self.write_memory.bytes_max() } else { u64::MAX },
        }
    }

    fn is_memory_bound(&self) -> bool {
        self.shared.timers.get().is_some_and(|binding| binding.is_memory_bound())
    }
}
