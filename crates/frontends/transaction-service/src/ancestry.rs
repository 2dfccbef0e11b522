//! The history that a coordinator is in, and the histories that may have run transactions which it lacks.
//!
//! A branch names its history by its origin. After a fork of cluster version 6 that is the history's id. Until then every cluster has
//! the id 0, so the origin is random.

use std::sync::{Mutex, MutexGuard};

use service_kit::fork::{Fork, History, HistoryId, Position, Relation};
use transaction_contract::xid::TransactionId;
use transaction_recovery::{End, Horizon, Relatives};
use types::sync::lock;

use crate::fence::Fence;

pub struct Ancestry {
    history: History,
    family: u64,
    /// The stamp of the last fork, or the highest one if its time is unknown.
    forked_at_ms: Option<u64>,
    relatives: Mutex<Relatives>,
}

impl Ancestry {
    pub fn of(fence: &Fence) -> Ancestry {
        let history = Fork::history_after(fence.fork.clone());
        let ancestors = history.ancestors.iter().map(|ancestor| ancestor.id.0).filter(|id| *id != 0);
        let recorded_at_ms = fence.fork.as_ref().map(|fork| fork.at_ms.max(0).cast_unsigned());
        Ancestry {
            family: fence.former_origins.first().copied().unwrap_or(fence.origin),
            forked_at_ms: recorded_at_ms.or(fence.has_forked().then_some(u64::MAX)),
            relatives: Mutex::new(Relatives::new(
                fence.former_origins.iter().copied().chain(ancestors).collect(),
            )),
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
        self.forked_at_ms.is_some()
    }

    /// Whether records from before the last fork would still be kept. A fork comes before every write of the epoch.
    pub fn has_forked_after(&self, horizon: Horizon) -> bool {
        self.forked_at_ms.is_some_and(|stamp_ms| !horizon.has_expired(End { position: 0, stamp_ms }))
    }

    pub fn relatives(&self) -> MutexGuard<'_, Relatives> {
        lock(&self.relatives)
    }

    /// Whether this history has assigned the id. `None` if the id does not tell.
    pub fn has_assigned(&self, id: &TransactionId) -> Option<bool> {
        let is_same = self.history.relation_of(Position::Moment(id.history()?, None)) == Relation::Same;
        // A fork before cluster version 6 keeps the id 0.
        (!is_same || self.history.id != HistoryId::default()).then_some(is_same)
    }
}
