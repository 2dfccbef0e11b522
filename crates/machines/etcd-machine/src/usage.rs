//! The size of the store as a quota counts it.
//!
//! The engine's own size will not do: what compaction frees stays in the engine's files until
//! they are merged. So each version of a key is charged once, when it is put, and released when compaction passes the revision that
//! replaced or deleted it.
//!
//! Only puts and lease grants raise the size. A compaction lowers it at once, however far the sweep has come. It is never much more than
//! the engine's size, so bytes that compression saves are not charged (`UsageWithinEngineSize`).
//!
//! Nothing of this is replicated. From version 3 each replica stores its own account (`usage/stored.rs`). Where it has none, as after a
//! checkpoint from a peer, the engine's size stands in until [`crate::Reader::count_usage`] has read the state once.

mod stored;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use state_machine::Feature;
use storage::{AnyEngine, AnyView, Engine, EngineError};
use types::Slot;

use crate::Revision;
use crate::layout::{LATEST, LEASES, VERSIONS, parse_version_key};
use crate::meta::Meta;
use crate::record::{OldPair, Pair};
use crate::store::Store;
use stored::Stored;
use types::sync::lock;

/// Charged for sessions, members, users and roles together. An empty store is not of size 0, as in etcd.
const BASE_BYTES: u64 = 4096;

/// Charged for a version besides its key and value: its revisions, and its row in the history.
const VERSION_BYTES: u64 = 48;

/// Charged for a lease, as in etcd.
const LEASE_BYTES: u64 = 64;

/// Revisions share a bucket of [`History`] until it holds this much. A compaction into the middle of a bucket releases less than this
/// too little.
const BUCKET_BYTES: u64 = 64 << 10;

/// Replaced versions that a count collects before it sorts them into buckets.
const UNSORTED_MAX: usize = 1 << 19;

/// The size of the store as a quota counts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The size.
    pub bytes: u64,
    /// If not, `bytes` is an upper bound, which may include what was freed before the store was opened.
    pub is_counted: bool,
}

/// What one version of a key is charged.
pub(crate) fn version_bytes(key: &[u8], pair: &Pair) -> u64 {
    (key.len() + pair.value.len()) as u64 + VERSION_BYTES
}

/// The running account. Whoever changes the engine's rows holds its lock meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Charged less released. Until `is_counted` it lacks what was there when the account began, and may be negative.
    balance: i64,
    history: History,
    /// The last compaction since the account began.
    compacted: Revision,
    is_counted: bool,
    /// An upper bound on the reported size: the lowest size that the engine has had, plus what was charged since.
    ceiling: u64,
    /// Counts the times that the account began anew, so that a count of an earlier state is dropped.
    generation: u64,
    /// `None` if the engine's rows are not of this account.
    stored: Option<Stored>,
}

/// What a batch changes in the [`Ledger`], in order. It is entered when the batch is written.
#[derive(Debug, Default)]
pub(crate) struct Charges(Vec<Charge>);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Charge {
    /// A revision put versions, and replaced or deleted others.
    Write {
        revision: Revision,
        put_bytes: u64,
        superseded_bytes: u64,
    },
    LeaseGranted,
    LeaseRevoked,
    Compact(Revision),
}

impl Charges {
    pub(crate) fn push(&mut self, charge: Charge) {
        self.0.push(charge);
    }

    /// Moves all into `ledger`.
    pub(crate) fn enter(&mut self, ledger: &mut Ledger) {
        for charge in self.0.drain(..) {
            match charge {
                Charge::Write { revision, put_bytes, superseded_bytes } => {
                    ledger.charge(put_bytes);
                    ledger.supersede(revision, superseded_bytes);
                }
                Charge::LeaseGranted => ledger.charge(LEASE_BYTES),
                Charge::LeaseRevoked => ledger.release(LEASE_BYTES),
                Charge::Compact(revision) => ledger.compact(revision),
            }
        }
    }
}

impl Ledger {
    pub(crate) fn charge(&mut self, bytes: u64) {
        self.balance += bytes.cast_signed();
        self.ceiling += bytes;
    }

    pub(crate) fn release(&mut self, bytes: u64) {
        self.balance -= bytes.cast_signed();
    }

    /// `revision` replaced or deleted versions that were charged `bytes`.
    pub(crate) fn supersede(&mut self, revision: Revision, bytes: u64) {
        self.history.push(revision, bytes);
    }

    pub(crate) fn compact(&mut self, revision: Revision) {
        self.compacted = revision;
        self.stored.iter_mut().for_each(|stored| stored.release_upto(&self.history, revision));
        let bytes = self.history.pop_upto(revision);
        self.release(bytes);
    }

    /// Forgets the account: the engine holds an unknown state of at most `ceiling` bytes.
    pub(crate) fn reset(&mut self, ceiling: u64) {
        *self = Ledger { ceiling, generation: self.generation + 1, ..Ledger::default() };
    }

    /// Adds what was there when the account began.
    fn complete(&mut self, Count { bytes, mut history }: Count) {
        history.0.append(&mut self.history.0);
        self.history = history;
        self.balance += bytes.cast_signed();
        self.is_counted = true;
        self.compact(self.compacted);
    }

