//! What the harness has done to the cluster, by the clients' clock. Asking the cluster would excuse its own mistakes.

use std::ops::Range;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;

static NOTED: Mutex<Vec<(Incident, Range<Instant>)>> = Mutex::new(Vec::new());

/// A kind of fault. Changes of leader and of settings are no incidents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// One member has got SIGTERM while all others run. That excuses nothing.
    PlannedStop,
    /// The member with this index is frozen or has no power, so it cannot even close a connection.
    Silence(usize),
    /// A wall clock is wrong.
    WrongClock,
    /// Any other fault.
    Disturbance,
}

/// Notes an incident that begins now.
pub fn note(incident: Incident, lasts: Duration) {
    let now = Instant::now();
    lock(&NOTED).push((incident, now..now + lasts));
}

/// All so far.
pub(super) fn all() -> Vec<(Incident, Range<Instant>)> {
    lock(&NOTED).clone()
}

pub(super) fn is_current(incident: Incident) -> bool {
    let now = Instant::now();
    lock(&NOTED).iter().any(|(noted, span)| *noted == incident && span.contains(&now))
}

pub(super) fn overlap(one: &Range<Instant>, other: &Range<Instant>) -> bool {
    one.start <= other.end && other.start <= one.end
}
