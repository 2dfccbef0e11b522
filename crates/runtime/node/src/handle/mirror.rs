//! The calls by which a mirror is driven, and by which front-ends learn that it is one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use state_machine::Version;
use state_machine::mirror::{MirrorCommand, Mirroring};
use tokio::sync::watch;
use types::Slot;

use super::Handle;
use crate::replies::ProposeError;
use crate::tap::LogRequest;

impl Handle {
    /// Whether clients' writes are refused, because this group or group 0 is a mirror's, or is frozen.
    #[inline]
    pub fn is_read_only(&self) -> bool {
        let tap = &self.shared.tap;
        tap.is_read_only.load(Ordering::Acquire) || tap.settings.is_cluster_read_only.load(Ordering::Acquire)
    }

    /// Makes clients' writes to all keyspaces of this member wait, until [`resume_writes`](Handle::resume_writes).
    pub fn defer_writes(&self) {
        let deferral = &self.shared.tap.settings.deferral;
        deferral.is_logged_deferred.store(true, Ordering::Release);
        deferral.is_leaderless_deferred.store(true, Ordering::Release);
    }

    /// Lets the writes to leaderless keyspaces go on, which must not wait for a quorum of group 0.
    pub fn resume_leaderless_writes(&self) {
        let deferral = &self.shared.tap.settings.deferral;
        deferral.is_leaderless_deferred.store(false, Ordering::Release);
        deferral.cleared.notify_waiters();
    }

    /// Lets all writes go on. They are refused if the cluster has become read-only meanwhile.
    pub fn resume_writes(&self) {
        self.shared.tap.settings.deferral.is_logged_deferred.store(false, Ordering::Release);
        self.resume_leaderless_writes();
    }

    /// Whether clients' writes to this group wait. Ask this before [`is_read_only`](Handle::is_read_only), which is set before they go on.
    #[inline]
    pub fn defers_writes(&self) -> bool {
        self.shared.tap.settings.deferral.is_logged_deferred.load(Ordering::Acquire)
    }

    /// Waits while writes to leaderless keyspaces are deferred. Returns `false` if they still are after `timeout`.
    pub async fn await_leaderless_writes(&self, timeout: Duration) -> bool {
        let flag = &self.shared.tap.settings.deferral.is_leaderless_deferred;
        !flag.load(Ordering::Acquire) || self.await_cleared(flag, timeout).await
    }

    /// The same for writes to this group.
    pub(super) fn await_logged_writes(&self, timeout: Duration) -> BoxFuture<'_, bool> {
        self.await_cleared(&self.shared.tap.settings.deferral.is_logged_deferred, timeout)
    }

    fn await_cleared<'a>(&'a self, flag: &'a AtomicBool, timeout: Duration) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let cleared = async {
                loop {
                    // Before the load, so that no wake-up is missed.
                    let notified = self.shared.tap.settings.deferral.cleared.notified();
                    if !flag.load(Ordering::Acquire) {
                        return;
                    }
                    notified.await;
                }
            };
            tokio::time::timeout(timeout, cleared).await.is_ok()
        })
    }

    /// Whether the group holds only a part of its source's checkpoint, and must not be read.
    #[inline]
    pub fn is_copying(&self) -> bool {
        self.shared.tap.is_copying.load(Ordering::Acquire)
    }

    /// Follows what the group stores for a mirror. A step shows here before it is answered.
    pub fn mirroring(&self) -> watch::Receiver<Option<Arc<Mirroring>>> {
        self.shared.tap.mirroring.subscribe()
    }

    /// Replicates a command of a mirror, and waits until this node has applied it. [`mirroring`](Handle::mirroring) shows whether it took
    /// effect. A new group is first raised to `cluster_version`, which must be that of group 0.
    ///
    /// # Errors
    /// [`ProposeError`]; it is safe to try again.
    pub fn propose_mirror<'a>(
        &'a self,
        command: &'a MirrorCommand,
        cluster_version: Version,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), ProposeError>> {
        Box::pin(async move {
            self.raise_version(cluster_version, timeout).await?;
            // At an older version the group would take the command for one of its machine.
            if self.version() >= Version::OLDEST_SERVED {
                self.propose_encoded(command.to_command(), None, timeout).await?;
            }
            Ok(())
        })
    }

    /// Makes the log keep the entries from `slot` on for a mirror, up to `bytes_max` of them. Repeat the call, since it also frees a disk
    /// that has become short.
    pub fn keep_for_mirror(&self, slot: Slot, bytes_max: u64) {
        if let Some(inboxes) = self.shared.tap.inboxes.get() {
            (inboxes.disk)(LogRequest::Mirrored { slot, bytes_max });
        }
    }
}