    fn usage(&self) -> Usage {
        let balance = if self.is_counted { self.balance.max(0).cast_unsigned() } else { u64::MAX };
        Usage { bytes: BASE_BYTES + balance.min(self.ceiling), is_counted: self.is_counted }
    }
}

/// A [`Ledger`], and its result for those who must not wait for its lock.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    ledger: Mutex<Ledger>,
    /// [`Usage`] in one number: twice the bytes, and one more if it is counted.
    published: AtomicU64,
}

impl Meter {
    /// The engine has just been opened.
    pub(crate) fn open(&self, engine: &AnyEngine, meta: &Meta) {
        self.update(|ledger| {
            ledger.reset(engine.size_bytes());
            ledger.is_counted = meta.applied == Slot::ZERO;
            if meta.active.has(Feature::SeparateValues) {
                ledger.load(&engine.view(), meta.applied).ok(); // or the store is counted
            }
        });
    }

    pub(crate) fn usage(&self) -> Usage {
        let packed = self.published.load(Ordering::Acquire);
        Usage { bytes: packed >> 1, is_counted: packed & 1 == 1 }
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut ledger = lock(&self.ledger);
        let result = change(&mut ledger);
        self.publish(&ledger);
        result
    }

    /// Lowers the ceiling to the engine's current size. Skipped while the engine is being written.
    pub(crate) fn measure(&self, engine: &AnyEngine) {
        if let Ok(mut ledger) = self.ledger.try_lock() {
            ledger.ceiling = ledger.ceiling.min(engine.size_bytes());
            self.publish(&ledger);
        }
    }

    /// Counts what the engine holds while writes go on, unless `goes_on` ends it.
    pub(crate) fn count(
        &self,
        view: impl FnOnce() -> AnyView,
        goes_on: impl FnMut() -> bool,
    ) -> Result<(), EngineError> {
        let (view, generation) = self.update(|ledger| {
            ledger.reset(ledger.ceiling);
            (view(), ledger.generation)
        });
        if let Some(count) = Count::of(view, goes_on)? {
            self.update(|ledger| {
                if ledger.generation == generation {
                    ledger.complete(count);
                }
            });
        }
        Ok(())
    }

    fn publish(&self, ledger: &MutexGuard<'_, Ledger>) {
        let Usage { bytes, is_counted } = ledger.usage();
        self.published.store(bytes << 1 | u64::from(is_counted), Ordering::Release);
    }
}

/// The charges of replaced and deleted versions in buckets, ascending: compaction at a bucket's revision releases its bytes.
#[derive(Debug, Default)]
struct History(VecDeque<(Revision, u64)>);

impl History {
    fn sorted(mut versions: Vec<(Revision, u64)>) -> History {
        versions.sort_unstable();
        let mut history = History::default();
        versions.into_iter().for_each(|(revision, bytes)| history.push(revision, bytes));
        history
    }

    fn push(&mut self, revision: Revision, bytes: u64) {
        match self.0.back_mut() {
            _ if bytes == 0 => {}
            Some(last) if last.0 == revision || last.1 < BUCKET_BYTES => *last = (revision, last.1 + bytes),
            _ => self.0.push_back((revision, bytes)),
        }
    }

    fn count_upto(&self, revision: Revision) -> usize {
        self.0.partition_point(|(last, _)| *last <= revision)
    }

    fn pop_upto(&mut self, revision: Revision) -> u64 {
        let end = self.count_upto(revision);
        self.0.drain(..end).map(|(_, bytes)| bytes).sum()
    }
}

/// What one state is charged.
struct Count {
    bytes: u64,
    history: History,
}

impl Count {
    /// Reads every pair; `None` if `goes_on` ended it.
    fn of(view: AnyView, mut goes_on: impl FnMut() -> bool) -> Result<Option<Count>, EngineError> {
        let compacted = Meta::load(&view)?.map_or(-1, |meta| meta.compacted);
        let store = Store::new(view);
        let mut bytes = store.scan_all(LEASES).try_fold(0, |sum, row| row.map(|_| sum + LEASE_BYTES))?;
        for row in store.scan_all(LATEST) {
            let (key, pair) = row?;
            bytes += version_bytes(&key, &Pair::decode(pair)?);
            if !goes_on() {
                return Ok(None);
            }
        }
        let (mut versions, mut sorted) = (Vec::new(), 0);
        for row in store.scan_all(VERSIONS) {
            let (key, old) = row?;
            let OldPair { superseded, pair } = OldPair::decode(old)?;
            if superseded > compacted {
                let charged = version_bytes(&parse_version_key(&key)?.0, &pair);
                bytes += charged;
                versions.push((superseded, charged));
            }
            if versions.len() >= sorted + UNSORTED_MAX {
                versions = History::sorted(versions).0.into();
                sorted = versions.len();
            }
            if !goes_on() {
                return Ok(None);
            }
        }
        Ok(Some(Count { bytes, history: History::sorted(versions) }))
    }
}
