//! Writes the RDB file with which a follower begins.

use std::sync::Arc;

use super::export::{CHUNK_BYTES, Export, HEADER, RdbTrailer, write_metadata};
use super::input::{kind, opcode};
use super::write::Writer;
use crate::settings::{Policy, Settings};
use crate::store::{Database, Entry, Value};
use crate::usage;

/// Valkey 9 reads hash fields that expire only in a file of its own version.
const VALKEY_9_HEADER: &[u8] = b"VALKEY080";

/// Whose form of hash fields that expire a file has. All else is in the forms of Redis 7.0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RdbDialect {
    /// That of Redis 7.4.
    Redis,
    /// That of Valkey 9.
    Valkey,
}

/// The keys and functions of some shards. It has keys that have expired too, since a follower leaves their removal to its primary.
#[derive(Debug)]
pub struct FollowerSnapshot {
    /// The shards.
    pub shards: Vec<Export>,
    /// What the follower reads.
    pub dialect: RdbDialect,
}

impl FollowerSnapshot {
    /// Whether any field of a hash has an expiry time.
    pub(crate) fn has_expiring_fields(&self) -> bool {
        self.shards.iter().flat_map(|shard| shard.0.databases.iter()).any(Database::has_expiring_fields)
    }

    /// The highest database that has keys.
    pub(crate) fn last_database(&self) -> Option<usize> {
        self.shards
            .iter()
            .filter_map(|shard| shard.0.databases.iter().rposition(|it| !it.entries().is_empty()))
            .max()
    }

    /// The whole file, a chunk at a time. Every call gives the same bytes.
    pub fn chunks(&self) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        let (dialect, mut trailer) = (self.dialect, Some(RdbTrailer::default()));
        let now_ms = self.now_ms();
        let databases = self.shards.iter().flat_map(|shard| {
            let encoder = KeyEncoder { dialect, settings: shard.0.settings.clone(), now_ms };
            shard.0.databases.iter().cloned().enumerate().zip(std::iter::repeat(encoder))
        });
        let keys = Vec::from_iter(databases).into_iter().flat_map(|((db, database), encoder)| {
            let mut rank = 0;
            std::iter::from_fn(move || encoder.write_keys(db, &database, &mut rank))
        });
        let mut body = std::iter::once(self.preamble()).chain(keys);
        std::iter::from_fn(move || {
            let Some(chunk) = body.next() else { return trailer.take().map(RdbTrailer::finish) };
            trailer.as_mut()?.follow(&chunk);
            Some(chunk)
        })
    }

    /// The latest of the shards' clocks. Idle times count from it.
    fn now_ms(&self) -> i64 {
        self.shards.iter().map(|shard| shard.0.now_ms).max().unwrap_or(0)
    }

    fn preamble(&self) -> Vec<u8> {
        let needs_valkey_9 = self.dialect == RdbDialect::Valkey && self.has_expiring_fields();
        let mut writer = Writer(if needs_valkey_9 { VALKEY_9_HEADER } else { HEADER }.to_vec());
        if self.shards.iter().any(|shard| shard.0.settings.policy == Policy::Lru) {
            write_metadata(&mut writer, "ctime", &(self.now_ms() / 1000).to_string());
        }
        for library in self.shards.iter().take(1).flat_map(|shard| shard.0.libraries().values()) {
            writer.0.push(kind::LIBRARY);
            writer.string(&library.code);
        }
        writer.0
    }
}

#[derive(Clone)]
struct KeyEncoder {
    dialect: RdbDialect,
    settings: Arc<Settings>,
    now_ms: i64,
}

impl KeyEncoder {
    /// The next keys from `rank` on, which it moves past them.
    fn write_keys(&self, db: usize, database: &Database, rank: &mut usize) -> Option<Vec<u8>> {
        if *rank == database.entries().len() {
            return None;
        }
        let mut writer = Writer(vec![opcode::DATABASE]);
        writer.count(db);
        for (name, entry) in database.entries().range(*rank..usize::MAX) {
            self.write_key(name, entry, &mut writer);
            *rank += 1;
            if writer.0.len() >= CHUNK_BYTES {
                break;
            }
        }
        Some(writer.0)
    }

    fn write_key(&self, name: &[u8], entry: &Entry, writer: &mut Writer) {
        if let Some(expires_ms) = entry.expires_ms() {
            writer.0.push(opcode::EXPIRY_MS);
            writer.0.extend(expires_ms.to_le_bytes());
        }
        self.write_usage(entry, writer);
        match &entry.value {
            Value::Hash(hash) if self.dialect == RdbDialect::Valkey && hash.first_deadline().is_some() => {
                writer.0.push(kind::VALKEY_EXPIRING_HASH);
                writer.string(name);
                writer.count(hash.len());
                for field in hash.listing() {
                    writer.string(&field.name);
                    writer.string(&field.value);
                    writer.0.extend(hash.expires_ms(&field.name).unwrap_or(-1).to_le_bytes());
                }
            }
            value => writer.named_value(name, value),
        }
    }

    /// Without this, a full follower that is promoted would evict keys that are in use as readily as any others.
    fn write_usage(&self, entry: &Entry, writer: &mut Writer) {
        match self.settings.policy {
            Policy::Lru => {
                writer.0.push(opcode::IDLE_TIME);
                writer.count((usage::idle_ms(entry.usage, self.now_ms) / 1000) as usize);
            }
            Policy::Lfu => {
                writer.0.push(opcode::FREQUENCY);
                writer.0.push(usage::frequency(entry.usage, &self.settings, self.now_ms));
            }
            Policy::NoEviction | Policy::Random | Policy::Ttl => {}
        }
    }
}
