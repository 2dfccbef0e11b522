//! An RDB file on disk that has been verified. Memory holds one piece of it at a time.

use std::io;
use std::ops::Range;
use std::path::Path;

use backup_files::file::unreadable;
use encryption::{FileReader, Keyring};
use redis_machine::{RdbError, RdbFile, RdbTrailer, Setting};
use redis_store::check_databases;
use report::failure::Failure;

use super::dump::Totals;

/// A piece is larger only if one value is.
const PIECE_BYTES: u64 = 8 << 20;
const START_BYTES: u64 = 16;

/// See the module's description.
pub struct DumpFile {
    file: FileReader,
    /// What messages call it.
    pub(super) name: String,
    records: Range<u64>,
    pub(super) totals: Totals,
    /// Why a keyspace with shards cannot take it.
    pub(super) unfit_for_shards: Option<String>,
    /// Whether its pieces lose their expiry times.
    pub(super) is_persistent: bool,
}

/// One pass over a [`DumpFile`].
pub(super) struct Pieces<'a> {
    dump: &'a DumpFile,
    /// Where the next piece begins; `None` after the last.
    offset: Option<u64>,
    current: RdbFile,
    /// They go into the last piece, because a memory limit would get in the way of a full cache.
    settings: Vec<Setting>,
}

impl DumpFile {
    /// Reads and verifies a file.
    ///
    /// # Errors
    /// It cannot be read, is damaged, or holds something that no keyspace takes.
    pub fn read(path: &Path, keys: Option<&Keyring>) -> Result<DumpFile, Failure> {
        let name = path.display().to_string();
        let file = FileReader::open(path, keys).map_err(|error| unreadable(&name, error))?;
        let (records, totals) = (0..file.size(), Totals::default());
        let mut dump = DumpFile { file, name, records, totals, unfit_for_shards: None, is_persistent: false };
        let start = dump.bytes(0..START_BYTES.min(dump.file.size()))?;
        let (records, has_checksum) =
            RdbFile::locate_records(&start, dump.file.size()).map_err(|error| dump.unusable(&error))?;
        dump.records = records;
        let mut totals = Totals { is_verified: has_checksum && dump.verify_checksum()?, ..Totals::default() };
        let (mut pieces, mut unfit_for_shards) = (dump.pieces(), None);
        while let Some(piece) = pieces.next_piece()? {
            totals.add(piece);
            unfit_for_shards = unfit_for_shards.or_else(|| check_databases(piece, true).err());
        }
        Ok(DumpFile { totals, unfit_for_shards, ..dump })
    }

    pub(super) fn pieces(&self) -> Pieces<'_> {
        Pieces {
            dump: self,
            offset: Some(self.records.start),
            current: RdbFile::default(),
            settings: Vec::new(),
        }
    }

    /// `false` if Redis has left the checksum zero.
    fn verify_checksum(&self) -> Result<bool, Failure> {
        // The trailer begins with the last record.
        let (end, mut trailer) = (self.records.end - 1, RdbTrailer::default());
        let stored = self.bytes(end..self.file.size())?;
        if stored[1..].iter().all(|byte| *byte == 0) {
            return Ok(false);
        }
        for start in (0..end).step_by(PIECE_BYTES as usize) {
            trailer.follow(&self.bytes(start..end.min(start + PIECE_BYTES))?);
        }
        if trailer.finish() == stored { Ok(true) } else { Err(self.unusable(&RdbError::Checksum)) }
    }

    fn bytes(&self, range: Range<u64>) -> Result<Vec<u8>, Failure> {
        let read = || {
            let mut bytes = vec![0; usize::try_from(range.end - range.start).map_err(io::Error::other)?];
            self.file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
        };
        read().map_err(|error| unreadable(&self.name, error))
    }

    fn unusable(&self, error: &RdbError) -> Failure {
        Failure::new(format_args!("cannot use {}: {error}", self.name))
    }
}

impl Pieces<'_> {
    pub(super) fn next_piece(&mut self) -> Result<Option<&RdbFile>, Failure> {
        let Some(start) = self.offset else { return Ok(None) };
        let (dump, mut len) = (self.dump, PIECE_BYTES);
        while self.offset == Some(start) {
            let end = start.saturating_add(len).min(dump.records.end);
            let is_last = end == dump.records.end;
            let parsed = self.current.parse_next(dump.bytes(start..end)?.into(), is_last);
            let (piece, whole_len) = parsed.map_err(|error| dump.unusable(&error))?;
            (self.current, self.offset, len) =
                (piece, (!is_last).then_some(start + whole_len as u64), 2 * len);
        }
        self.settings.append(&mut self.current.settings);
        if self.offset.is_none() {
            self.current.settings = std::mem::take(&mut self.settings);
        }
        if dump.is_persistent {
            self.current.remove_expiries().map_err(|error| dump.unusable(&error))?;
        }
        Ok(Some(&self.current))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A string key in RDB's encoding.
    fn record(name: u8, len: u32) -> Vec<u8> {
        [&[0, 1, name, 0x80][..], &len.to_be_bytes(), &vec![name; len as usize]].concat()
    }

    #[test]
    fn a_value_that_is_larger_than_a_piece_is_read_whole_and_damage_is_refused() {
        let (large, mut trailer) = (PIECE_BYTES as u32 + 1, RdbTrailer::default());
        let mut bytes =
            [b"REDIS0010".to_vec(), record(b'a', 5), record(b'b', large), record(b'c', 5)].concat();
        trailer.follow(&bytes);
        bytes.extend(trailer.finish());
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            DumpFile::read(file.path(), None).map(|dump| (dump.totals.keys, dump.totals.is_verified)).ok()
        };
        assert_eq!(read(&bytes), Some((3, true)));
        assert_eq!([read(&bytes[..100]), read(&bytes[..12]), read(b"")], [None; 3]);
    }
}
