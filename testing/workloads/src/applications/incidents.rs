//! What the harness has done to the cluster, by the clients' clock. Asking the cluster would excuse its own mistakes.

use std::ops::Range;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;

static NOTED: Mutex<Incidents> = Mutex::new(Vec::new());

/// Incidents, each with its time.
pub(crate) type Incidents = Vec<(Incident, Range<Instant>)>;

/// A kind of fault. Changes of leader and of settings are no incidents, and nor are [mild troubles](crate::mild) that come one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// One member has got SIGTERM while all others run. That excuses nothing.
    PlannedStop,
    /// The member with this index is frozen or has no power, so it cannot even close a connection.
    Silence(usize),
    /// A wall clock is wrong.
    WrongClock,
    /// A replica has caught up from a checkpoint, because the harness has had the logs kept short. It has no results of the entries before.
    SkippedEntries,
    /// Any other fault, by its name.
    Disturbance(&'static str),
}

impl Incident {
    /// The fault that an excuse names. `None` if it is no fault.
    pub(super) fn fault(self) -> Option<&'static str> {
        match self {
            Incident::PlannedStop | Incident::SkippedEntries => None,
            Incident::Silence(_) => Some("a frozen or dead member"),
            Incident::WrongClock => Some("a wrong clock"),
            Incident::Disturbance(name) => Some(name),
        }
    }
}

/// Notes an incident that begins now.
pub fn note(incident: Incident, lasts: Duration) {
    let now = Instant::now();
    lock(&NOTED).push((incident, now..now + lasts));
}

/// Notes a moment that has passed.
pub fn note_past(incident: Incident, ago: Duration) {
    let then = Instant::now() - ago;
    lock(&NOTED).push((incident, then..then));
}

/// All so far.
pub(crate) fn all() -> Incidents {
    lock(&NOTED).clone()
}

/// The latest fault that was in effect at some moment of `span`, if each has effects for `aftermath` after its end.
pub(crate) fn fault_during(
    incidents: &Incidents,
    span: &Range<Instant>,
    aftermath: Duration,
) -> Option<&'static str> {
    let in_effect = incidents.iter().rev().filter(|(_, it)| overlap(&(it.start..it.end + aftermath), span));
    in_effect.map(|(incident, _)| *incident).find_map(Incident::fault)
}

pub(super) fn is_current(incident: Incident) -> bool {
    let now = Instant::now();
    lock(&NOTED).iter().any(|(noted, span)| *noted == incident && span.contains(&now))
}

pub(super) fn overlap(one: &Range<Instant>, other: &Range<Instant>) -> bool {
    one.start <= other.end && other.start <= one.end
}
