//! The turn owns the state machine. It applies short work itself, and lends the machine to another thread for the rest.
//!
//! ```text
//!   backlog ──short, and in memory──▶ the turn ──▶ its reports are the turn's next batch
//!      └──otherwise──▶ a loan ──▶ reports ──▶ the core's inbox ◀── `Returned`
//! ```
//!
//! Invariants:
//! - `TurnNeverWaitsForMachine`: the turn locks the machine only while it is not lent. Meanwhile committed entries wait in the backlog.
//! - `InlineApplyIsSmall`: only a pool's thread gets work that may be long, such as a script, maintenance or a checkpoint. A peer's reader
//!   that installed a checkpoint would read nothing for minutes, and the leader would have to send the state again.

#[cfg(test)]
pub(crate) mod tests;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use disk::StateEngine;
use scheduler::{Class, Scheduler, Task};
use types::Time;
use types::sync::lock;

use crate::errors::NodeError;
use crate::fail_stop::contain;
use crate::inline_apply::InlineCheck;
use crate::inputs::{AppliedReport, ApplyInput, StatePort};
use crate::mailbox::Runner;
use crate::shared::Shared;

/// Where some work is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// In the turn.
    Turn,
    /// On the turn's thread, once that has left the turn. The work is short, but it may read a disk.
    AfterTurn,
    /// On a thread of the pool.
    Pool,
}

/// A [`MachineDriver`](crate::machine_driver::MachineDriver) with its machine's type erased.
pub(crate) trait Apply: Send {
    /// Works on `inputs` and leaves them empty. On a pool it sends each report to the core at once, and otherwise adds it to `reports`.
    fn apply(
        &mut self,
        inputs: &mut Vec<ApplyInput>,
        place: Place,
        reports: &mut Vec<AppliedReport>,
    ) -> Result<Upkeep, NodeError>;

    /// Cleans up, and may block. It must not rely on the machine's state once the node has failed.
    fn end(self: Box<Self>);
}

/// What the machine needs besides its inputs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Upkeep {
    /// When it must run, even without inputs.
    pub(crate) due_at: Option<Time>,
    /// Whether its next run has maintenance to do, or a file to write.
    pub(crate) needs_pool: bool,
}

/// The machine, where the turn and the borrower can both reach it.
pub(crate) struct Loan {
    /// `None` before the start, and after the end.
    machine: Mutex<Option<Box<dyn Apply>>>,
    /// The borrower's work. It has a lock of its own, so that a core that ends can add to it while the machine is busy.
    inputs: Mutex<Vec<ApplyInput>>,
    /// Whether the loan is for [`Place::AfterTurn`], and no thread has begun it.
    is_left: AtomicBool,
    core: Arc<dyn StatePort>,
    shared: Arc<Shared>,
}

/// The turn's side of the loan.
pub(crate) struct Lender {
    loan: Arc<Loan>,
    scheduler: Arc<Scheduler>,
    inline: InlineCheck,
    /// `None` while the machine is lent, and after it has failed.
    upkeep: Option<Upkeep>,
    backlog: Vec<ApplyInput>,
}

impl Loan {
    pub(crate) fn new(core: Arc<dyn StatePort>, shared: Arc<Shared>) -> Arc<Loan> {
        let (machine, inputs) = Default::default();
        Arc::new(Loan { machine, inputs, is_left: AtomicBool::new(false), core, shared })
    }

    /// Applies what a turn has left to its thread. Every [`Runner::BlockingSender`] calls it after it has run the core.
    pub(crate) fn apply_left(&self) {
        if self.is_left.load(Ordering::Relaxed) && self.is_left.swap(false, Ordering::Acquire) {
            self.borrow(Place::AfterTurn);
        }
    }

    /// Waits for the borrower, and ends the machine. A clean stop first applies what is left, so that its checkpoint has it.
    /// Call it after the core has ended.
    pub(crate) fn end(&self) {
        if self.shared.checkpoints_at_end.load(Ordering::Relaxed) {
            self.borrow(Place::Pool);
        }
        let machine = lock(&self.machine).take();
        lock(&self.inputs).clear();
        if let Some(machine) = machine {
            contain(&self.shared, "apply", || machine.end());
        }
    }

