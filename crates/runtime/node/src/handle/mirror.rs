//! The calls by which a mirror is driven, and by which front-ends learn that it is one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use state_machine::mirror::{MirrorCommand, Mirroring};
use state_machine::{Feature, Version};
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
    pub async fn propose_mirror(
        &self,
        command: &MirrorCommand,
        cluster_version: Version,
        timeout: Duration,
    ) -> Result<(), ProposeError> {
        self.raise_version(cluster_version, timeout).await?;
        if self.version().has(Feature::Mirrors) {
            self.propose_encoded(command.to_command(), timeout).await?;
        }
        Ok(())
    }

    /// Makes the log keep the entries from `slot` on for a mirror, up to `bytes_max` of them. Repeat the call, since it also frees a disk
    /// that has become short.
    pub fn keep_for_mirror(&self, slot: Slot, bytes_max: u64) {
        if let Some(inboxes) = self.shared.tap.inboxes.get() {
            (inboxes.disk)(LogRequest::Mirrored { slot, bytes_max });
        }
    }
}
