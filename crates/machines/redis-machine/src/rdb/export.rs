//! Writes an RDB file that Redis 7.0 loads: one shard's [preamble](Export::preamble), the [keys](Export::into_keys) of every slot, and
//! an [`RdbTrailer`].

use std::ops::Range;

use super::checksum::extend_crc64;
use super::file::SETTING;
use super::input::{kind, opcode};
use super::write::Writer;
use crate::limits::{DATABASES, redis_version};
use crate::memcached;
use crate::reshard::SlotSet;
use crate::state::State;
use crate::store::Entry;

pub(super) const HEADER: &[u8] = b"REDIS0010";
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// A shard's state at one moment. Later writes do not show in it.
#[derive(Debug)]
pub struct Export(pub(crate) State);

/// Follows the bytes of a file, and ends it.
#[derive(Debug, Default)]
pub struct RdbTrailer {
    checksum: u64,
}

impl Export {
    /// The slots that the shard owned; `None` if it has never been resharded.
    pub fn owned(&self) -> Option<&SlotSet> {
        self.0.ownership.as_ref().map(|ownership| &ownership.owned)
    }

    /// Adds the slots whose copy from another shard is complete. Their source may have dropped them already, and until then it keeps
    /// them frozen, so in a cut of all shards this copy is right.
    #[must_use]
    pub fn with_arrived_slots(mut self) -> Export {
        let state = &mut self.0;
        if state.ownership.as_mut().is_some_and(|ownership| ownership.activate_staged()) {
            for (key, entry) in std::mem::take(&mut state.staged).entries().iter() {
                state.databases[0].insert(key, entry.clone());
            }
        }
        self
    }

    /// The start of a file, with functions and settings. They are the same in all shards.
    pub fn preamble(&self) -> Vec<u8> {
        let mut writer = Writer(HEADER.to_vec());
        write_metadata(
            &mut writer,
            "redis-ver",
            redis_version(self.0.version().has(state_machine::Feature::Redis74)),
        );
        for (name, value) in self.0.settings.changed() {
            write_metadata(&mut writer, &format!("{SETTING}{name}"), value);
        }
        for library in self.0.libraries().values() {
            writer.0.push(kind::LIBRARY);
            writer.string(&library.code);
        }
        writer.0
    }

    /// The keys of `slots`, a chunk at a time.
    pub fn into_keys(self, slots: &SlotSet) -> impl Iterator<Item = Vec<u8>> + use<> {
        let mut parts = Vec::new();
        for db in (0..DATABASES).rev() {
            let ranks = slots.ranges().iter().rev().map(|range| self.0.databases[db].ranks_of(*range));
            parts.extend(ranks.filter(|ranks| !ranks.is_empty()).map(|ranks| (db, ranks)));
        }
        std::iter::from_fn(move || {
            let (db, ranks) = parts.last_mut()?;
            let chunk = self.write_chunk(*db, ranks);
            parts.pop_if(|(_, ranks)| ranks.start == ranks.end);
            Some(chunk)
        })
    }

    /// Writes the first keys of `ranks`, and removes them from it.
    fn write_chunk(&self, db: usize, ranks: &mut Range<usize>) -> Vec<u8> {
        let mut writer = Writer(vec![opcode::DATABASE]);
        writer.count(db);
        for (name, entry) in self.0.databases[db].entries().range(ranks.clone()) {
            if writer.0.len() >= CHUNK_BYTES {
                break;
            }
            ranks.start += 1;
            if let Some(expires_ms) = self.expires_ms(db, entry) {
                if expires_ms < self.0.now_ms {
                    continue;
                }
                writer.0.push(opcode::EXPIRY_MS);
                writer.0.extend(expires_ms.to_le_bytes());
            }
            writer.named_value(name, &entry.value);
        }
        writer.0
    }

    /// A file has no record for a delayed `flush_all`, so memcached's items expire at its time at the latest. Other keys keep their
    /// expiry: only a memcached operation starts the flush, and until then Redis clients can read and write them.
    fn expires_ms(&self, db: usize, entry: &Entry) -> Option<i64> {
        match self.0.memcached.flush_at_ms {
            Some(flush_ms) if db == 0 && memcached::is_item(entry) => {
                Some(entry.expires_ms().map_or(flush_ms, |ms| ms.min(flush_ms)))
            }
            _ => entry.expires_ms(),
        }
    }
}

impl RdbTrailer {
    /// Takes the next bytes of the file into account.
    pub fn follow(&mut self, bytes: &[u8]) {
        self.checksum = extend_crc64(self.checksum, bytes);
    }

    /// The last bytes of the file.
    pub fn finish(mut self) -> Vec<u8> {
        self.follow(&[opcode::END]);
        [&[opcode::END][..], &self.checksum.to_le_bytes()].concat()
    }
}

pub(super) fn write_metadata(writer: &mut Writer, name: &str, value: &str) {
    writer.0.push(opcode::METADATA);
    writer.string(name.as_bytes());
    writer.string(value.as_bytes());
}
