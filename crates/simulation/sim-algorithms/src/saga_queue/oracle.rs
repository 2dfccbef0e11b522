//! Judges the calls that the services get. It reads neither the records nor the scheduler.

use std::collections::BTreeMap;
use std::time::Duration;

use saga_core::Target;
use sim_kernel::Violation;
use types::{NodeId, Time};

use super::load::Load;
use crate::report::Statistics;

const NO_STALE_CALL: &str = "NoStaleCall";
const WITHIN_LIMITS: &str = "WithinLimits";
const BEGUN_GO_FIRST: &str = "BegunGoFirst";
const NO_COLLAPSE: &str = "NoCollapse";
const NO_NEEDLESS_REFUSAL: &str = "NoNeedlessRefusal";
pub(super) const TERMINATION: &str = "Termination";
pub(crate) const INVARIANTS: [&str; 6] =
    [NO_STALE_CALL, WITHIN_LIMITS, BEGUN_GO_FIRST, NO_COLLAPSE, NO_NEEDLESS_REFUSAL, TERMINATION];

/// The counts of the report, of which the first is a share of the second.
pub(super) const USEFUL: &str = "useful";
pub(super) const CAPACITY: &str = "capacity";
/// Of the capacity, what must still succeed in time under overload.
const USEFUL_PERCENT_MIN: u64 = 60;

pub(super) struct Oracle {
    /// The sagas that succeeded in time while the result was judged.
    pub useful: u64,
    /// Those that were refused then.
    pub refused: u64,
    pub violation: Option<Violation>,
    calls_max: usize,
    sagas: BTreeMap<u64, Told>,
    running: BTreeMap<NodeId, usize>,
    /// The service that each begun saga waits for.
    begun_waiting: BTreeMap<u64, NodeId>,
}

/// What a saga's client and the operator have been told.
#[derive(Default)]
struct Told {
    deadline: Option<Time>,
    is_stopped: bool,
    skipped: Vec<Target>,
}

impl Oracle {
    pub fn new(calls_max: usize) -> Oracle {
        Oracle {
            useful: 0,
            refused: 0,
            violation: None,
            calls_max,
            sagas: BTreeMap::new(),
            running: BTreeMap::new(),
            begun_waiting: BTreeMap::new(),
        }
    }

    pub fn on_stored(&mut self, saga: u64, deadline: Option<Time>) {
        self.sagas.insert(saga, Told { deadline, ..Told::default() });
    }

    pub fn on_stop(&mut self, saga: u64) {
        self.told(saga).is_stopped = true;
    }

    pub fn on_skip(&mut self, saga: u64, target: Target) {
        self.told(saga).skipped.push(target);
    }

    pub fn on_queued(&mut self, saga: u64, target: Target, service: NodeId) {
        if target != Target::Forward(0) {
            self.begun_waiting.insert(saga, service);
        }
    }

    pub fn on_withdrawn(&mut self, saga: u64) {
        self.begun_waiting.remove(&saga);
    }

    pub fn on_call(&mut self, saga: u64, target: Target, service: NodeId, now: Time) {
        self.begun_waiting.remove(&saga);
        let told = self.told(saga);
        let is_late =
            matches!(target, Target::Forward(_)) && told.deadline.is_some_and(|deadline| deadline <= now);
        let causes =
            [(told.is_stopped, "stop"), (told.skipped.contains(&target), "skip"), (is_late, "time-out")];
        if let Some((_, cause)) = causes.into_iter().find(|(applies, _)| *applies) {
            self.fail(NO_STALE_CALL, format!("saga {saga} calls {target:?} after its {cause}"));
        }
        if target == Target::Forward(0)
            && let Some((&begun, _)) = self.begun_waiting.iter().find(|(_, awaited)| **awaited == service)
        {
            self.fail(BEGUN_GO_FIRST, format!("saga {saga} begins at {service:?}, where saga {begun} waits"));
        }
        let running = self.running.entry(service).or_default();
        *running += 1;
        if *running > self.calls_max {
            self.fail(
                WITHIN_LIMITS,
                format!("{service:?} gets more than {} calls at a time", self.calls_max),
            );
        }
    }

    pub fn on_answer(&mut self, service: NodeId) {
        *self.running.entry(service).or_default() -= 1;
    }

    /// Returns whether it has ended in time.
    pub fn on_end(&mut self, saga: u64, now: Time) -> bool {
        let told = self.sagas.remove(&saga).expect("a saga ends once");
        told.deadline.is_none_or(|deadline| now <= deadline)
    }

    /// The coordinator's calls and its queue are gone.
    pub fn on_crash(&mut self) {
        self.running.clear();
        self.begun_waiting.clear();
    }

    /// Judges a time without faults.
    pub fn judge(&self, load: &Load, time: Duration, statistics: &mut Statistics) -> Result<(), Violation> {
        let Oracle { useful, refused, .. } = *self;
        if !load.is_overload() {
            let detail = format!("{refused} sagas were refused below the capacity");
            return if refused == 0 { Ok(()) } else { Err(Violation { check: NO_NEEDLESS_REFUSAL, detail }) };
        }
        let capacity = time.div_duration_f64(load.time_per_saga()).round() as u64;
        statistics.increase(USEFUL, useful);
        statistics.increase(CAPACITY, capacity);
        if 100 * useful < USEFUL_PERCENT_MIN * capacity {
            let detail =
                format!("{useful} sagas succeeded in time, of {capacity} that the services could take");
            return Err(Violation { check: NO_COLLAPSE, detail });
        }
        Ok(())
    }

    fn told(&mut self, saga: u64) -> &mut Told {
        self.sagas.get_mut(&saga).expect("an open saga")
    }

    fn fail(&mut self, check: &'static str, detail: String) {
        self.violation.get_or_insert(Violation { check, detail });
    }
}
