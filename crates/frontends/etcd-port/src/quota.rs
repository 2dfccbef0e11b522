//! The quota of the store, and returning freed space to the file system.
//!
//! Writes that take space are refused while the store's size ([`etcd_machine::Usage`]) is over the quota. Deletes and compaction still pass, and a
//! compaction makes room at once. Unlike etcd's, this alarm is each member's own, and clears by itself.
//!
//! The files shrink later. That goes at full speed when a client asks for a defragmentation, or when a compaction leaves them larger than
//! the quota and mostly garbage. Otherwise it goes slowly, when `garbage.rs` finds it due.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_store::{DefragmentError, Handle};
use serving::Shutdown;
use tokio::sync::{Notify, oneshot};
use tonic::Status;
use types::sync::lock;

use crate::errors;
use crate::garbage::Garbage;

/// How often the size is checked for the log, and for work to do. Writes check it themselves.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// While nothing is applied, that pause doubles up to this.
const CHECK_IDLE_EVERY: Duration = Duration::from_secs(8);

/// How long a write waits for the count after a restart, if the files are larger than the quota. Then it passes: they may be mostly
/// garbage.
const COUNT_WAIT: Duration = Duration::from_secs(1);

/// The pause after a count that failed.
const COUNT_RETRY_AFTER: Duration = Duration::from_secs(5);

type Reply = oneshot::Sender<Result<(), DefragmentError>>;

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Quota {
    /// 0 if there is no quota.
    bytes: AtomicU64,
    reader: etcd_machine::Reader,
    /// Clients that wait for the next defragmentation.
    waiting: Mutex<Vec<Reply>>,
    /// Wakes [`monitor`].
    wake: Notify,
    counted: Notify,
}

