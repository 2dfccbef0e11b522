//! What a shard holds besides keys, for `INFO`. No figure takes longer as clients or keys grow.

use crate::clients::Topic;
use crate::reader::StateGuard;

/// Figures of one replica, beyond its [`Statistics`](crate::Statistics), whose encoding earlier releases must decode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Occupancy {
    /// The highest estimate of used memory since this replica was loaded, or since `CONFIG RESETSTAT`.
    pub peak_bytes: u64,
    /// What cached scripts take.
    pub script_bytes: u64,
    /// What libraries of functions take.
    pub function_bytes: u64,
    /// The functions of all libraries.
    pub functions: u64,
    /// Channels with subscribers.
    pub channels: u64,
    /// Patterns with subscribers.
    pub patterns: u64,
    /// Shard channels with subscribers.
    pub shard_channels: u64,
    /// Keys that clients watch.
    pub watched_keys: u64,
    /// Keys that clients wait for.
    pub blocking_keys: u64,
    /// Fields of hashes that were removed because they had expired.
    pub expired_fields: u64,
    /// Scripts that were evicted from the cache.
    pub evicted_scripts: u64,
}

types::wire_fields! {
    Occupancy {
        peak_bytes, script_bytes, function_bytes, functions, channels, patterns, shard_channels, watched_keys, blocking_keys,
        expired_fields, evicted_scripts
    }
}

impl StateGuard<'_> {
    /// What it holds besides keys.
    pub fn occupancy(&self) -> Occupancy {
        let state = &*self.0;
        let subscribed = |topic| state.clients.subscribers(topic).len() as u64;
        Occupancy {
            peak_bytes: state.peak_bytes.max(state.used_memory()),
            script_bytes: state.scripts.size(),
            function_bytes: state.libraries_size(),
            functions: state.libraries().values().map(|library| library.functions.len() as u64).sum(),
            channels: subscribed(Topic::Channel),
            patterns: subscribed(Topic::Pattern),
            shard_channels: subscribed(Topic::ShardChannel),
            watched_keys: state.clients.watched_key_count() as u64,
            blocking_keys: state.clients.blocking_key_count() as u64,
            expired_fields: state.expired_fields,
            evicted_scripts: state.scripts.evicted,
        }
    }
}
