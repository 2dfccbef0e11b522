//! `x.round`: where each policy sent each user in one round, and what the hash ring looked like.

use std::time::Duration;

use balancing::{Policy, Pool, Query};
use event_schema::{Details, Value};
use types::{NodeId, Time};

use super::RequestId;

pub(super) const USERS: usize = 60;
/// The ring is drawn from the owners of so many evenly spaced positions.
const RING_SAMPLES: u64 = 720;
const SAMPLE_WIDTH: u64 = u64::MAX / RING_SAMPLES + 1;

pub(super) struct Round {
    /// The owner of each sampled position, or 0. `None` if the trace has no state.
    ring: Option<Vec<u64>>,
    /// In the order of [`Policy::ALL`].
    results: Vec<Results>,
    unfinished: usize,
}

#[derive(Clone)]
struct Results {
    /// The backend of each user, or 0 if there was none.
    backends: Vec<u64>,
    latencies: Vec<Duration>,
}

/// A user's position on the ring.
pub(super) fn hash_of(user: usize) -> u64 {
    balancing::hash(format!("user{user}").as_bytes())
}

impl Round {
    /// A choice on the ring changes nothing in its pool, so sampling it does not change the run.
    pub fn new(ring: Option<&mut Pool<NodeId>>, now: Time) -> Round {
        let ring = ring
            .map(|pool| (0..RING_SAMPLES).map(|sample| owner(pool, now, sample * SAMPLE_WIDTH)).collect());
        let results = vec![Results { backends: vec![0; USERS], latencies: Vec::new() }; Policy::ALL.len()];
        Round { ring, results, unfinished: USERS * Policy::ALL.len() }
    }

    pub fn is_traced(&self) -> bool {
        self.ring.is_some()
    }

    pub fn assign(&mut self, request: RequestId, backend: NodeId) {
        self.results[request.policy].backends[request.user] = backend.0;
    }

    /// Returns whether this was the round's last request.
    pub fn count(&mut self, request: RequestId, latency: Option<Duration>) -> bool {
        self.results[request.policy].latencies.extend(latency);
        self.unfinished -= 1;
        self.unfinished == 0
    }

    pub fn details(self, number: u64) -> Details {
        let policies =
            Policy::ALL.iter().zip(self.results).map(|(policy, Results { backends, latencies })| {
                let mean = latencies
                    .iter()
                    .sum::<Duration>()
                    .checked_div(latencies.len() as u32)
                    .unwrap_or_default();
                let failures = (USERS - latencies.len()) as u64;
                Value::List(vec![
                    policy.name().into(),
                    backends.into(),
                    (mean.as_millis() as u64).into(),
                    failures.into(),
                ])
            });
        let positions: Vec<u64> = (0..USERS).map(|user| hash_of(user) / SAMPLE_WIDTH).collect();
        Details::none()
            .field("round", number)
            .field("ring", self.ring)
            .field("positions", positions)
            .field("policies", policies.collect::<Vec<_>>())
    }
}

fn owner(pool: &mut Pool<NodeId>, now: Time, hash: u64) -> u64 {
    let Some((ticket, &backend)) = pool.pick(now, Query { hash, excluded: &[] }) else { return 0 };
    pool.release(ticket);
    backend.0
}
