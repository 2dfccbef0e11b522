//! The interface between the kernel and a simulated system, and the event loop.

use event_schema::Recorder;
use types::Time;

use crate::queue::Queue;
use crate::schedule::Schedule;
use crate::violation::{Violation, catch_panic};

/// A simulated system: its nodes, its clients and its checks.
///
/// ```text
///   build ──▶ next event ──▶ handle ──▶ check_step ──▶ drive_clients ─┐
///                 ▲────────── until the fault phase ends ─────────────┴──▶ check_end
/// ```
///
/// An implementation must be deterministic: it takes time from its [`Queue`] and randomness from [`crate::random`].
pub trait Scenario: Sized {
    /// What a run depends on besides its seed and its schedule.
    type Config;
    /// What its queue holds: messages, timers, faults, client requests.
    type Event;

    /// Builds the nodes and clients, and queues their first events and the faults of `schedule`.
    fn build(config: Self::Config, seed: u64, schedule: Schedule, recorder: Recorder) -> Self;

    /// The queue of future events, which also keeps the time.
    fn queue(&mut self) -> &mut Queue<Self::Event>;

    /// When faults stop and [`check_end`](Scenario::check_end) takes over.
    fn fault_phase_end(&self) -> Time;

    /// Processes one event.
    ///
    /// # Errors
    /// A violation that shows while the event is processed.
    fn handle(&mut self, event: Self::Event) -> Result<(), Violation>;

    /// Checks the invariants after an event.
    ///
    /// # Errors
    /// The invariant that does not hold.
    fn check_step(&mut self) -> Result<(), Violation>;

    /// Queues the next request of each client whose last one has ended.
    fn drive_clients(&mut self);

    /// Checks liveness and the history. It may heal the system and keep it running with [`run_until`](Scenario::run_until).
    ///
    /// # Errors
    /// The check that failed.
    fn check_end(&mut self) -> Result<(), Violation>;

    /// Processes events until `done` is true or time reaches `limit`. Returns whether `done` became true.
    ///
    /// # Errors
    /// The first violation, which may be a livelock.
    fn run_until(&mut self, limit: Time, mut done: impl FnMut(&mut Self) -> bool) -> Result<bool, Violation> {
        while !done(self) {
            let Some(event) = self.queue().next_before(limit) else { return Ok(false) };
            self.queue().check_progress()?;
            self.handle(event)?;
            self.check_step()?;
            self.drive_clients();
        }
        Ok(true)
    }
}

/// Runs one seed, and returns the final state and the first violation. A panic after the build counts as a violation.
///
/// `observe` is called before the first event. It may advance the run, to take measurements during the fault phase.
pub fn run<S: Scenario>(
    config: S::Config,
    seed: u64,
    schedule: Schedule,
    recorder: Recorder,
    observe: impl FnOnce(&mut S) -> Result<(), Violation>,
) -> (S, Result<(), Violation>) {
    let mut scenario = S::build(config, seed, schedule, recorder);
    let result = catch_panic(|| {
        observe(&mut scenario)?;
        scenario.run_until(scenario.fault_phase_end(), |_| false)?;
        scenario.check_end()
    });
    (scenario, result)
}
