//! A granted lock, and the task that renews it.

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::entry::{Entry, GONE};
use crate::background::Cleanup;
use crate::client::RETRY_DELAY;
use crate::error::{Error, Result};
use crate::request::{Failure, Refusal};

/// A held lock. A task renews it, and dropping it releases it.
///
/// No lock can stop a holder that pauses beyond its TTL and then writes. The store must refuse that write: use
/// [`Transaction::guard`](crate::Transaction::guard), or send it the [`fence`](Self::fence).
///
/// ```no_run
/// # async fn write_report(fence: u64) {}
/// # async fn example(client: althing_client::Client) -> althing_client::Result<()> {
/// let lock = client.lock("report").await?;
/// tokio::select! {
///     () = write_report(lock.fence()) => {}
///     () = lock.lost() => eprintln!("stopped: another process may hold the lock"),
/// }
/// lock.release().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    entry: Entry,
    /// Closed once the renewals have ended.
    expiry: watch::Receiver<Instant>,
    /// Aborts its one task when it is dropped.
    renewals: JoinSet<()>,
    release: Cleanup,
}

impl Lock {
    /// The name that it was requested by.
    pub fn name(&self) -> &str {
        &self.entry.name
    }

    /// A number that grows from holder to holder.
    ///
    /// A store that refuses fences below the highest that it has seen is safe from a paused holder of an exclusive lock.
    pub fn fence(&self) -> u64 {
        self.entry.standing.fence
    }

    /// Whether the lock is still held, as far as this process can know. Once it is false, it stays false.
    pub fn is_held(&self) -> bool {
        let expiry = self.expiry.borrow();
        self.expiry.has_changed().is_ok() && Instant::now() < *expiry
    }

    /// Completes when the lock is lost or released. The future does not borrow the lock, so another task can await it.
    ///
    /// If no member can be reached, it completes when the last confirmed TTL ends. If an operator breaks the lock, it completes
    /// at the next renewal, within a third of the TTL.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut expiry = self.expiry.clone();
        async move { while expiry.changed().await.is_ok() {} }
    }

    /// Releases the lock, and waits for the cluster to confirm that.
    ///
    /// # Errors
    /// [`Error::LockLost`] if the lock was not held until now. After any other error, it expires with its TTL.
    pub async fn release(mut self) -> Result<()> {
        let was_held = self.is_held();
        self.renewals.shutdown().await;
        let lost = Error::LockLost { name: self.entry.name };
        if !was_held {
            return Err(lost);
        }
        match self.release.run().await {
            Ok(()) | Err(Failure::Refused(Refusal { status: GONE, is_of_repeat: true, .. })) => Ok(()),
            Err(Failure::Refused(Refusal { status: GONE, .. })) => Err(lost),
            Err(failure) => Err(failure.into()),
        }
    }

    pub(crate) fn keyspace(&self) -> &str {
        self.entry.client.keyspace()
    }

    pub(super) fn keep(mut entry: Entry, release: Cleanup) -> Lock {
        entry.client = entry.client.untraced();
        let (sender, expiry) = watch::channel(entry.expiry());
        let mut renewals = JoinSet::new();
        renewals.spawn(renew_until_lost(entry.clone(), sender));
        Lock { entry, expiry, renewals, release }
    }
}

async fn renew_until_lost(mut entry: Entry, expiry: watch::Sender<Instant>) {
    while timeout_at(entry.expiry(), renew_when_due(&mut entry)).await == Ok(true) {
        // After a pause, the answer may be read when `is_held` has been false already.
        let is_in_time = expiry.send_if_modified(|expiry| {
            let is_in_time = Instant::now() < *expiry;
            if is_in_time {
                *expiry = entry.expiry();
            }
            is_in_time
        });
        if !is_in_time {
            break;
        }
    }
    tracing::warn!(lock = entry.name, "the lock is lost");
}

/// Tries until a member tells whether the lock is still held.
async fn renew_when_due(entry: &mut Entry) -> bool {
    sleep_until(entry.renewal_due()).await;
    loop {
        match entry.renew().await {
            Ok(()) => return true,
            Err(Failure::Refused(Refusal { status: GONE, .. })) => return false,
            Err(error) => tracing::warn!(lock = entry.name, ?error, "cannot renew the lock"),
        }
        sleep(RETRY_DELAY).await;
    }
}
