//! The recent syncs of each group's log. A kept write looks up here which of them it waited for, on this member and on its peers.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use types::sync::lock;

use crate::clock::Tick;

/// Enough for a peer's question to arrive in time at several thousand syncs a second.
const SYNCS_MAX: usize = 1024;

sim_hooks::process_local! {
    static LOGS: Mutex<Vec<Weak<SyncLog>>> = Mutex::new(Vec::new());
}

/// The recent syncs of one consensus group.
#[derive(Debug)]
pub struct SyncLog {
    group: u64,
    pub(crate) keyspace: String,
    /// The start of the sync that is running; 0 if none is.
    running_since: AtomicU64,
    syncs: Mutex<VecDeque<LogSync>>,
}

/// One write and sync of log entries.
#[derive(Clone, Debug)]
pub(crate) struct LogSync {
    pub(crate) slots: RangeInclusive<u64>,
    pub(crate) start: Tick,
    pub(crate) end: Tick,
}

impl SyncLog {
    /// The log of a group, known by the id that all its members use. It can be found until it is dropped.
    pub fn register(group: u64, keyspace: &str) -> Arc<SyncLog> {
        let log = Arc::new(SyncLog {
            group,
            keyspace: keyspace.to_owned(),
            running_since: AtomicU64::new(0),
            syncs: Mutex::default(),
        });
        let mut logs = lock(&LOGS);
        logs.retain(|known| known.strong_count() > 0);
        logs.push(Arc::downgrade(&log));
        log
    }

    /// A sync begins.
    pub fn begin(&self, now: Tick) {
        self.running_since.store(now.0, Ordering::Relaxed);
    }

    /// The sync has ended. It made the entries in `slots` durable, if any.
    pub fn end(&self, now: Tick, slots: Option<RangeInclusive<u64>>) {
        let start = Tick(self.running_since.swap(0, Ordering::Relaxed));
        if let Some(slots) = slots {
            self.push(LogSync { slots, start, end: now });
        }
    }

    pub(crate) fn push(&self, sync: LogSync) {
        let mut syncs = lock(&self.syncs);
        if syncs.len() == SYNCS_MAX {
            syncs.pop_front();
        }
        syncs.push_back(sync);
    }

    pub(crate) fn find(group: u64) -> Option<Arc<SyncLog>> {
        lock(&LOGS).iter().rev().filter_map(Weak::upgrade).find(|log| log.group == group)
    }

    /// The last sync of `slot`, and the one before it.
    pub(crate) fn of_slot(&self, slot: u64) -> Option<(LogSync, Option<LogSync>)> {
        let syncs = lock(&self.syncs);
        let index = syncs.iter().rposition(|sync| sync.slots.contains(&slot))?;
        Some((syncs[index].clone(), index.checked_sub(1).map(|before| syncs[before].clone())))
    }

    pub(crate) fn running_since(&self) -> Option<Tick> {
        Some(Tick(self.running_since.load(Ordering::Relaxed))).filter(|since| since.0 != 0)
    }
}
