//! The journal's thread. It exists while there is a journal.
//!
//! ```text
//!   settle old logs ──▶ remove the files ──▶ create ──▶ write rounds ──▶ unused, drained or failed ──┐
//!        ▲                    └─ not wanted ──▶ end                                                  │
//!        └───────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! There is no moment of rollover. The groups with the oldest marks are asked to flush, a few at a time, while rounds go on.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use sim_hooks::planted;
use storage::WriteLogError;
use types::Slot;
use types::sync::lock;
use types::with_sources;

use crate::files::Files;
use crate::state::{Listener, State, Submission};
use crate::{Event, Journal};

/// The two descriptions of a round, and the unused end of its last sector.
const ROUND_OVERHEAD_BYTES: u64 = 1280;

/// Each pinned group adds this to the age at which groups flush, so that age alone causes at most 20 syncs a second.
const AGE_PER_GROUP: Duration = Duration::from_millis(50);

/// How many groups flush at once while the journal is near its limit. Otherwise it is one, since a flush takes a thread that others need.
const URGENT_FLUSHES: usize = 4;

/// Old rounds are dropped, and ages are checked, in steps of this fraction of their limit.
const STEPS: u32 = 16;

/// The next round.
struct Round {
    submissions: Vec<Submission>,
    /// Drops the rounds below this one.
    keep_from: Option<Slot>,
}

impl Journal {
    /// Without a thread, groups go on syncing their own logs.
    pub(crate) fn start_thread(self: &Arc<Journal>, state: &mut State) {
        if state.thread.is_none() {
            let journal = self.clone();
            let spawned = thread::Builder::new().name("journal".into()).spawn(move || journal.run());
            state.thread = spawned.ok().map(|thread| thread.thread().id());
        }
    }

    fn run(self: Arc<Journal>) {
        loop {
            let outcome = catch_unwind(AssertUnwindSafe(|| self.one_journal()));
            let panicked = || Err(Event::Failed { reason: "its thread panicked".to_owned(), is_full: false });
            if let Err(failure) = outcome.unwrap_or_else(|_| panicked()) {
                self.fail(&failure);
                self.remove_if_unused();
            }
            let mut state = self.state();
            if state.listeners == 0 || (!state.is_wanted && state.is_unused()) {
                state.thread = None;
                self.has_finished.notify_all();
                return;
            }
        }
    }

    /// Clears away the last journal, and writes a new one for as long as it is used.
    fn one_journal(self: &Arc<Journal>) -> Result<(), Event> {
        self.settle();
        self.remove_if_unused();
        let mut state = self.state();
        if !std::mem::take(&mut state.is_wanted) || state.listeners == 0 || !state.is_unused() {
            return Ok(());
        }
        drop(state);
        if budget::disk::shortage(2 * self.limits.rollover_bytes).is_some() {
            self.pause();
            return Ok(());
        }
        let id = rand::random();
        self.create(id).map_err(|error| Event::Failed { reason: with_sources(&error), is_full: false })?;
        tracing::info!(path = %self.path().display(), "several groups are busy, and share their syncs");
        self.write_rounds(id)?;
        self.close();
        self.remove_if_unused();
        Ok(())
    }

    fn write_rounds(&self, id: u64) -> Result<(), Event> {
        let mut state = self.state();
        (state.position, state.kept_position, state.active) = (0, 0, Some((id, Slot(1))));
        state.is_wanted = false;
        self.is_accepting.store(true, Ordering::Relaxed);
        drop(state);
        let mut used_at = Instant::now();
        while let Some(Round { submissions, keep_from }) = self.next_round(&mut used_at) {
            let (entries, waiting): (Vec<_>, Vec<_>) =
                submissions.into_iter().map(|it| (it.entry, (it.listener, it.write))).unzip();
            let mut files = lock(&self.files);
            let Files::Open(journal) = &mut *files else { unreachable!("only this thread closes the files") };
            let started = Instant::now();
            journal.write(entries, keep_from).map_err(|error| Event::Failed {
                reason: with_sources(&error),
                is_full: matches!(&error, WriteLogError::Disk(disk) if disk.is_full()),
            })?;
            self.metrics.syncs.record(started.elapsed());
            self.metrics.writes.add(waiting.len() as u64);
            self.metrics.size_bytes.set(journal.size_bytes());
            self.state().active = Some((id, journal.next()));
            drop(files);
            // As one round of the scheduler, so that the acknowledgements of all groups leave together.
            scheduler::round(|| {
                waiting.into_iter().for_each(|(listener, write)| listener(Event::Durable(write)))
            });
        }
        Ok(())
    }

