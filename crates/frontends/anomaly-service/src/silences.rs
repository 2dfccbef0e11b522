//! Silences: rules that keep expected events out of the metrics, and so out of alerts.
//!
//! Members exchange them like events. A silence changes only by being removed, so two copies merge without a clock.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anomaly_core::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Silences in force at a time.
pub(crate) const ACTIVE_MAX: usize = 100;
/// Removed ones are remembered too, so that a member that missed the removal does not bring them back.
const KEPT_MAX: usize = 300;

/// Which events to silence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "SilenceRequest")] // in a generated Go client, `NewSilence` is the constructor of `Silence`
pub struct NewSilence {
    /// Such as `new_address`.
    pub cause: String,
    /// A member, route, user or client address. Without it, every event of the cause is silenced.
    pub subject: Option<String>,
    /// At most a year.
    pub duration_ms: u64,
}

/// A rule that silences events until it expires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Silence {
    /// Unique in the cluster.
    pub id: String,
    /// The events' cause.
    pub cause: String,
    /// Their member, route, user or client address; null for any.
    pub subject: Option<String>,
    /// When it expires, in Unix milliseconds.
    pub until_ms: u64,
    /// The user who added it.
    pub created_by: Option<String>,
    /// Whether it was removed before it expired.
    pub is_removed: bool,
}

#[derive(Default)]
pub(crate) struct Silences(BTreeMap<String, Silence>);

impl Silence {
    /// An intrusion that names another user and another address too is not covered.
    fn covers(&self, event: &Event) -> bool {
        let is_about = |subject: &String| match &event.evidence {
            Some(evidence) => {
                evidence.users.iter().eq([subject])
                    || subject.parse::<IpAddr>().is_ok_and(|address| evidence.addresses.iter().eq([&address]))
            }
            None => [event.member.as_ref(), event.route.as_ref()].contains(&Some(subject)),
        };
        self.cause == event.cause.name() && self.subject.as_ref().is_none_or(is_about)
    }
}

impl Silences {
    pub(crate) fn all(&self) -> Vec<Silence> {
        self.0.values().cloned().collect()
    }

    pub(crate) fn active(&self, now_ms: u64) -> impl Iterator<Item = &Silence> {
        self.0.values().filter(move |silence| !silence.is_removed && now_ms < silence.until_ms)
    }

    pub(crate) fn covers(&self, now_ms: u64, event: &Event) -> bool {
        self.active(now_ms).any(|silence| silence.covers(event))
    }

    pub(crate) fn merge(&mut self, now_ms: u64, others: &[Silence]) {
        for other in others {
            self.0.entry(other.id.clone()).or_insert_with(|| other.clone()).is_removed |= other.is_removed;
        }
        self.0.retain(|_, silence| now_ms < silence.until_ms);
        while self.0.len() > KEPT_MAX
            && let Some(least) = self.0.values().min_by_key(|silence| (!silence.is_removed, silence.until_ms))
        {
            let id = least.id.clone();
            self.0.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silence_expires_and_a_stale_copy_does_not_undo_its_removal() {
        let (id, cause) = ("a".to_owned(), "slow_disk".to_owned());
        let added = [Silence { id, cause, subject: None, until_ms: 10, created_by: None, is_removed: false }];
        let mut silences = Silences::default();
        silences.merge(0, &added);
        assert_eq!([9, 10].map(|now_ms| silences.active(now_ms).count()), [1, 0]);
        silences.merge(0, &[Silence { is_removed: true, ..added[0].clone() }]);
        silences.merge(0, &added);
        assert_eq!(silences.active(0).count(), 0);
        silences.merge(10, &added);
        assert!(silences.all().is_empty());
    }
}
