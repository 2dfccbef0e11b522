//! A lease that is kept alive while something is held: a lock, a leadership.
//!
//! Invariants:
//! - `LostBeforeExpiry`: by this process's clock, [`Renewal::lost`] returns before the cluster can have expired the lease. The time
//!   counts from when the last answered keep-alive was *sent*, so a slow response shortens the lease here and never lengthens it.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::connect::Client;
use super::proto::pb::{self, LeaseClient};
use report::failure::Failure;

/// Keep-alives in the time of one lease.
const KEEP_ALIVES_PER_TTL: u32 = 3;
/// Between attempts to renew while nobody answers.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The task that keeps a lease alive, until this is dropped.
pub struct Renewal {
    /// How long the cluster keeps the lease without a keep-alive.
    pub ttl: Duration,
    expires: watch::Sender<Instant>,
    keeper: JoinHandle<()>,
}

impl Renewal {
    /// Keeps a lease alive whose last renewal was `sent`. `renew` answers like [`keep_alive`].
    pub fn start(
        ttl_seconds: i64,
        sent: Instant,
        renew: impl AsyncFn() -> Result<i64, Failure> + 'static,
    ) -> Renewal {
        let ttl = Duration::from_secs(u64::try_from(ttl_seconds).unwrap_or_default());
        let expires = watch::Sender::new(sent + ttl);
        Renewal { ttl, keeper: tokio::task::spawn_local(keep(renew, ttl, expires.clone())), expires }
    }

    /// The time between keep-alives.
    pub fn interval(&self) -> Duration {
        self.ttl / KEEP_ALIVES_PER_TTL
    }

    /// Stops renewing, and counts the lease as lost from now on.
    pub fn give_up(&self) {
        self.keeper.abort();
        self.expires.send_replace(Instant::now());
    }

    /// Waits until less than `margin` is left of the lease.
    pub fn nearly_lost(&self, margin: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut expires = self.expires.subscribe();
            loop {
                let at = *expires.borrow_and_update() - margin;
                // A timer rounds up to the next millisecond, in which a lease that is gone would count as only nearly lost.
                if at <= Instant::now() {
                    return;
                }
                tokio::select! {
                    () = tokio::time::sleep_until(at) => return,
                    _ = expires.changed() => {}
                }
            }
        })
    }

    /// Waits until the lease may be gone.
    pub async fn lost(&self) {
        self.nearly_lost(Duration::ZERO).await;
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

async fn keep(
    renew: impl AsyncFn() -> Result<i64, Failure>,
    ttl: Duration,
    deadline: watch::Sender<Instant>,
) {
    loop {
        let last_sent = *deadline.borrow() - ttl;
        tokio::time::sleep_until(last_sent + ttl / KEEP_ALIVES_PER_TTL).await;
        loop {
            let sent = Instant::now();
            match timeout(ttl / KEEP_ALIVES_PER_TTL, renew()).await {
                Ok(Ok(0)) => {
                    deadline.send_replace(sent);
                    return;
                }
                Ok(Ok(_)) => {
                    deadline.send_replace(sent + ttl);
                    break;
                }
                Ok(Err(_)) | Err(_) => sleep(RETRY_DELAY.min(ttl / 10)).await,
            }
        }
    }
}

/// Renews the lease once and returns the seconds it has; 0: it is gone.
///
/// # Errors
/// No answer from any endpoint.
pub fn keep_alive(client: &Client, lease: i64) -> BoxFuture<'_, Result<i64, Failure>> {
    Box::pin(async move {
        let answers = client
            .read_with(|channel| async move {
                let request = pb::LeaseKeepAliveRequest { id: lease };
                let requests =
                    tokio_stream::StreamExt::chain(tokio_stream::once(request), tokio_stream::pending());
                let mut answers = LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
                let answer = answers.message().await?;
                answer.ok_or_else(|| tonic::Status::unavailable("the stream ended"))
            })
            .await?;
        Ok(answers.ttl.max(0))
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[sim_test::test]
    async fn a_lease_that_is_given_up_is_lost_at_once() {
        let test = async {
            let renewal = Renewal::start(1000, Instant::now(), async || Ok(1000));
            let (mut lost, mut context) = (pin!(renewal.lost()), Context::from_waker(Waker::noop()));
            assert!(lost.as_mut().poll(&mut context).is_pending());
            renewal.give_up();
            assert!(lost.poll(&mut context).is_ready());
        };
        tokio::task::LocalSet::new().run_until(test).await;
    }

    /// A lock's holder stops its command at this notice, before the lease can pass to somebody else.
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[sim_test::test]
    async fn the_loss_of_a_lease_is_announced_by_its_margin_while_renewals_hang() {
        let test = async {
            let sent = Instant::now();
            let renewal = Renewal::start(2, sent, async || std::future::pending().await);
            renewal.nearly_lost(Duration::from_millis(500)).await;
            assert!((1_500..1_505).contains(&sent.elapsed().as_millis()));
            renewal.lost().await;
            assert!((2_000..2_005).contains(&sent.elapsed().as_millis()));
        };
        tokio::task::LocalSet::new().run_until(test).await;
    }
}
