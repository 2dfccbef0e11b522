//! Groups findings into one event for each incident, and merges the events that other members hold.

use types::ColdSort;

use super::diagnosis;
use super::observer::Report;
use crate::event::{Event, Evidence, Finding};
use crate::intrusion::Suspicion;
use crate::metric::{Cause, Kind};

/// Events that are kept. The oldest that has ended goes first.
pub const EVENTS_MAX: usize = 200;

/// An event ends when nothing of it has been seen for this long.
const END_AFTER_MS: u64 = 15_000;
/// A symptom that begins this close to a finding belongs to the same incident.
const SYMPTOM_WINDOW_MS: u64 = 30_000;
/// So does the same fault on another member, such as a disk that both share.
const FAULT_WINDOW_MS: u64 = 10_000;
/// Findings that an event keeps: the likeliest causes.
const FINDINGS_MAX: usize = 12;
/// Open events with one cause. Further ones join the newest, so that a scan from many addresses cannot flood the log.
const OPEN_PER_CAUSE_MAX: usize = 8;

/// What has happened to an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It is new.
    Opened,
    /// It has a likelier cause now.
    Revised,
    /// It is over.
    Ended,
}

/// The cluster's events as one member knows them, oldest first.
#[derive(Debug)]
pub struct EventLog {
    events: Vec<Event>,
    next_id: u64,
}

impl EventLog {
    /// An empty log. Its events' ids follow from `seed`, which must differ between processes.
    pub fn new(seed: u64) -> EventLog {
        EventLog { events: Vec::new(), next_id: seed }
    }

    /// The events, oldest first.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// The events that have not ended, oldest first.
    pub fn open(&self) -> impl DoubleEndedIterator<Item = &Event> {
        self.events.iter().filter(|event| event.ended_ms.is_none())
    }

    /// Opens, updates and ends events by the members' current reports. Only one member, `reporter`, does so at a time.
    pub fn update(&mut self, now_ms: u64, reporter: &str, reports: &[Report]) -> Vec<(Change, Event)> {
        let before: Vec<_> = self.open().map(|event| (event.id.clone(), event.cause)).collect();
        for finding in diagnosis::findings(reports) {
            let cause = finding.cause();
            let existing = self.newest_open(|event| has_series(event, &finding));
            let existing = existing.or_else(|| self.newest_open(|event| explains(event, &finding)));
            add_finding(self.touch(existing, now_ms, reporter, cause), finding);
        }
        for suspicion in diagnosis::intrusions(reports) {
            let existing =
                self.newest_open(|event| is_same_intruder(event, suspicion.cause, &suspicion.evidence));
            add_suspicion(self.touch(existing, now_ms, reporter, suspicion.cause), &suspicion);
        }
        let mut changes = Vec::new();
        for event in self.events.iter_mut().filter(|event| event.ended_ms.is_none()) {
            let change = match before.iter().find(|(id, _)| *id == event.id) {
                None => Change::Opened,
                Some((_, cause)) if *cause != event.cause => Change::Revised,
                Some(_) if now_ms.abs_diff(event.updated_ms) >= END_AFTER_MS => {
                    event.ended_ms = Some(event.updated_ms);
                    event.revision += 1;
                    Change::Ended
                }
                Some(_) => continue,
            };
            changes.push((change, event.clone()));
        }
        self.trim();
        changes
    }

    /// Takes over another member's events. Of two versions of one incident, the later stays.
    pub fn merge(&mut self, events: Vec<Event>) {
        for event in events {
            if let Some(own) = self.events.iter_mut().find(|own| own.id == event.id) {
                if event.revision > own.revision {
                    *own = event;
                }
            } else if let Some(own) = self.events.iter_mut().find(|own| is_duplicate(own, &event)) {
                if (event.updated_ms, &event.id) > (own.updated_ms, &own.id) {
                    *own = event;
                }
            } else {
                self.events.push(event);
            }
        }
        self.trim();
    }

    fn newest_open(&self, matches: impl Fn(&Event) -> bool) -> Option<usize> {
        self.events.iter().rposition(|event| event.ended_ms.is_none() && matches(event))
    }

    /// Marks an event as seen now. Opens one if there is none.
    fn touch(&mut self, existing: Option<usize>, now_ms: u64, reporter: &str, cause: Cause) -> &mut Event {
        let is_crowded = self.open().filter(|event| event.cause == cause).count() >= OPEN_PER_CAUSE_MAX;
        let existing = existing.or_else(|| self.newest_open(|event| is_crowded && event.cause == cause));
        let index = existing.unwrap_or_else(|| self.push_new(now_ms, reporter, cause));
        let event = &mut self.events[index];
        event.updated_ms = now_ms;
        event.revision += 1;
        event
    }

