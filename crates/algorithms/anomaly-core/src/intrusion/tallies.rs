//! Counts what each address and user did in the last minute.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use types::ColdSort;

use crate::event::Evidence;
use crate::metric::Cause;

/// How long an attempt counts.
pub(super) const WINDOW_MS: u64 = 60_000;
/// Attempts this close together leave the window together.
const BUCKET_MS: u64 = 5_000;
/// Subjects that are counted for one cause.
const SUBJECTS_MAX: usize = 1024;
/// Those of them that are reported: the busiest.
const REPORTED_MAX: usize = 12;

/// Whom attempts are counted for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Subject {
    Address(IpAddr),
    User(String),
}

/// What one subject did in the last minute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Suspicion {
    pub(crate) cause: Cause,
    pub(crate) subject: Subject,
    pub(crate) since_ms: u64,
    pub(crate) evidence: Evidence,
}

#[derive(Debug, Default)]
pub(super) struct Tallies(BTreeMap<Cause, BTreeMap<Subject, Tally>>);

#[derive(Debug, Default)]
struct Tally {
    /// When each began, and its count; oldest first.
    buckets: VecDeque<(u64, u64)>,
    /// Its count is the sum of the buckets.
    evidence: Evidence,
}

/// The count within a minute, over all members, that makes an event.
fn threshold(cause: Cause) -> u64 {
    match cause {
        Cause::FailedLogins => 5,
        Cause::Denials => 20,
        _ => 1,
    }
}

impl Suspicion {
    /// Adds what another member saw of the same subject.
    pub(crate) fn add(&mut self, other: &Suspicion) {
        self.since_ms = self.since_ms.min(other.since_ms);
        self.evidence.count = self.evidence.count.saturating_add(other.evidence.count);
        self.evidence.extend(&other.evidence);
    }

    pub(crate) fn is_over_threshold(&self) -> bool {
        self.evidence.count >= threshold(self.cause)
    }
}

impl Tallies {
    pub(super) fn add(&mut self, now_ms: u64, cause: Cause, subject: Subject, evidence: &Evidence) {
        let subjects = self.0.entry(cause).or_default();
        if subjects.len() >= SUBJECTS_MAX && !subjects.contains_key(&subject) {
            drop_quieter_half(subjects);
        }
        let tally = subjects.entry(subject).or_default();
        match tally.buckets.back_mut() {
            Some((began_ms, count)) if now_ms.abs_diff(*began_ms) < BUCKET_MS => *count += evidence.count,
            _ => tally.buckets.push_back((now_ms, evidence.count)),
        }
        tally.evidence.count += evidence.count;
        tally.evidence.extend(evidence);
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        for subjects in self.0.values_mut() {
            subjects.retain(|_, tally| {
                tally.buckets.retain(|(began_ms, _)| now_ms.abs_diff(*began_ms) < WINDOW_MS);
                tally.evidence.count = tally.buckets.iter().map(|(_, count)| count).sum();
                !tally.buckets.is_empty()
            });
        }
    }

    pub(super) fn may_be_burst(&self, members: u64) -> bool {
        self.0.iter().any(|(cause, subjects)| {
            subjects.values().any(|tally| tally.evidence.count * members >= threshold(*cause))
        })
    }

    pub(super) fn suspicions(&self, member: &str) -> Vec<Suspicion> {
        let mut suspicions = Vec::new();
        for (cause, subjects) in &self.0 {
            let mut busiest: Vec<_> = subjects.iter().collect();
            busiest.cold_sort_by_key(|(_, tally)| Reverse(tally.evidence.count));
            suspicions.extend(busiest.into_iter().take(REPORTED_MAX).map(|(subject, tally)| Suspicion {
                cause: *cause,
                subject: subject.clone(),
                since_ms: tally.buckets.front().map_or(0, |(began_ms, _)| *began_ms),
                evidence: Evidence { members: [member.to_owned()].into(), ..tally.evidence.clone() },
            }));
        }
        suspicions
    }
}

/// Makes room for many at once, so that a flood of new names does not cost a search each.
fn drop_quieter_half(subjects: &mut BTreeMap<Subject, Tally>) {
    let mut all: Vec<_> = std::mem::take(subjects).into_iter().collect();
    all.cold_sort_by_key(|(_, tally)| Reverse(tally.evidence.count));
    subjects.extend(all.into_iter().take(SUBJECTS_MAX / 2));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_names_is_bounded_and_does_not_push_out_a_burst() {
        let (mut tallies, one) = (Tallies::default(), Evidence { count: 1, ..Evidence::default() });
        let mut add = |name: String| tallies.add(0, Cause::FailedLogins, Subject::User(name), &one);
        (0..3).for_each(|_| add("root".to_owned()));
        (0..5000).for_each(|number| add(format!("guess{number}")));
        assert!(tallies.0[&Cause::FailedLogins].len() <= SUBJECTS_MAX);
        let suspicions = tallies.suspicions("a");
        assert_eq!(suspicions.len(), REPORTED_MAX);
        assert_eq!(
            (&suspicions[0].subject, suspicions[0].evidence.count),
            (&Subject::User("root".into()), 3)
        );
    }
}
