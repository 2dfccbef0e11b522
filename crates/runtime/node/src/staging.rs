//! Stores the chunks of a checkpoint from a peer until all have arrived.
//!
//! A state on disk is replaced in place. So its chunks stay until the installation has ended, and a start after a crash finishes it.
//! Otherwise the replica could not vote until a leader had sent them again, and if too many could not, there would be no leader.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use budget::memory::{counted, note_loading};
use bytes::Bytes;
use encryption::{Cipher, Keyring};
use state_machine::StagedChunks;
use types::{Epoch, Slot, Wire};

use crate::checkpoint_file::{open_chunk, seal_chunk};
use crate::member_file::replace;

/// How many chunks ahead of the current one are prefetched.
const CHUNKS_AHEAD: u64 = 4;

/// The directory of the chunks, beside that of the state.
pub(crate) const DIRECTORY: &str = "staged";

/// The file that says that the installation has begun. It holds an [`Installation`].
const MARKER: &str = "installing";

/// The last entry that the checkpoint covers.
struct Installation {
    slot: Slot,
    epoch: Epoch,
}

types::wire_fields! { Installation { slot, epoch } }

/// Where chunks from a peer are kept until all are there.
pub(crate) enum Staged {
    /// In files of this directory, named by index; encrypted if there is a cipher.
    Files(PathBuf, Option<Box<Cipher>>),
    /// In memory.
    Memory(BTreeMap<u64, Bytes>),
}

/// The staging directory cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot stage a checkpoint in {path}")]
pub(crate) struct StageError {
    path: String,
    source: io::Error,
}

impl Staged {
    pub(crate) fn files(directory: PathBuf, keys: Option<&Keyring>) -> Staged {
        Staged::Files(directory, keys.map(|keys| Box::new(Cipher::new(keys.current(), b"staged"))))
    }

    pub(crate) fn put(&mut self, index: u64, chunk: Bytes) -> Result<(), StageError> {
        if index == 0 {
            self.clear()?;
        }
        match self {
            Staged::Memory(chunks) => {
                note_loading();
                chunks.insert(index, counted(chunk));
                Ok(())
            }
            Staged::Files(directory, cipher) => {
                let stored = seal_chunk(cipher.as_deref(), index, chunk);
                fs::create_dir_all(&directory)
                    .and_then(|()| stage(&directory.join(index.to_string()), &stored))
                    .map_err(|source| stage_failure(directory, source))
            }
        }
    }

    /// Makes the chunks durable, and notes that the checkpoint at `slot` is about to replace the state.
    pub(crate) fn begin_installation(&self, (slot, epoch): (Slot, Epoch)) -> Result<(), StageError> {
        let Staged::Files(directory, _) = self else { return Ok(()) };
        let marker = Installation { slot, epoch }.to_bytes();
        sync_chunks(directory)
            .and_then(|()| replace(directory, &directory.join(MARKER), &marker))
            .map_err(|source| stage_failure(directory, source))
    }

    /// The last entry of the checkpoint whose installation an earlier run has begun.
    pub(crate) fn begun_installation(&self) -> Option<(Slot, Epoch)> {
        let Staged::Files(directory, _) = self else { return None };
        let Installation { slot, epoch } =
            Wire::from_bytes(fs::read(directory.join(MARKER)).ok()?.into()).ok()?;
        Some((slot, epoch))
    }

    /// Removes all staged chunks, including those that an earlier run left behind.
    pub(crate) fn clear(&mut self) -> Result<(), StageError> {
        match self {
            Staged::Memory(chunks) => chunks.clear(),
            Staged::Files(directory, _) => match fs::remove_dir_all(&directory) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(stage_failure(directory, error));
                }
                _ => {}
            },
        }
        Ok(())
    }
}

impl StagedChunks for Staged {
    fn read(&mut self, index: u64) -> Option<Bytes> {
        match self {
            Staged::Memory(chunks) => chunks.get(&index).cloned(),
            Staged::Files(directory, cipher) => {
                // The system reads ahead within a file, and not from one to the next.
                if let Ok(later) = fs::File::open(directory.join((index + CHUNKS_AHEAD).to_string())) {
                    os::read_ahead(&later);
                }
                open_chunk(cipher.as_deref(), index, fs::read(directory.join(index.to_string())).ok()?)
            }
        }
    }

    fn take(&mut self, index: u64) -> Option<Bytes> {
        match self {
            Staged::Memory(chunks) => chunks.remove(&index),
            Staged::Files(..) => self.read(index),
        }
    }
}

/// Writes a chunk and starts its writeback. Otherwise hundreds of megabytes of dirty pages could pile up and delay the next sync.
fn stage(path: &Path, chunk: &[u8]) -> io::Result<()> {
    let mut file = fs::File::create(path)?;
    file.write_all(chunk)?;
    os::evict(&file, 0, chunk.len() as u64);
    Ok(())
}

fn sync_chunks(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        fs::File::open(entry?.path())?.sync_data()?;
    }
    directory.parent().map_or(Ok(()), |member| fs::File::open(member)?.sync_all())
}

fn stage_failure(directory: &Path, source: io::Error) -> StageError {
    StageError { path: directory.display().to_string(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_a_key_a_staged_chunk_is_unreadable_and_bound_to_its_index() {
        let (directory, keys) =
            (tempfile::tempdir().unwrap(), format!("{}=", "A".repeat(43)).parse().unwrap());
        let path = directory.path().join("staged");
        let mut staged = Staged::files(path.clone(), Some(&keys));
        staged.put(0, "secret".into()).unwrap();
        assert!(!String::from_utf8_lossy(&fs::read(path.join("0")).unwrap()).contains("secret"));
        fs::copy(path.join("0"), path.join("1")).unwrap();
        assert_eq!([staged.read(0), staged.read(1)], [Some("secret".into()), None]);
    }
}
