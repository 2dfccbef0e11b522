//! A route's rate limit: counted here, or for the whole cluster in batches that are taken from the store.
//!
//! A gateway may use a batch a little later than the store granted it, so any window admits at most one batch for each gateway
//! more than the limit. While the store does not answer, each gateway applies the whole limit by itself.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use balancing::RateLimiter;
use gateway_control::Link;
use gateway_control::wire::QuotaRequest;
use gateway_routes::RateLimit;
use quick_cache::sync::Cache;
use types::Time;
use types::sync::lock;

use crate::util::now;

/// A batch is this much of the rate, and at most a quarter of the burst.
const BATCH_TIME: Duration = Duration::from_millis(50);
const BATCHES_PER_BURST_MIN: u32 = 4;
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the store is left alone after it has failed.
const STORE_PAUSE: Duration = Duration::from_secs(5);
const KEYS_MAX: usize = 100_000;

pub(crate) struct Limiter {
    route: String,
    pub(crate) settings: RateLimit,
    local: Mutex<RateLimiter>,
    /// By key; `None` for a local limit. A batch is locked while it is refilled, so one request asks the store for all.
    batches: Option<Cache<u64, Arc<tokio::sync::Mutex<Batch>>>>,
    store_paused_until: Mutex<Time>,
}

#[derive(Default)]
struct Batch {
    left: u32,
    /// Before this, the store has no whole batch.
    refill_at: Time,
}

impl Limiter {
    pub(crate) fn new(route: &str, settings: RateLimit) -> Limiter {
        Limiter {
            route: route.to_owned(),
            local: Mutex::new(RateLimiter::new(settings.gcra)),
            batches: settings.cluster_wide.then(|| Cache::new(KEYS_MAX)),
            store_paused_until: Mutex::default(),
            settings,
        }
    }

    /// Admits a request, or returns how long to wait.
    pub(crate) async fn admit(&self, link: &Link, key: u64) -> Result<(), Duration> {
        if let Some(batches) = &self.batches {
            let Ok(batch) =
                batches.get_or_insert_with(&key, || Ok::<_, std::convert::Infallible>(Arc::default()));
            if let Some(verdict) = Box::pin(self.take(link, key, &batch)).await {
                return verdict;
            }
        }
        lock(&self.local).admit(now(), key)
    }

    /// `None` if the store does not answer.
    async fn take(
        &self,
        link: &Link,
        key: u64,
        batch: &tokio::sync::Mutex<Batch>,
    ) -> Option<Result<(), Duration>> {
        let mut batch = batch.lock().await;
        if batch.left == 0 && now() >= batch.refill_at {
            *batch = self.refill(link, key).await?;
        }
        Some(
            batch
                .left
                .checked_sub(1)
                .map(|left| batch.left = left)
                .ok_or_else(|| batch.refill_at.since(now())),
        )
    }

    async fn refill(&self, link: &Link, key: u64) -> Option<Batch> {
        if now() < *lock(&self.store_paused_until) {
            return None;
        }
        let (interval, burst) = (self.settings.gcra.interval, self.settings.gcra.burst);
        let wanted = (BATCH_TIME.div_duration_f64(interval) as u32).min(burst / BATCHES_PER_BURST_MIN).max(1);
        let interval_ns = interval.as_nanos() as u64;
        let key = format!("{}/{interval_ns}/{burst}/{key:016x}", self.route);
        let asked =
            tokio::time::timeout(STORE_TIMEOUT, link.quota(QuotaRequest { key, interval_ns, burst, wanted }))
                .await;
        match asked.unwrap_or_else(|_| Err("timed out".to_owned())) {
            Ok(quota) if quota.granted == wanted => Some(Batch { left: wanted, refill_at: Time::default() }),
            Ok(quota) => {
                let wait = Duration::from_nanos(quota.wait_ns).saturating_add(interval * (wanted - 1));
                Some(Batch { left: quota.granted, refill_at: now() + wait })
            }
            Err(error) => {
                *lock(&self.store_paused_until) = now() + STORE_PAUSE;
                tracing::warn!(
                    route = self.route,
                    error,
                    "cannot reach the store: applying the rate limit locally"
                );
                None
            }
        }
    }
}
