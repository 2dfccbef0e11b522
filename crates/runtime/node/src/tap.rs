//! What backups read of a running replica: the end of its log, its committed entries, and its state at a given slot.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use bytes::Bytes;
use consensus::{Entry, EntryKind};
use leader_log::Record;
use state_machine::mirror::{Mirroring, Mode};
use state_machine::{Content, Fatal};
use tokio::sync::{Notify, oneshot, watch};
use types::sync::lock;
use types::{Epoch, Slot, Wire};

use crate::summaries::{RecentSummaries, Summarizers, Summary};
use crate::views::Checkpoint;

/// What a member's replicas do for its archive, and as part of a mirror. By default they do nothing.
#[derive(Clone, Debug, Default)]
pub struct Archiving {
    /// How many bytes of unarchived entries each log keeps past its compaction.
    pub backlog_bytes: u64,
    /// What describes mass changes.
    pub summarizers: Summarizers,
    /// Shared by the groups of a member. Group 0 sets it while it is read-only, and then the others refuse writes too.
    pub is_cluster_read_only: Arc<AtomicBool>,
    /// Shared by the groups of a member too.
    pub(crate) deferral: Arc<Deferral>,
}

/// Makes clients' writes wait while a restarted source asks its mirrors whether one has taken its place.
#[derive(Debug, Default)]
pub(crate) struct Deferral {
    /// For writes that go through a log.
    pub(crate) is_logged_deferred: AtomicBool,
    /// For writes to leaderless keyspaces.
    pub(crate) is_leaderless_deferred: AtomicBool,
    /// Wakes the waiting writes after either is cleared.
    pub(crate) cleared: Notify,
}

/// Where a replica's log stands, as its core sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The replica's epoch.
    pub epoch: Epoch,
    /// Its last entry, committed or not.
    pub last: Slot,
    /// Whether it leads.
    pub is_leader: bool,
}

types::wire_fields! { LogEnd { epoch, last, is_leader } }

/// Consecutive committed entries.
#[derive(Clone, Debug, Default)]
pub struct CommittedEntries {
    /// Each as the log stores it; [`decode_entry`] reads that. Empty if the log no longer has the first.
    pub records: Vec<Bytes>,
    /// The mass changes among them.
    pub summaries: Vec<Summary>,
    /// `false` if this replica has not executed them all since its start, so that summaries may be missing.
    pub is_summarized: bool,
}

types::wire_fields! { CommittedEntries { records, summaries, is_summarized } }

/// Turns a record of the log into the applier's input. `None` if it is none.
pub fn decode_entry(record: Bytes) -> Option<(Epoch, Content)> {
    Record::from_bytes(record).ok().map(|Record { epoch, entry }| (epoch, content(entry)))
}

/// Converts a log entry to the applier's input.
pub(crate) fn content(entry: Entry) -> Content {
    match entry.kind {
        EntryKind::Noop => Content::Nothing,
        EntryKind::Commands => Content::Commands(entry.payload),
        EntryKind::Membership => Content::Membership(entry.payload),
    }
}

/// A request to the disk thread.
pub(crate) enum LogRequest {
    /// Read records as they are stored.
    Read { first: Slot, last: Slot, bytes_max: u64, reply: oneshot::Sender<Vec<Bytes>> },
    /// The archive has the entries up to this slot.
    Archived(Slot),
    /// A mirror has the entries up to this slot. So many bytes of later ones are kept for it.
    Mirrored { slot: Slot, bytes_max: u64 },
}

/// Runs between two entries. Its argument takes a checkpoint.
pub(crate) type Visit = Box<dyn FnOnce(&dyn Fn() -> Result<Checkpoint, Fatal>) + Send>;

/// The visits that wait for their slots.
#[derive(Default)]
pub(crate) struct Visits(BTreeMap<Slot, Vec<Visit>>);

impl Visits {
    pub(crate) fn add(&mut self, slot: Slot, visit: Visit) {
        self.0.entry(slot).or_default().push(visit);
    }

    pub(crate) fn is_due(&self, slot: Slot) -> bool {
        self.0.first_key_value().is_some_and(|(first, _)| *first <= slot)
    }

    /// The visits for the state at `applied`. Those for earlier slots have missed their state, and are dropped.
    pub(crate) fn take(&mut self, applied: Slot) -> Vec<Visit> {
        let later = self.0.split_off(&applied.next());
        std::mem::replace(&mut self.0, later).remove(&applied).unwrap_or_default()
    }
}

/// What handles share with the disk thread and the machine's driver.
#[derive(Default)]
pub(crate) struct Tap {
    pub(crate) settings: Archiving,
    pub(crate) inboxes: OnceLock<Inboxes>,
    /// The last slot that the disk thread was told is archived.
    pub(crate) archived: Mutex<Slot>,
    /// Whether a compaction waits for the archive.
    pub(crate) is_deferring: AtomicBool,
    summaries: Mutex<RecentSummaries>,
    pub(crate) mirroring: watch::Sender<Option<Arc<Mirroring>>>,
    /// What `mirroring` says, to be read without a lock.
    pub(crate) is_read_only: AtomicBool,
    pub(crate) is_copying: AtomicBool,
}

pub(crate) struct Inboxes {
    pub(crate) visit: Box<dyn Fn(Option<Slot>, Visit) + Send + Sync>,
    pub(crate) disk: Box<dyn Fn(LogRequest) + Send + Sync>,
}

impl Tap {
    /// Publishes what a group stores for a mirror. Returns whether its mode has changed.
    pub(crate) fn publish_mirroring(&self, mirroring: Option<&Arc<Mirroring>>, is_group_0: bool) -> bool {
        let known = self.mirroring.borrow().clone();
        if known.as_ref().map(Arc::as_ptr) == mirroring.map(Arc::as_ptr) {
            return false;
        }
        let [before, mode] = [known.as_ref(), mirroring].map(|it| it.map(|it| it.mode).unwrap_or_default());
        self.is_read_only.store(mode != Mode::Writable, Ordering::Release);
        self.is_copying.store(matches!(mode, Mode::Copying(_)), Ordering::Release);
        if is_group_0 {
            self.settings.is_cluster_read_only.store(mode != Mode::Writable, Ordering::Release);
        }
        self.mirroring.send_replace(mirroring.cloned());
        std::mem::discriminant(&before) != std::mem::discriminant(&mode)
    }

    pub(crate) fn summaries(&self) -> MutexGuard<'_, RecentSummaries> {
        lock(&self.summaries)
    }
}
