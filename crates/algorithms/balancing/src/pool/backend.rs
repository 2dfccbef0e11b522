//! What a pool knows about one backend.

use std::time::Duration;

use types::Time;

use super::ewma::PeakEwma;
use super::outlier::OutlierState;
use super::silence::Unanswered;
use crate::policy::hash;

/// A backend as the registry describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Unique in the pool. It decides the backend's place in the hash tables.
    pub name: String,
    /// Its relative share of requests. A backend of weight 0 gets none.
    pub weight: u32,
    /// Whether it is in the caller's zone.
    pub local: bool,
    /// Whether its health checks pass.
    pub healthy: bool,
    /// What the operator lets it do.
    pub duty: Duty,
}

/// The requests that a healthy backend may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// All.
    Active,
    /// Only those that name it by its token.
    Draining,
    /// None.
    Maintenance,
}

/// Identifies a backend for as long as it stays in its pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackendId {
    pub(super) slot: usize,
    /// Tells apart the backends that have used one slot.
    pub(super) generation: u64,
}

#[derive(Debug)]
pub(super) struct Backend {
    pub(super) id: BackendId,
    pub(super) member: Member,
    /// The hash of its name.
    pub(super) token: u64,
    pub(super) in_flight: u32,
    /// When it last answered well.
    pub(super) answered_at: Time,
    pub(super) latency: PeakEwma,
    pub(super) unanswered: Unanswered,
    pub(super) outlier: OutlierState,
    /// When its slow start began.
    pub(super) warming_since: Option<Time>,
    /// Its index in its tier's list of available backends, if it is available.
    pub(super) position: Option<usize>,
    /// The running total of smooth weighted round robin.
    pub(super) current_weight: i64,
}

/// The share of its requests that a backend gets at the beginning of its slow start (Envoy's `min_weight_percent`).
const WARMTH_MIN: f64 = 0.1;

impl Member {
    /// A healthy, active backend in the caller's zone.
    pub fn new(name: String, weight: u32) -> Member {
        Member { name, weight, local: true, healthy: true, duty: Duty::Active }
    }

    pub(super) fn is_active(&self) -> bool {
        self.duty == Duty::Active && self.weight > 0
    }

    pub(super) fn is_usable(&self, is_in_panic: bool) -> bool {
        self.is_active() && (self.healthy || is_in_panic)
    }

    pub(super) fn is_draining(&self) -> bool {
        self.duty == Duty::Draining && self.healthy
    }

    pub(super) fn tier(&self) -> usize {
        usize::from(!self.local)
    }
}

impl Backend {
    pub(super) fn new(id: BackendId, member: Member) -> Backend {
        Backend {
            id,
            token: hash(member.name.as_bytes()),
            member,
            answered_at: Time::default(),
            in_flight: 0,
            latency: PeakEwma::default(),
            unanswered: Unanswered::default(),
            outlier: OutlierState::default(),
            warming_since: None,
            position: None,
            current_weight: 0,
        }
    }

    /// Its weight in calculations and hash tables. A backend of weight 0 keeps a place there, but is never available.
    pub(super) fn weight(&self) -> u32 {
        self.member.weight.max(1)
    }

    /// The share of the requests chosen for it that it accepts: 1 once its slow start is over.
    pub(super) fn warmth(&self, now: Time, slow_start: Duration) -> f64 {
        match self.warming_since.map(|since| now.since(since)) {
            Some(age) if age < slow_start => age.div_duration_f64(slow_start).max(WARMTH_MIN),
            _ => 1.0,
        }
    }
}
