//! The durable copy of a state that lives in memory: one file with the chunks of its latest checkpoint.
//!
//! ```text
//!   state/checkpoint := (length:u32 chunk)*        little-endian; the chunks carry their own checksums, and are sealed if there is a key
//! ```
//!
//! The file is written beside the old one, synced and renamed, so a crash leaves one of the two whole.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use disk::DirectoryState;
use encryption::{Cipher, Key, Keyring};
use state_machine::{Fatal, StagedChunks};
use types::Slot;
use types::sync::lock;

use crate::views::Checkpoint;

const NAME: &str = "checkpoint";
const NAME_UNFINISHED: &str = "checkpoint.new";

/// An optional checkpoint leaves this much of the disk to the logs, whose failed write would end the process.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// The checkpoint file of one replica.
#[derive(Debug)]
pub(crate) struct CheckpointFile {
    directory: PathBuf,
    cipher: Option<Cipher>,
    /// The slot of the last checkpoint saved in this run. Held while saving: an older one must not replace a peer's.
    saved: Mutex<Slot>,
    size_bytes: AtomicU64,
}

/// The chunks of a checkpoint file. They must be requested in order, because the file is read sequentially.
pub(crate) struct SavedChunks {
    file: io::Take<BufReader<File>>,
    cipher: Option<Cipher>,
}

impl CheckpointFile {
    /// Opens or creates `directory`. Returns the chunks of the checkpoint in it, if there is one. A file that is not encrypted with the
    /// current key of `keys` is rewritten first.
    pub(crate) fn open(
        directory: &Path,
        keys: Option<&Keyring>,
    ) -> Result<(CheckpointFile, Option<SavedChunks>), Fatal> {
        let key = match DirectoryState::examine(directory, keys)? {
            DirectoryState::Ready(key) => key,
            DirectoryState::Outdated(conversion) => {
                let (_, chunks) = CheckpointFile::open_with(directory, conversion.from.as_ref())?;
                conversion.run_for_key(|draft| {
                    let (copy, _) = CheckpointFile::open_with(draft, Some(&conversion.to))?;
                    chunks.map_or(Ok(()), |mut chunks| {
                        copy.save(Slot::ZERO, |index| chunks.read_to_copy(index))
                    })
                })?
            }
        };
        CheckpointFile::open_with(directory, key.as_ref())
    }

    fn open_with(
        directory: &Path,
        key: Option<&Key>,
    ) -> Result<(CheckpointFile, Option<SavedChunks>), Fatal> {
        let cipher = || key.map(|key| Cipher::new(key, b"checkpoint"));
        let file = open_in(directory).map_err(failed("read its checkpoint"))?;
        let size_bytes = AtomicU64::new(file.as_ref().map_or(0, io::Take::limit));
        let opened = CheckpointFile {
            directory: directory.to_owned(),
            cipher: cipher(),
            saved: Mutex::default(),
            size_bytes,
        };
        Ok((opened, file.map(|file| SavedChunks { file, cipher: cipher() })))
    }

    /// Durably replaces the file by the checkpoint at `at`, unless it holds a later one. `chunk` returns `None` after the last.
    pub(crate) fn save(
        &self,
        at: Slot,
        chunk: impl FnMut(u64) -> Result<Option<Bytes>, Fatal>,
    ) -> Result<(), Fatal> {
        let mut saved = lock(&self.saved);
        if at < *saved {
            return Ok(());
        }
        let size_bytes = self.replace(chunk).inspect_err(|_| {
            fs::remove_file(self.directory.join(NAME_UNFINISHED)).ok(); // or the next start removes it
        })?;
        *saved = at;
        self.size_bytes.store(size_bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the size of the new file.
    fn replace(&self, mut chunk: impl FnMut(u64) -> Result<Option<Bytes>, Fatal>) -> Result<u64, Fatal> {
        let failed = failed("write its checkpoint");
        let unfinished = self.directory.join(NAME_UNFINISHED);
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&unfinished)
            .map_err(&failed)?;
        let mut size_bytes = 0;
        for index in 0.. {
            let Some(chunk) = chunk(index)? else { break };
            let chunk = seal_chunk(self.cipher.as_ref(), index, chunk);
            size_bytes += append(&mut file, size_bytes, &chunk).map_err(&failed)?;
        }
        file.sync_all().map_err(&failed)?;
        fs::rename(&unfinished, self.directory.join(NAME)).map_err(&failed)?;
        sync_directory(&self.directory).map_err(&failed)?;
        Ok(size_bytes)
    }

    /// As [`save`](CheckpointFile::save), for a checkpoint that nothing depends on. It gives up at `deadline`, or before the disk is full,
    /// and then leaves the old file as it is.
    pub(crate) fn try_save(
        &self,
        mut checkpoint: Checkpoint,
        deadline: Option<Instant>,
    ) -> Result<(), Fatal> {
        let (at, _) = checkpoint.at();
        if at <= *lock(&self.saved) {
            return Ok(());
        }
        let give_up =
            |reason: &str| Err(Fatal { operation: "write its checkpoint", reason: reason.to_owned() });
        self.save(at, |index| match checkpoint.chunk(index)? {
            None => Ok(None),
            Some(_) if deadline.is_some_and(|deadline| Instant::now() >= deadline) => {
                give_up("it takes too long")
            }
            Some(_) if self.free_bytes().is_some_and(|free| free < FREE_BYTES_MIN) => {
                give_up("the disk is nearly full")
            }
            Some((chunk, _)) => Ok(Some(chunk)),
        })
    }

    fn free_bytes(&self) -> Option<u64> {
        let file_system = rustix::fs::statvfs(&self.directory).ok()?;
        Some(file_system.f_bavail.saturating_mul(file_system.f_frsize))
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::Relaxed)
    }
}