    fn borrow(&self, place: Place) {
        let mut reports = Vec::new();
        let mut machine = lock(&self.machine);
        // Both under the machine's lock, so that a stop cannot apply later inputs first, or after a borrower has failed.
        if self.shared.has_failed() {
            return;
        }
        let mut inputs = std::mem::take(&mut *lock(&self.inputs));
        let upkeep = self.apply(&mut machine, &mut inputs, place, &mut reports);
        // First, because this thread may run the turn that takes the machine back.
        drop(machine);
        if let Some(upkeep) = upkeep {
            self.core.returned(reports, upkeep);
        }
    }

    /// `None` if the machine has ended, or must not run again.
    fn apply(
        &self,
        machine: &mut Option<Box<dyn Apply>>,
        inputs: &mut Vec<ApplyInput>,
        place: Place,
        reports: &mut Vec<AppliedReport>,
    ) -> Option<Upkeep> {
        if self.shared.is_halted() {
            return None;
        }
        let machine = machine.as_mut()?;
        match contain(&self.shared, "apply", || machine.apply(inputs, place, reports))? {
            Ok(upkeep) => Some(upkeep),
            Err(error) => {
                self.shared.fail(error);
                None
            }
        }
    }
}

impl Task for Loan {
    fn run(&self) -> bool {
        self.borrow(Place::Pool);
        false
    }
}

impl Lender {
    pub(crate) fn new(
        machine: Box<dyn Apply>,
        inline: InlineCheck,
        loan: Arc<Loan>,
        scheduler: Arc<Scheduler>,
    ) -> Lender {
        *lock(&loan.machine) = Some(machine);
        // The first run finds out what the machine needs.
        let upkeep = Some(Upkeep { due_at: Some(Time(0)), needs_pool: true });
        Lender { loan, scheduler, inline, upkeep, backlog: Vec::new() }
    }

    /// Adds `inputs` to the backlog, and leaves them empty.
    pub(crate) fn queue(&mut self, inputs: &mut Vec<ApplyInput>) {
        self.backlog.append(inputs);
    }

    /// Applies the backlog and adds to `reports`, or lends the machine. `None` if it is lent already, or has no work.
    pub(crate) fn apply(
        &mut self,
        now: Time,
        runner: Runner,
        reports: &mut Vec<AppliedReport>,
    ) -> Option<Place> {
        let place = self.place(now, runner)?;
        if place == Place::Turn {
            self.upkeep = self.loan.apply(&mut lock(&self.loan.machine), &mut self.backlog, place, reports);
            return Some(place);
        }
        self.upkeep = None;
        lock(&self.loan.inputs).append(&mut self.backlog);
        if place == Place::AfterTurn {
            self.loan.is_left.store(true, Ordering::Release);
        } else {
            self.scheduler.submit(Class::Apply, self.loan.clone());
        }
        Some(place)
    }

    pub(crate) fn handle_returned(&mut self, upkeep: Upkeep) {
        self.upkeep = Some(upkeep);
    }

    /// When [`apply`](Lender::apply) must be called, even if nothing is queued.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.upkeep?.due_at
    }

    /// Leaves the backlog to [`Loan::end`].
    pub(crate) fn end(mut self) {
        lock(&self.loan.inputs).append(&mut self.backlog);
    }

    fn place(&self, now: Time, runner: Runner) -> Option<Place> {
        let upkeep = self.upkeep?;
        if self.backlog.is_empty() {
            let is_due = upkeep.due_at.is_some_and(|due_at| due_at <= now);
            return is_due.then_some(Place::Pool);
        }
        let inline = if self.inline.never_blocks {
            Place::Turn
        } else if runner == Runner::BlockingSender {
            Place::AfterTurn
        } else {
            return Some(Place::Pool);
        };
        let shared = &self.loan.shared;
        let may_wait = upkeep.needs_pool
            || shared.store.engine().is_some_and(StateEngine::is_busy)
            || shared.views.churn.is_slowed();
        // Last, because it decodes the entries.
        Some(if !may_wait && (self.inline.is_short)(&self.backlog) { inline } else { Place::Pool })
    }
}
