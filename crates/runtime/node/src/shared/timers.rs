//! The leader's timers, shared by the machine's driver and the core thread.
//!
//! ```text
//!   a question arrives ──▶ the timers count it ──▶ read round ──▶ its slot is applied ──▶ the timers answer
//!                                                        └── a renewal, if applying takes long ──▶ the timers answer
//! ```
//!
//! **Invariant** `RenewalCountsOnArrival`: a renewal moves its deadline when it reaches the leader's core, whatever the machine is
//! doing. To move a deadline is always safe. To confirm it needs the read round, and a leader that has applied its predecessors' entries:
//! one of them may be the expiry.
//!
//! **Invariant** `NoRenewalAfterRevoke`: a renewal is confirmed before its read index is applied only if no entry up to there may undo it.

use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use state_machine::{Fatal, LeaderTimers};
use types::sync::lock;
use types::{Batch, Epoch, Wire};

use super::Clock;
use crate::binding::{Binding, CommandOf, Undone};
use crate::inputs::NOT_LEADER;

/// The timers as the core thread uses them, with the machine's type erased.
pub(crate) trait Answers: Send + Sync {
    /// Answers a question now. `None` if the timers do not run in `epoch` yet.
    fn answer(&self, epoch: Epoch, question: &Bytes) -> Option<Bytes>;

    /// See [`Binding::confirms_renewal`].
    fn confirms_renewal(&self, question: &Bytes, answer: &Bytes) -> bool;

    /// See [`Binding::subjects_of`].
    fn subjects_of(&self, question: &Bytes) -> Vec<Bytes>;

    /// [`Binding::renewals_undone_by`] of each command in an entry's payload.
    fn undone_by(&self, payload: Bytes) -> Vec<Undone>;

    /// The [`Binding::flow`] of an encoded command and [`Binding::may_hold`], if it [is queued](Binding::is_queued).
    fn queued_as(&self, body: Bytes, is_of_clients: bool) -> Option<(u64, bool)>;

    /// See [`Binding::CLIENTS_HAVE_DEADLINES`].
    fn have_clients_deadlines(&self) -> bool;

    /// See [`Binding::IS_MEMORY_BOUND`].
    fn is_memory_bound(&self) -> bool;

    /// See [`Binding::HAS_SCRIPTS`].
    fn has_scripts(&self) -> bool;
}

pub(crate) struct SharedTimers<B: Binding> {
    timers: Mutex<Box<dyn LeaderTimers<B::Machine>>>,
    /// The epoch in which they run. It is `None` while they read the state, so that the core thread does not wait for that.
    epoch: Mutex<Option<Epoch>>,
    clock: Clock,
}

impl<B: Binding> SharedTimers<B> {
    pub(crate) fn new(binding: &B, clock: Clock) -> SharedTimers<B> {
        SharedTimers { timers: Mutex::new(binding.timers()), epoch: Mutex::new(None), clock }
    }

    /// Starts them anew in an epoch, or stops them.
    pub(crate) fn lead(&self, epoch: Option<Epoch>, machine: &B::Machine) -> Result<(), Fatal> {
        *self.epoch() = None;
        match epoch {
            Some(_) => self.lock().lead(self.clock.now(), machine)?,
            None => self.lock().follow(),
        }
        *self.epoch() = epoch;
        Ok(())
    }

    /// Read the clock only after this, so that the timers never see it go back.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Box<dyn LeaderTimers<B::Machine>>> {
        lock(&self.timers)
    }

    fn epoch(&self) -> MutexGuard<'_, Option<Epoch>> {
        lock(&self.epoch)
    }
}

impl<B: Binding> Answers for SharedTimers<B> {
    fn answer(&self, epoch: Epoch, question: &Bytes) -> Option<Bytes> {
        let runs_in = self.epoch();
        runs_in.filter(|runs_in| *runs_in == epoch)?;
        Some(self.lock().answer(self.clock.now(), question.clone()).unwrap_or(NOT_LEADER.into()))
    }

    fn confirms_renewal(&self, question: &Bytes, answer: &Bytes) -> bool {
        B::confirms_renewal(question, answer)
    }

    fn subjects_of(&self, question: &Bytes) -> Vec<Bytes> {
        B::subjects_of(question)
    }

    fn undone_by(&self, payload: Bytes) -> Vec<Undone> {
        // What cannot be decoded changes nothing.
        let commands = Batch::from_bytes(payload).into_iter().flat_map(|batch| batch.commands);
        let commands = commands.filter_map(|command| CommandOf::<B>::from_bytes(command.body).ok());
        commands.flat_map(|command| B::renewals_undone_by(&command)).collect()
    }

    fn queued_as(&self, body: Bytes, is_of_clients: bool) -> Option<(u64, bool)> {
        let command = CommandOf::<B>::from_bytes(body).ok()?;
        B::is_queued(&command, is_of_clients).then(|| (B::flow(&command), B::may_hold(&command)))
    }

    fn have_clients_deadlines(&self) -> bool {
        B::CLIENTS_HAVE_DEADLINES
    }

    fn is_memory_bound(&self) -> bool {
        B::IS_MEMORY_BOUND
    }

    fn has_scripts(&self) -> bool {
        B::HAS_SCRIPTS
    }
}
