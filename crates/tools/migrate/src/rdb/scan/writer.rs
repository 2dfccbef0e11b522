//! Writes what a scan has read, as changes that only a following keyspace takes. So it cannot overwrite one that was promoted.

use std::collections::BTreeSet;

use bytes::Bytes;
use redis_machine::follow::{Change, Step};
use redis_machine::{Commands, DbKey, DumpedKey, RdbFile};
use report::failure::Failure;

use crate::rdb::Target;
use crate::rdb::feed::send;
use crate::rdb::lineage::{Lineage, describe_key};
use crate::rdb::progress::Progress;
use crate::rdb::upload::upload_keys;

const REQUEST_BYTES: usize = 512 << 10;

/// A larger value is sent in parts.
const VALUE_BYTES_MAX: usize = 4 << 20;

/// An earlier run may have reached only some shards with its last request, which had fewer changes than this.
const OFFSET_GAP: u64 = 1 << 32;

pub(super) struct Writer<'a> {
    target: &'a Target,
    progress: Progress,
    /// Whether this writer found the keyspace empty, and has not finished a copy.
    pub(super) is_new: bool,
    pending: Vec<Change>,
    pending_bytes: usize,
}

impl<'a> Writer<'a> {
    pub(super) async fn open(target: &'a Target) -> Result<Writer<'a>, Failure> {
        let progress = Progress::read(target).await?.unwrap_or_default();
        let is_new = progress.lineages.is_empty();
        Ok(Writer { target, progress, is_new, pending: Vec::new(), pending_bytes: 0 })
    }

    pub(super) fn lineages(&self) -> &[Lineage] {
        &self.progress.lineages
    }

    pub(super) fn has_copied(&self) -> bool {
        self.progress.has_copied
    }

    /// Records the primaries that the copy now stands for.
    pub(super) async fn take_over(&mut self, lineages: Vec<Lineage>) -> Result<(), Failure> {
        if self.is_new {
            send(self.target, Step::Begin).await?;
        }
        self.progress.lineages = lineages;
        self.progress.scan_offset += OFFSET_GAP;
        self.flush().await
    }

    /// Notes how far a primary had come when the next changes had been read.
    pub(super) fn advance(&mut self, index: usize, lineage: &Lineage) {
        self.progress.lineages[index] = lineage.clone();
    }

    pub(super) async fn mark_copied(&mut self) -> Result<(), Failure> {
        (self.progress.has_copied, self.is_new) = (true, false);
        self.flush().await
    }

    /// Gives each key its value, or deletes it.
    pub(super) async fn write(
        &mut self,
        keys: &[DbKey],
        values: &[Option<DumpedKey>],
    ) -> Result<(), Failure> {
        for (DbKey { db, key }, value) in keys.iter().zip(values) {
            match value {
                None => self.push(*db, &[b"del", key]).await?,
                Some(value) if key.len() + value.payload.len() > VALUE_BYTES_MAX => {
                    self.write_in_parts(value).await?
                }
                Some(DumpedKey { expires_ms, payload, .. }) => {
                    let expiry = expires_ms.map_or(0, |ms| ms.max(1)).to_string();
                    self.push(*db, &[b"restore", key, expiry.as_bytes(), payload, b"absttl", b"replace"])
                        .await?;
                }
            }
        }
        self.flush().await
    }

    pub(super) async fn set_libraries(&mut self, libraries: &BTreeSet<Bytes>) -> Result<(), Failure> {
        self.push(0, &[b"function", b"flush"]).await?;
        for code in libraries {
            self.push(0, &[b"function", b"load", code]).await?;
        }
        self.flush().await
    }

    async fn write_in_parts(&mut self, value: &DumpedKey) -> Result<(), Failure> {
        let file = file_of(Some(value))?;
        // Any keyspace takes parts, so this checks that it still follows.
        self.flush().await?;
        upload_keys(self.target, &file, &[&file.keys[0]]).await
    }

    async fn push(&mut self, db: u8, args: &[&[u8]]) -> Result<(), Failure> {
        let mut command = Commands::default();
        command.push(args);
        self.pending_bytes += command.size();
        self.progress.scan_offset += 1;
        self.pending.push(Change { offset: self.progress.scan_offset, db, command });
        if self.pending_bytes >= REQUEST_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        self.pending_bytes = 0;
        send(self.target, Step::Advance(self.progress.scan_position(), std::mem::take(&mut self.pending)))
            .await
    }
}

/// A file with this one key, or with none.
pub(super) fn file_of(value: Option<&DumpedKey>) -> Result<RdbFile, Failure> {
    let Some(value) = value else { return Ok(RdbFile::default()) };
    RdbFile::of_dumps(vec![DumpedKey { name: value.name.clone(), payload: value.payload.clone(), ..*value }])
        .map_err(|error| {
            Failure::new(format_args!("cannot use {}: {error}", describe_key(value.db, &value.name)))
        })
}