    /// Waits for entries, and asks groups to flush meanwhile. `None` once the journal is given up.
    fn next_round(&self, used_at: &mut Instant) -> Option<Round> {
        let mut state = self.state();
        loop {
            let now = Instant::now();
            // A closed log is replayed once nothing is written. A nearly full disk needs the journal's space.
            let is_held_up = !state.unsettled.is_empty() && now - state.unsettled_changed > self.limits.grace;
            if is_held_up || state.listeners == 0 || budget::disk::shortage(0).is_some() {
                self.is_accepting.store(false, Ordering::Relaxed);
            }
            let is_accepting = self.is_accepting.load(Ordering::Relaxed);
            if !state.pins.is_empty() {
                *used_at = now;
            } else if !is_accepting || now - *used_at > self.limits.age {
                // Entries without a pin are in their logs already, or their replicas have failed.
                state.active = None;
                state.queue.clear();
                return None;
            }
            let asked = self.due_to_flush(&mut state, now, is_accepting);
            if !asked.is_empty() {
                drop(state);
                asked.iter().for_each(|listener| listener(Event::Flush));
                state = self.state();
            } else if state.queue.is_empty() {
                state = self.sleep(state, self.limits.age / STEPS);
                continue;
            }
            if !state.queue.is_empty() {
                state.position += ROUND_OVERHEAD_BYTES;
                let submissions = std::mem::take(&mut state.queue);
                return Some(Round { submissions, keep_from: self.keep_from(&mut state) });
            }
        }
    }

    fn due_to_flush(&self, state: &mut State, now: Instant, is_accepting: bool) -> Vec<Listener> {
        let (position, bytes_max) = (state.position, self.limits.rollover_bytes);
        let age_max = self.limits.age.max(AGE_PER_GROUP * state.pins.len() as u32);
        let is_urgent = !is_accepting || position - state.kept_position > bytes_max + bytes_max / 2;
        let oldest = state.pins.values_mut().take(if is_urgent { URGENT_FLUSHES } else { 1 });
        let mut asked = Vec::new();
        for pin in oldest.filter(|pin| !pin.is_asked) {
            if !is_accepting || position - pin.position > bytes_max || now - pin.since > age_max {
                pin.is_asked = true;
                asked.push(pin.listener.clone());
            }
        }
        asked
    }

    /// The first round that is needed, if enough lies below it.
    fn keep_from(&self, state: &mut State) -> Option<Slot> {
        planted!(JournalDropsNeededRounds => return state.pins.last_key_value().map(|((from, _), _)| *from));
        let ((from, _), oldest) = state.pins.first_key_value().filter(|_| state.unsettled.is_empty())?;
        let is_worth_it =
            oldest.position > state.kept_position + self.limits.rollover_bytes / u64::from(STEPS);
        is_worth_it.then(|| {
            state.kept_position = oldest.position;
            *from
        })
    }

    fn close(&self) {
        self.is_accepting.store(false, Ordering::Relaxed);
        *lock(&self.files) = Files::Closed;
        self.metrics.size_bytes.set(0);
    }

    /// What is on the disk is unknown until it is read again, so the files are closed before any replica can restart.
    fn fail(&self, failure: &Event) {
        if let Event::Failed { reason, .. } = failure {
            tracing::error!(path = %self.path().display(), "the journal cannot be written: {reason}");
        }
        self.close();
        let mut state = self.state();
        (state.active, state.replaying) = (None, None);
        state.queue.clear();
        let listeners: Vec<_> = state.pins.values().map(|pin| pin.listener.clone()).collect();
        drop(state);
        self.has_finished.notify_all();
        listeners.iter().for_each(|listener| listener(failure.clone()));
        self.pause();
    }

    fn pause(&self) {
        let (mut state, until) = (self.state(), Instant::now() + self.limits.grace);
        while state.listeners > 0
            && let Some(left) = until.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())
        {
            state = self.sleep(state, left);
        }
    }
}