impl Quota {
    /// A `quota_bytes` of 0 means that there is none.
    pub(crate) fn new(quota_bytes: u64, reader: etcd_machine::Reader) -> Quota {
        Quota {
            bytes: quota_bytes.into(),
            reader,
            waiting: Mutex::default(),
            wake: Notify::new(),
            counted: Notify::new(),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_bytes(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    fn bytes_max(&self) -> u64 {
        Some(self.bytes()).filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        let usage = self.reader.usage();
        usage.is_counted && usage.bytes > self.bytes_max()
    }

    /// Refuses a command that takes space while the store is full.
    pub(crate) async fn admit(&self, command: &etcd_machine::Command) -> Result<(), Status> {
        if self.reader.usage().bytes <= self.bytes_max() || !etcd_machine::takes_space(command) {
            return Ok(());
        }
        // A store can be above its quota when it is saved.
        let is_restoring = || matches!(self.reader.role(etcd_machine::AuthTable::RESTORE_ROLE), Ok(Some(_)));
        if matches!(command, etcd_machine::Command::Import(_) | etcd_machine::Command::LeaseGrant { .. })
            && is_restoring()
        {
            return Ok(());
        }
        Box::pin(self.wait_for_count()).await;
        if self.is_exceeded() { Err(errors::NO_SPACE.into()) } else { Ok(()) }
    }

    async fn wait_for_count(&self) {
        let counted = self.counted.notified();
        if !self.reader.usage().is_counted {
            self.wake.notify_one();
            tokio::time::timeout(COUNT_WAIT, counted).await.ok();
        }
    }

    /// Asks for a defragmentation that begins after this call. It goes on if the caller stops waiting.
    pub(crate) async fn defragment(&self) -> Result<(), Status> {
        let (reply, outcome) = oneshot::channel();
        lock(&self.waiting).push(reply);
        self.wake.notify_one();
        outcome.await.map_err(|_| errors::STOPPED)?.map_err(errors::of_defragment)
    }

    fn take_waiting(&self) -> Vec<Reply> {
        std::mem::take(&mut lock(&self.waiting))
    }
}

/// Counts, defragments and logs until the server stops.
pub(crate) async fn monitor(quota: &Quota, handle: &Handle, shutdown: &Shutdown) {
    let mut monitor = Monitor {
        quota,
        handle,
        shutdown,
        was_exceeded: false,
        defragmented_at: -1,
        merged: Garbage::default(),
        is_merging: false,
    };
    let work = async {
        let (mut pause, mut last_seen) = (CHECK_EVERY, None);
        loop {
            monitor.step().await;
            let seen = Some((handle.metrics().proposals_applied.get(), quota.reader.swept_revision().ok()));
            let is_idle = std::mem::replace(&mut last_seen, seen) == seen && !monitor.is_merging;
            pause = if is_idle { CHECK_IDLE_EVERY.min(2 * pause) } else { CHECK_EVERY };
            tokio::time::timeout(pause, quota.wake.notified()).await.ok();
        }
    };
    tokio::select! { () = work => {}, () = shutdown.requested() => {} }
}

struct Monitor<'a> {
    quota: &'a Quota,
    handle: &'a Handle,
    shutdown: &'a Shutdown,
    was_exceeded: bool,
    /// The compacted revision at the last defragmentation: another one would free nothing more.
    defragmented_at: etcd_machine::Revision,
    /// How the store stood after the last merge of all tables. While one runs, `swept` is already that of its start.
    merged: Garbage,
    is_merging: bool,
}

impl Monitor<'_> {
    async fn step(&mut self) {
        let quota = self.quota;
        let waiting = quota.take_waiting();
        if !quota.reader.measure_usage().is_counted {
            self.count().await;
        }
        self.log_change();
        let compacted = || quota.reader.compact_revision().unwrap_or(self.defragmented_at);
        if !waiting.is_empty() || (self.is_bloated() && compacted() != self.defragmented_at) {
            self.defragmented_at = compacted();
            let outcome = self.defragment().await;
            for reply in waiting {
                reply.send(outcome.clone()).ok(); // or it has been answered already
            }
            (self.merged.swept, self.is_merging) = (self.defragmented_at, true);
        }
        self.collect_garbage().await;
    }

    async fn collect_garbage(&mut self) {
        let (reader, status) = (&self.quota.reader, self.handle.status());
        let Ok(true) = self.handle.engine().is_full_merge_done() else { return };
        let now = Garbage {
            disk_bytes: status.disk_bytes,
            used_bytes: status.size_bytes,
            swept: reader.swept_revision().unwrap_or(self.merged.swept),
            dead_rows_read: self.handle.engine().dead_rows_read(),
        };
        if std::mem::take(&mut self.is_merging) {
            self.merged = Garbage { swept: self.merged.swept, ..now };
        } else if now.is_merge_due(&self.merged) {
            (self.merged.swept, self.is_merging) = (now.swept, true);
            match self.handle.start_full_merge().await {
                Ok(()) => {
                    tracing::debug!(now.disk_bytes, now.used_bytes, "removing freed space from the state")
                }
                Err(error) => tracing::warn!(%error, "cannot remove freed space from the state"),
            }
        }
    }

    async fn count(&self) {
        let (reader, shutdown) = (self.quota.reader.clone(), self.shutdown.clone());
        let counting = serving::spawn_blocking(move || reader.count_usage(|| !shutdown.is_requested()));
        if let Ok(Err(error)) = counting.await {
            tracing::warn!(%error, "cannot count the size of the store; its quota is not enforced until then");
            tokio::time::sleep(COUNT_RETRY_AFTER).await;
        }
        self.quota.counted.notify_waiters();
    }

    fn log_change(&mut self) {
        let quota = self.quota;
        let (size_bytes, quota_bytes) = (quota.reader.usage().bytes, quota.bytes_max());
        let is_exceeded = quota.is_exceeded();
        match (std::mem::replace(&mut self.was_exceeded, is_exceeded), is_exceeded) {
            (false, true) => tracing::warn!(
                size_bytes,
                quota_bytes,
                "the state exceeds its quota; delete and compact, or raise it"
            ),
            (true, false) => tracing::info!(size_bytes, quota_bytes, "the state is below its quota again"),
            _ => {}
        }
    }

    /// Whether the files are larger than the quota, and mostly garbage.
    fn is_bloated(&self) -> bool {
        let status = self.handle.status();
        status.disk_bytes > self.quota.bytes_max().max(2 * status.size_bytes)
    }

    async fn defragment(&self) -> Result<(), DefragmentError> {
        let handle = self.handle;
        let before_bytes = handle.status().disk_bytes;
        let outcome = handle.defragment().await;
        let after_bytes = handle.status().disk_bytes;
        match &outcome {
            Ok(()) => tracing::info!(before_bytes, after_bytes, "defragmented the state"),
            Err(error) => tracing::warn!(%error, "cannot defragment the state"),
        }
        outcome
    }
}
