//! Runs one batch of the core's inputs, with only the stages that those can affect.
//!
//! | The batch has only | It skips the timers and the flush |
//! |---|---|
//! | Clients' writes | If they join writes that wait |
//! | Syncs, messages and apply reports | If the core needs no flush after them, and they release no request |
//!
//! A timer that is due starts a batch of its own.

use std::time::{Duration, Instant};

use consensus::Input;
use types::{Now, Slot, Time};

use super::CoreThread;
use crate::combining_lock::Worker;
use crate::driven::Driven;
use crate::inputs::CoreInput;
use crate::loan::Place;
use crate::mailbox::Runner;

/// How often reads and writes that wait for entries to be applied are checked for timeouts.
const READ_EXPIRY_INTERVAL: Duration = Duration::from_millis(50);

impl<P: Driven> CoreThread<P> {
    /// Dispatches the outputs of recovery.
    #[cold]
    fn first_batch(&mut self) {
        self.on_membership(&self.core.status().membership);
        self.finish_batch(self.shared.clock.now());
    }

    /// Leaves `inputs` empty.
    pub(super) fn run_batch(&mut self, now: Now, inputs: &mut Vec<CoreInput<P>>) {
        self.note_pauses(now);
        let has_only_writes = !inputs.is_empty() && inputs.iter().all(CoreInput::is_client_write);
        let has_only_progress = !inputs.is_empty() && inputs.iter().all(CoreInput::is_progress);
        for input in inputs.drain(..) {
            self.input(now, input);
        }
        if self.queue.is_engaged() {
            self.poll_queue(now);
        }
        self.report_lag(now);
        let is_finished = (has_only_writes && !self.release_writes(now))
            || (has_only_progress && self.finish_without_flush(now));
        if !is_finished {
            self.timers(now);
            self.finish_batch(now);
        }
    }

    /// Applies what is committed, or lends the machine for it. Then it sends the bulk frames that have waited (`ClientsBeforePeers`).
    pub(super) fn apply_and_answer(&mut self, mut now: Now, inputs: &mut Vec<CoreInput<P>>) {
        let place = loop {
            let place = self.lender.apply(now.mono, self.runner, &mut self.reports);
            if self.shared.is_halted() {
                return;
            }
            if self.reports.is_empty() {
                break place;
            }
            // Only a write's trace and the queue would notice how long the applying took.
            if self.writes() > 0 {
                now = self.shared.clock.now_with(&mut self.wall);
            }
            inputs.extend(self.reports.drain(..).map(CoreInput::Applied));
            self.run_batch(now, inputs);
        };
        let is_about_to_answer =
            place == Some(Place::AfterTurn) && self.was_leading && self.waiters.writes() > 0;
        if !is_about_to_answer {
            self.outbox.flush();
        }
    }

    fn is_serving(&self) -> bool {
        self.waiting_log.is_none() && !self.draining
    }

    /// Ends a batch without the timers and the flush, if neither has anything to do. Returns whether it did.
    fn finish_without_flush(&mut self, now: Now) -> bool {
        let has_outputs = !self.out.actions.is_empty() || !self.outcomes.is_empty();
        if self.needs_flush || has_outputs || !self.is_serving() {
            return false;
        }
        self.release_writes(now);
        if self.needs_flush || self.submitter.has_due() {
            return false;
        }
        self.dispatch(now); // what has waited for a sync
        self.publish_status(self.core.status());
        true
    }

    /// Flushes the core, checks its invariants and dispatches its outputs, until the submitter has nothing more to send.
    pub(super) fn finish_batch(&mut self, now: Now) {
        let status = loop {
            self.abandon_timer_writes();
            self.release_writes(now);
            if !self.restart_gate.is_open() {
                self.restart_gate.poll(now.mono, self.core.status().leader.is_some(), &mut self.submitter);
            }
            let may_send = !self.settling.is_active() && self.clock_wait.deadline().is_none();
            if may_send && self.submitter.needs_poll() {
                for request in self.submitter.poll(now.mono) {
                    self.step(now, Input::Request(request));
                }
            }
            if let Some(slot) = self.core.diverged_at() {
                return self.stop_diverged(slot);
            }
            self.core.flush(now, &mut self.out);
            self.needs_flush = false;
            // Before the lease and every output, so that nobody acts on a broken state (`CheckBeforeOutput`).
            if let Err(broken) = self.core.check_invariants() {
                broken.panic();
            }
            let status = self.core.status();
            self.note_appended(&status);
            if self.lease_reads {
                // Before any message leaves, so that the lease's slot covers every write that a peer may acknowledge.
                self.shared.read_lease.publish(self.core.lease_until(now), status.committed);
            }
            self.dispatch(now);
            if !self.outcomes.is_empty() {
                self.finish_outcomes(now);
                self.send_to_apply(now);
            }
            let has_more = self.complete_memory_log(now) || (may_send && self.submitter.has_due());
            if !has_more {
                break status;
            }
        };
        self.publish_status(status);
        self.publish_readiness(now.mono);
        if self.writes() == 0
            && let Some(drained) = self.drained.take()
        {
            drained.send(()).ok();
        }
    }
}

impl<P: Driven> Worker for CoreThread<P> {
    const NAME: &'static str = "core";

    fn work(&mut self, runner: Runner) -> bool {
        if !std::mem::replace(&mut self.is_started, true) {
            self.first_batch();
        }
        let mut inputs = std::mem::take(&mut self.inputs);
        let is_open = self.mailboxes.core.take_now(&mut inputs);
        if is_open {
            self.runner = runner;
            let now = self.shared.clock.now_with(&mut self.wall);
            self.instants.renew(self.shared.clock, now.mono);
            self.run_batch(now, &mut inputs);
            self.apply_and_answer(now, &mut inputs);
            if !self.applying_paused {
                self.peers.grant_credit();
            }
            // Last, because it may run the cores of other shards. This core's own writes become its next batch.
            if std::mem::take(&mut self.has_answered) {
                self.open_round.poll();
            }
        }
        self.inputs = inputs;
        is_open
    }

    fn wakes_at(&self) -> Option<Instant> {
        let awaiting_apply = (self.waiters.has_awaiting_apply() || self.queue.is_engaged())
            .then(|| self.shared.clock.mono() + READ_EXPIRY_INTERVAL);
        let all = [
            self.core.deadline(),
            self.clock_wait.deadline().or(self.settling.deadline()).or(self.submitter.deadline()),
            self.clock_wait.deadline().or(self.writes_deadline()),
            self.commit_notices.deadline(),
            self.publish_at,
            self.restart_gate.deadline(),
            self.log_cache.deadline(),
            self.lender.deadline(),
            awaiting_apply,
        ];
        let never = Time(u64::MAX);
        let first = all.into_iter().fold(never, |first, time| first.min(time.unwrap_or(never)));
        self.instants.of(Some(first).filter(|first| *first < never)?)
    }

    /// Answers every request that still waits (`OneAnswerPerRequest`), and drops the outputs that were not dispatched.
    fn end(self) {
        // Handles outlive the replica, and must not go on reading by its lease. The core may be broken, so it is not asked for a slot.
        self.shared.read_lease.publish(None, Slot(u64::MAX));
        self.mailboxes.core.discard();
        self.lender.end();
        self.waiters.stop(&self.peers); // admitted writes get the same answer when their reply is dropped
    }
}
