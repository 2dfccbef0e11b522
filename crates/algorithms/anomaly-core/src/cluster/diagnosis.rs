//! Puts the members' reports side by side: compares each with its peers, and adds up what a client did at each.

use std::collections::BTreeMap;

use types::ColdSort;

use super::observer::Report;
use super::tracker::{Reading, median};
use crate::event::Finding;
use crate::intrusion::Suspicion;

/// Samples by which a member is compared with its peers.
const OUTLIER_SAMPLES: usize = 9;

/// Everything that is abnormal, likeliest cause first.
pub(crate) fn findings(reports: &[Report]) -> Vec<Finding> {
    let mut findings = Vec::new();
    // A member that reports runs, and whatever it says of its own absence is true.
    let is_planned = |absence: &Finding, witness: &Report| {
        absence.member != witness.member
            && reports.iter().any(|report| report.stopped.contains(&absence.member))
    };
    for report in reports {
        findings.extend(report.absences.iter().filter(|absence| !is_planned(absence, report)).cloned());
        findings.extend(report.readings.iter().filter_map(|reading| judge(reading, &report.member, reports)));
    }
    findings.cold_sort_by_key(|finding| (finding.cause(), finding.since_ms));
    findings
}

/// A reading is abnormal if it has left its own band, or is far above the peers'. The latter needs no history, so it finds a disk
/// that has been slow from the start.
fn judge(reading: &Reading, member: &str, reports: &[Report]) -> Option<Finding> {
    let others = reports.iter().filter(|report| report.member != member).flat_map(|report| &report.readings);
    let alike = others.filter(|other| other.metric == reading.metric && other.route == reading.route);
    let peers = median(alike.map(|other| other.value).collect());
    let is_outlier = peers.is_some_and(|peers| stays_far_above(reading, peers));
    let since_ms = reading.deviates_since_ms.or(reading.is_high_since_ms.filter(|_| is_outlier))?;
    Some(Finding {
        route: reading.route.clone(),
        // The band of a mere outlier was learnt from the fault.
        expected: reading.deviates_since_ms.and(reading.expected),
        peers,
        history: reading.history.clone(),
        ..Finding::new(reading.metric, member, reading.value, since_ms)
    })
}

/// Whether all of the latest samples but one are far above the peers' value.
fn stays_far_above(reading: &Reading, peers: f64) -> bool {
    let sensitivity = reading.metric.sensitivity();
    let latest = reading.history.iter().rev().take(OUTLIER_SAMPLES);
    latest.filter(|(_, value)| sensitivity.is_far_above(f64::from(*value), peers)).count()
        >= OUTLIER_SAMPLES - 1
}

/// The suspicions whose count over all members reaches their rule's threshold.
pub(crate) fn intrusions(reports: &[Report]) -> Vec<Suspicion> {
    let mut sums = BTreeMap::new();
    for suspicion in reports.iter().flat_map(|report| &report.suspicions) {
        sums.entry((suspicion.cause, &suspicion.subject))
            .and_modify(|sum: &mut Suspicion| sum.add(suspicion))
            .or_insert_with(|| suspicion.clone());
    }
    sums.into_values().filter(Suspicion::is_over_threshold).collect()
}
