//! The requests that may hold a claim on an idempotency key, and so need the store until they end.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Far more than can be under way, and few enough for a semaphore on any platform.
const PERMITS: u32 = 1 << 28;

/// Each request under way holds one permit.
#[derive(Clone)]
pub(crate) struct KeyedRequests(Arc<Semaphore>);

impl KeyedRequests {
    pub(crate) fn new() -> KeyedRequests {
        KeyedRequests(Arc::new(Semaphore::new(PERMITS as usize)))
    }

    /// `None` once [`finish`](Self::finish) has begun.
    pub(super) fn begin(&self) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_owned().ok()
    }

    /// Admits no more, and waits up to `grace` for those that are under way.
    pub(crate) async fn finish(self, grace: Duration) {
        // A waiter takes each free permit, so it already keeps new requests out.
        let all = timeout(grace, self.0.acquire_many(PERMITS)).await;
        self.0.close();
        if all.is_err() {
            tracing::warn!("some requests with an Idempotency-Key have not ended within {grace:?}");
        }
    }
}