    fn push_new(&mut self, now_ms: u64, reporter: &str, cause: Cause) -> usize {
        // An odd step visits every number, and a large one makes neighbours easy to tell apart.
        self.next_id = self.next_id.wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.events.push(Event {
            id: format!("{:016x}", self.next_id),
            revision: 0,
            kind: cause.kind(),
            cause,
            summary: String::new(),
            member: None,
            route: None,
            started_ms: now_ms,
            updated_ms: now_ms,
            ended_ms: None,
            reported_by: reporter.to_owned(),
            findings: Vec::new(),
            evidence: None,
        });
        self.events.len() - 1
    }

    fn trim(&mut self) {
        self.events.cold_sort_by(|a, b| (a.started_ms, &a.id).cmp(&(b.started_ms, &b.id)));
        while self.events.len() > EVENTS_MAX {
            self.events.remove(self.events.iter().position(|event| event.ended_ms.is_some()).unwrap_or(0));
        }
    }
}

fn has_series(event: &Event, finding: &Finding) -> bool {
    event.findings.iter().any(|known| known.is_like(finding) && known.member == finding.member)
}

/// Whether a new finding belongs to the incident of `event`.
fn explains(event: &Event, finding: &Finding) -> bool {
    event.findings.iter().any(|known| {
        let apart_ms = known.since_ms.abs_diff(finding.since_ms);
        match (event.cause.is_fault(), finding.cause().is_fault()) {
            (true, true) => {
                known.cause().is_fault()
                    && (known.member == finding.member
                        || (known.is_like(finding) && apart_ms <= FAULT_WINDOW_MS))
            }
            // A slow disk explains the store's symptoms whenever load arrives. A member that has been down for hours does not.
            (true, false) if event.cause == Cause::SlowDisk && finding.route.is_none() => true,
            _ => apart_ms <= SYMPTOM_WINDOW_MS || known.is_like(finding) || is_same_route(known, finding),
        }
    })
}

fn is_same_route(a: &Finding, b: &Finding) -> bool {
    a.route.is_some() && a.route == b.route
}

fn is_same_intruder(event: &Event, cause: Cause, evidence: &Evidence) -> bool {
    event.cause == cause && event.evidence.as_ref().is_some_and(|known| known.overlaps(evidence))
}

/// Whether two members that could not reach each other have reported the same incident.
fn is_duplicate(a: &Event, b: &Event) -> bool {
    let is_same = match (a.kind, &b.evidence) {
        (Kind::Intrusion, Some(evidence)) => is_same_intruder(a, b.cause, evidence),
        _ => {
            let is_same_cause = a.cause == b.cause || (a.cause.is_absence() && b.cause.is_absence());
            is_same_cause && a.member == b.member && a.route == b.route
        }
    };
    is_same && a.reported_by != b.reported_by && a.started_ms <= b.updated_ms && b.started_ms <= a.updated_ms
}

fn add_finding(event: &mut Event, mut finding: Finding) {
    event.started_ms = event.started_ms.min(finding.since_ms);
    let findings = &mut event.findings;
    match findings.iter_mut().find(|known| known.is_like(&finding) && known.member == finding.member) {
        Some(known) => {
            finding.since_ms = finding.since_ms.min(known.since_ms);
            *known = finding;
        }
        None => findings.push(finding),
    }
    findings.cold_sort_by_key(|finding| (finding.cause(), finding.since_ms));
    findings.truncate(FINDINGS_MAX);

    let first = &findings[0];
    let alike = findings.iter().filter(|other| other.is_like(first));
    let members: Vec<_> = alike.map(|other| other.member.as_str()).collect();
    let differs = first.peers.is_none_or(|peers| first.value > 2.0 * peers || peers > 2.0 * first.value);
    event.member = (members.len() == 1 && differs).then(|| first.member.clone());
    event.route = first.route.clone();
    event.cause = first.cause();
    event.summary = first.summary(&members);
}

fn add_suspicion(event: &mut Event, suspicion: &Suspicion) {
    event.started_ms = event.started_ms.min(suspicion.since_ms);
    let evidence = event.evidence.get_or_insert_default();
    evidence.extend(&suspicion.evidence);
    // Not the sum: an attempt is counted both for its address and for its user.
    evidence.count = evidence.count.max(suspicion.evidence.count);
    event.summary = evidence.summary(event.cause);
}
