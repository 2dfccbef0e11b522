//! What this member knows about its clients and their commands.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::ThreadCounter;

use crate::latency::Spikes;
use crate::meter::CommandMeter;
use crate::slow_log::SlowLog;

#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, amount: u64) {
        if amount > 0 {
            self.0.fetch_add(amount, Ordering::Relaxed);
        }
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(crate) struct Statistics {
    pub(crate) commands: CommandMeter,
    pub(crate) connections: Count,
    pub(crate) rejected_connections: Count,
    /// These count keys, of which a command may look up any number.
    pub(crate) hits: ThreadCounter,
    pub(crate) misses: ThreadCounter,
    pub(crate) commands_per_second: Count,
    pub(crate) received_bytes_per_second: Count,
    pub(crate) sent_bytes_per_second: Count,
    /// The error that writes get, while a local replica is full.
    pub(crate) lack_of_room: Mutex<Option<crate::health::LackOfRoom>>,
    /// What holds commands up.
    pub(crate) waits: Mutex<Vec<serving::health::Wait>>,
    pub(crate) slow_log: Mutex<SlowLog>,
    pub(crate) spikes: Spikes,
}

impl Statistics {
    pub(crate) fn new(keyspace: &str) -> Statistics {
        Statistics {
            commands: CommandMeter::new(keyspace),
            connections: Count::default(),
            rejected_connections: Count::default(),
            hits: ThreadCounter::default(),
            misses: ThreadCounter::default(),
            commands_per_second: Count::default(),
            received_bytes_per_second: Count::default(),
            sent_bytes_per_second: Count::default(),
            lack_of_room: Mutex::default(),
            waits: Mutex::default(),
            slow_log: Mutex::default(),
            spikes: Spikes::default(),
        }
    }

    #[inline]
    pub(crate) fn count_lookups(&self, hits: u64, misses: u64) {
        if hits > 0 {
            self.hits.add(hits);
        }
        if misses > 0 {
            self.misses.add(misses);
        }
    }

    /// `CONFIG RESETSTAT`.
    pub(crate) fn reset(&self) {
        self.commands.reset();
        self.connections.set(0);
        self.rejected_connections.set(0);
        self.hits.reset();
        self.misses.reset();
    }
}