impl SavedChunks {
    /// Returns `None` only at the end of the file. An unreadable chunk is an error, so that a partial copy never replaces the file.
    fn read_to_copy(&mut self, index: u64) -> Result<Option<Bytes>, Fatal> {
        if self.file.limit() == 0 {
            return Ok(None);
        }
        self.read(index)
            .map(Some)
            .ok_or_else(|| disk::damaged(format!("chunk {index} of its checkpoint is unreadable")))
    }
}

impl StagedChunks for SavedChunks {
    fn read(&mut self, index: u64) -> Option<Bytes> {
        let mut length = [0; 4];
        self.file.read_exact(&mut length).ok()?;
        let length = u32::from_le_bytes(length);
        if u64::from(length) > self.file.limit() {
            return None;
        }
        let mut chunk = vec![0; length as usize];
        self.file.read_exact(&mut chunk).ok()?;
        open_chunk(self.cipher.as_ref(), index, chunk)
    }
}

/// Encrypts a chunk for storage, if there is a cipher.
pub(crate) fn seal_chunk(cipher: Option<&Cipher>, index: u64, chunk: Bytes) -> Bytes {
    match cipher {
        Some(cipher) => cipher.seal(&index.to_le_bytes(), &chunk).into(),
        None => chunk,
    }
}

/// `None` if the stored chunk fails authentication.
pub(crate) fn open_chunk(cipher: Option<&Cipher>, index: u64, stored: Vec<u8>) -> Option<Bytes> {
    match cipher {
        Some(cipher) => cipher.open(&index.to_le_bytes(), stored).ok(),
        None => Some(stored.into()),
    }
}

fn open_in(directory: &Path) -> io::Result<Option<io::Take<BufReader<File>>>> {
    fs::create_dir_all(directory)?;
    fs::remove_file(directory.join(NAME_UNFINISHED)).ok(); // or there is none
    // A killed process may have renamed the file without syncing. The rename must be durable before the log is compacted up to it.
    sync_directory(directory)?;
    directory.parent().map_or(Ok(()), sync_directory)?;
    match File::open(directory.join(NAME)) {
        Ok(file) => {
            let length = file.metadata()?.len();
            Ok(Some(BufReader::new(file).take(length)))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the number of bytes written. Starts their writeback at once, so that the final sync does not stall the log's syncs.
fn append(file: &mut File, offset: u64, chunk: &[u8]) -> io::Result<u64> {
    let length = u32::try_from(chunk.len()).map_err(io::Error::other)?;
    file.write_all(&length.to_le_bytes())?;
    file.write_all(chunk)?;
    let written = 4 + u64::from(length);
    os::evict(file, offset, written);
    Ok(written)
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn failed(operation: &'static str) -> impl Fn(io::Error) -> Fatal {
    move |error| Fatal { operation, reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_checkpoint_does_not_replace_a_newer_one() {
        let directory = tempfile::tempdir().unwrap();
        let (file, none) = CheckpointFile::open(directory.path(), None).unwrap();
        assert!(none.is_none());
        for (slot, chunk) in [(9, "newer"), (5, "older")] {
            file.save(Slot(slot), |index| Ok((index == 0).then_some(chunk.into()))).unwrap();
        }
        let mut chunks = CheckpointFile::open(directory.path(), None).unwrap().1.unwrap();
        assert_eq!([chunks.read(0), chunks.read(1)], [Some("newer".into()), None]);
    }
}
