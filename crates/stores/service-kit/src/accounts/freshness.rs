//! Bounds the age of a member's copy of the users.
//!
//! A member uses its copy for [`USERS_LEASE`] after a quorum confirmed it. A change of users is acknowledged when every member has
//! applied it, or after that time. So no member that reaches a quorum acts on a right whose revocation was acknowledged. One that
//! reaches none goes on with its copy, since its other keyspaces may have a quorum of their own. It then asks that quorum (`peer_check`),
//! and after a while it stops admitting callers (`contact`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use etcd_store::{Handle, ReadError};
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;

/// How long a confirmed copy of the users is used without asking again.
pub const USERS_LEASE: Duration = Duration::from_secs(1);
/// How long clients wait, once, before the quorum counts as lost.
const TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(100);

pub(super) struct Freshness {
    pub(super) default: Handle,
    started: Instant,
    /// Since `started`. Unlimited while the quorum is lost.
    usable_until_ms: AtomicU64,
    asking: Mutex<()>,
}

impl Freshness {
    pub(super) fn new(default: Handle) -> Arc<Freshness> {
        Arc::new(Freshness {
            default,
            started: Instant::now(),
            usable_until_ms: AtomicU64::new(0),
            asking: Mutex::new(()),
        })
    }

    pub(super) fn is_usable(&self) -> bool {
        self.started.elapsed() < Duration::from_millis(self.usable_until_ms.load(Ordering::Acquire))
    }

    #[inline]
    pub(super) fn is_quorum_lost(&self) -> bool {
        self.usable_until_ms.load(Ordering::Acquire) == u64::MAX
    }

    /// A task does the asking, so that clients who give up early still lead to a verdict.
    pub(super) fn renew(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let renewal = async move {
                let _asking = self.asking.lock().await;
                if !self.is_usable() && self.ask().await.is_err() {
                    self.usable_until_ms.store(u64::MAX, Ordering::Release);
                    serving::spawn(self.clone().wait_for_quorum());
                }
            };
            serving::spawn(renewal).await.ok();
        })
    }

    async fn wait_for_quorum(self: Arc<Self>) {
        while !matches!(self.ask().await, Ok(()) | Err(ReadError::Stopped)) {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn ask(&self) -> Result<(), ReadError> {
        let until = self.started.elapsed() + USERS_LEASE;
        self.default.read_barrier(TIMEOUT).await?;
        self.usable_until_ms.store(until.as_millis() as u64, Ordering::Release);
        Ok(())
    }
}
