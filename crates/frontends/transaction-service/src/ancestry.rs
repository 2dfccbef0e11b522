//! The history that a coordinator is in, and the histories that may have run transactions which it lacks.
//!
//! A branch names its history by its origin. After a fork of cluster version 6 that is the history's id. Until then every cluster has
//! the id 0, so the origin is random.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use service_kit::fork::{Fork, History, HistoryId, Position, Relation};
use tokio::time::Instant;
use types::sync::lock;

use crate::fence::Fence;
use crate::rows;
use crate::twins::Claim;
use crate::xid::TransactionId;

/// A cluster with undecided transactions renews its claim several times within this time.
const AT_WORK_FOR: Duration = Duration::from_secs(3);

pub struct Ancestry {
    history: History,
    family: u64,
    /// No fork is later than this time since 1970.
    forked_at: Option<Duration>,
    /// The origins of the ancestors, and of earlier forks from them that only a database has told of.
    lost: Mutex<BTreeSet<u64>>,
    /// When other origins were last seen to renew a claim.
    renewals: Mutex<BTreeMap<u64, Instant>>,
}

impl Ancestry {
    pub fn of(fence: &Fence) -> Ancestry {
        let history = Fork::history_after(fence.fork.clone());
        let ancestors = history.ancestors.iter().map(|ancestor| ancestor.id.0).filter(|id| *id != 0);
        let recorded_at =
            fence.fork.as_ref().map(|fork| Duration::from_millis(fork.at_ms.max(0).cast_unsigned()));
        Ancestry {
            family: fence.former_origins.first().copied().unwrap_or(fence.origin),
            forked_at: recorded_at.or_else(|| fence.has_forked().then(rows::since_1970)),
            lost: Mutex::new(fence.former_origins.iter().copied().chain(ancestors).collect()),
            renewals: Mutex::default(),
            history,
        }
    }

    pub fn history(&self) -> HistoryId {
        self.history.id
    }

    /// The first origin, which all forks of a cluster have in common.
    pub fn family(&self) -> u64 {
        self.family
    }

    pub fn has_forked(&self) -> bool {
        self.forked_at.is_some()
    }

    pub fn has_forked_within(&self, time: Duration) -> bool {
        self.forked_at.is_some_and(|forked_at| rows::since_1970().saturating_sub(forked_at) < time)
    }

    /// Whether this cluster has taken the place of the history with this origin.
    pub fn is_lost(&self, origin: u64) -> bool {
        lock(&self.lost).contains(&origin)
    }

    /// Whether this history has assigned the id. `None` if the id does not tell.
    pub fn has_assigned(&self, id: &TransactionId) -> Option<bool> {
        let is_same = self.history.relation_of(Position::Moment(id.history()?, None)) == Relation::Same;
        // A fork before cluster version 6 keeps the id 0.
        (!is_same || self.history.id != HistoryId::default()).then_some(is_same)
    }

    /// Takes note of a claim of the same family and another origin. A later fork, such as a drill, has lost nothing of this history.
    pub fn note_relative(&self, claim: &Claim, is_renewal: bool) {
        if claim.history < self.history.id {
            lock(&self.lost).insert(claim.origin);
        }
        if is_renewal {
            lock(&self.renewals).insert(claim.origin, Instant::now());
        }
    }

    /// Whether another cluster runs transactions of this origin now.
    pub fn is_at_work(&self, origin: u64) -> bool {
        lock(&self.renewals).get(&origin).is_some_and(|renewed| renewed.elapsed() < AT_WORK_FOR)
    }

    /// Whether it has done so during this epoch.
    pub fn was_at_work(&self, origin: u64) -> bool {
        lock(&self.renewals).contains_key(&origin)
    }
}
