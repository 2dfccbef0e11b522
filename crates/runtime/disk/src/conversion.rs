//! Brings a directory under the current key: turns encryption on, or rotates the key.
//!
//! ```text
//!   DIR ──copy──▶ DIR.converting ──sync──▶ the two names are exchanged, atomically ──▶ DIR.converting is removed
//! ```
//!
//! At every moment `DIR` is whole, and is either the old or the new one. `DIR.converting` is never needed: whatever a crash left there
//! is removed at the next start.
//!
//! A copy that cannot be made is postponed to the next start, and `DIR` is used as it is. Refusing to start could leave no way back:
//! other directories of the member may be converted already, and those need the key.

use std::error::Error;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use encryption::{Key, KeyError, Keyring, key_of_directory, mark_directory};
use rustix::fs::{CWD, RenameFlags};
use types::with_sources;

use crate::real_disk::{LOCK_NAME, create_directories};
use crate::room::{SpareBytes, spare_bytes, used_bytes};

const DRAFT_EXTENSION: &str = "converting";

/// What a new file system holds. A disk may be mounted as the log's directory.
const LOST_AND_FOUND: &str = "lost+found";

/// What a directory needs before it is used.
#[derive(Debug)]
pub enum DirectoryState {
    /// Nothing: it is encrypted with this key, or neither is nor should be.
    Ready(Option<Key>),
    /// It must be rewritten.
    Outdated(Conversion),
}

/// The rewriting of one directory.
#[derive(Debug)]
pub struct Conversion {
    /// Its present key, if it has one.
    pub from: Option<Key>,
    /// The key that it gets.
    pub to: Key,
    path: PathBuf,
    spare_bytes: SpareBytes,
}

/// Why a directory is not under the current key. It is never damage.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// Its key is not there; nothing was changed.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The file system refused.
    #[error("cannot {operation} while encrypting {}: {reason}", path.display())]
    Io {
        /// What was tried.
        operation: &'static str,
        /// The directory.
        path: PathBuf,
        /// What the file system said.
        reason: io::Error,
    },
}

impl DirectoryState {
    /// Compares the key of a directory with `keys`. If its key is there, this cleans up after an interrupted conversion, and marks
    /// a new directory. The caller must have excluded other processes.
    ///
    /// # Errors
    /// [`ConversionError`].
    pub fn examine(path: &Path, keys: Option<&Keyring>) -> Result<DirectoryState, ConversionError> {
        let from = key_of_directory(path, keys)?;
        // If it is a symbolic link, what it points to must be replaced, or the old files would stay.
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        remove_draft(&path).map_err(failed("remove the files of an earlier attempt", &path))?;
        let Some(to) = keys.map(Keyring::current).cloned() else { return Ok(DirectoryState::Ready(None)) };
        if from.as_ref().is_some_and(|from| from.id() == to.id()) {
            return Ok(DirectoryState::Ready(Some(to)));
        }
        if mark_if_empty(&path, &to).map_err(failed("mark the directory", &path))? {
            return Ok(DirectoryState::Ready(Some(to)));
        }
        Ok(DirectoryState::Outdated(Conversion { from, to, path, spare_bytes }))
    }
}

impl Conversion {
    /// Replaces the directory by one that `copy` fills, durably, with the same data under the new key. Returns `false` if that is
    /// postponed, because there is no room or `copy` fails.
    ///
    /// # Errors
    /// The directory cannot be replaced where it is, which no later start would change. It is whole in any case.
    pub fn run<E: Error>(&self, copy: impl FnOnce(&Path) -> Result<(), E>) -> Result<bool, ConversionError> {
        let (path, started) = (&self.path, Instant::now());
        // Other keyspaces may be running, and a full disk would end them.
        let (needed, spare) = (used_bytes(path), (self.spare_bytes)(path));
        if needed > spare {
            self.postpone(&format!("a copy needs about {needed} bytes, and the disk has {spare} to spare"));
            return Ok(false);
        }
        tracing::info!(path = %path.display(), old_key = self.old_key(), key = %self.to.id(), "encrypting");
        let replaced = self.replace(copy);
        // It holds the old files now, or else an incomplete copy.
        let removed = remove_draft(path).map_err(failed("remove the old files", path));
        let is_replaced = replaced?;
        removed?;
        if is_replaced {
            tracing::info!(path = %path.display(), elapsed_ms = started.elapsed().as_millis() as u64, "encrypted");
        }
        Ok(is_replaced)
    }

    /// As [`run`](Conversion::run), but returns the key that the directory has afterwards.
    ///
    /// # Errors
    /// As there.
    pub fn run_for_key<E: Error>(
        &self,
        copy: impl FnOnce(&Path) -> Result<(), E>,
    ) -> Result<Option<Key>, ConversionError> {
        Ok(if self.run(copy)? { Some(self.to.clone()) } else { self.from.clone() })
    }

    fn replace<E: Error>(&self, copy: impl FnOnce(&Path) -> Result<(), E>) -> Result<bool, ConversionError> {
        let (path, draft) = (&self.path, draft_of(&self.path));
        let refused = |operation, error: io::Error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                self.postpone(&error.to_string());
                Ok(false)
            }
            _ => Err(failed(operation, path)(error)),
        };
        let created =
            DirBuilder::new().mode(0o700).create(&draft).and_then(|()| mark_directory(&draft, &self.to));
        if let Err(error) = created {
            return refused("create a directory", error);
        }
        if let Err(error) = copy(&draft) {
            self.postpone(&with_sources(&error));
            return Ok(false);
        }
        match rustix::fs::renameat_with(CWD, &draft, CWD, path, RenameFlags::EXCHANGE) {
            Ok(()) => Ok(true),
            Err(errno) => refused("exchange two directories atomically", errno.into()),
        }
    }

    /// Reports that the directory stays as it is for now.
    pub(crate) fn postpone(&self, reason: &str) {
        tracing::error!(
            path = %self.path.display(),
            old_key = self.old_key(),
            "not converted to the current encryption key: {reason}; restart this member once that is resolved"
        );
    }

    fn old_key(&self) -> String {
        self.from.as_ref().map_or_else(|| "none".to_owned(), |key| key.id().to_string())
    }
}

fn draft_of(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{DRAFT_EXTENSION}"));
    name.into()
}

fn remove_draft(path: &Path) -> io::Result<()> {
    let draft = draft_of(path);
    if !draft.exists() {
        return Ok(());
    }
    let parent = File::open(draft.with_file_name("."))?;
    parent.sync_all()?; // an exchange must be durable before the old files go
    fs::remove_dir_all(&draft)?;
    parent.sync_all()
}

fn mark_if_empty(path: &Path, key: &Key) -> io::Result<bool> {
    create_directories(path)?;
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name();
        if name != LOCK_NAME && name != LOST_AND_FOUND {
            return Ok(false);
        }
    }
    mark_directory(path, key).map(|()| true)
}

fn failed(operation: &'static str, path: &Path) -> impl Fn(io::Error) -> ConversionError {
    move |reason| ConversionError::Io { operation, path: path.to_owned(), reason }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// A key file with a key for each letter.
    pub(crate) fn keyring(letters: &str) -> Keyring {
        let lines: Vec<_> =
            letters.chars().map(|letter| format!("{}A=", letter.to_string().repeat(42))).collect();
        lines.join("\n").parse().unwrap()
    }

    /// Every file below `directory`, with its contents.
    pub(crate) fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut found = BTreeMap::new();
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            match path.is_dir() {
                true => found.extend(files(&path)),
                false => drop(found.insert(path.clone(), fs::read(&path).unwrap())),
            }
        }
        found
    }

    pub(crate) fn holds(directory: &Path, text: &str) -> bool {
        files(directory).values().any(|bytes| String::from_utf8_lossy(bytes).contains(text))
    }

    fn outdated(path: &Path) -> Conversion {
        fs::write(path.join("data"), "old").unwrap();
        match DirectoryState::examine(path, Some(&keyring("a"))).unwrap() {
            DirectoryState::Outdated(conversion) => conversion,
            ready => panic!("{ready:?}"),
        }
    }

    fn write_new(draft: &Path) -> Result<(), ConversionError> {
        fs::write(draft.join("data"), "new").map_err(failed("write", draft))
    }

    #[test]
    fn a_failed_copy_is_postponed_and_leaves_the_directory_as_it_was() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("state");
        fs::create_dir(&path).unwrap();
        let (conversion, before) = (outdated(&path), files(root.path()));
        let full = |draft: &Path| {
            write_new(draft).and(Err(failed("write", draft)(io::ErrorKind::StorageFull.into())))
        };
        assert!(conversion.run_for_key(full).unwrap().is_none());
        assert_eq!(files(root.path()), before);
    }

    #[test]
    fn a_copy_without_room_is_not_begun() {
        let root = tempfile::tempdir().unwrap();
        let conversion = Conversion { spare_bytes: |_| 2, ..outdated(root.path()) };
        // Some file systems count a file's blocks only once it is written back.
        fs::write(root.path().join("data"), [1; 10_000]).unwrap();
        File::open(root.path().join("data")).unwrap().sync_all().unwrap();
        assert!(!conversion.run(|_| -> io::Result<()> { panic!("it would fill the disk") }).unwrap());
    }

    #[test]
    fn what_a_crash_leaves_before_or_after_the_exchange_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("state");
        let crash = |left: &str| {
            fs::create_dir(draft_of(&path)).unwrap();
            fs::write(draft_of(&path).join("data"), left).unwrap();
        };
        fs::create_dir(&path).unwrap();
        crash("half");
        outdated(&path).run(write_new).unwrap();
        crash("old");
        let state = DirectoryState::examine(&path, Some(&keyring("a"))).unwrap();
        assert!(matches!(state, DirectoryState::Ready(Some(_))));
        assert_eq!(["half", "old", "new"].map(|text| holds(root.path(), text)), [false, false, true]);
    }

    #[test]
    fn a_new_file_system_needs_no_conversion() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join(LOST_AND_FOUND)).unwrap();
        let state = DirectoryState::examine(root.path(), Some(&keyring("a"))).unwrap();
        assert!(matches!(state, DirectoryState::Ready(Some(_))));
    }

    #[test]
    fn a_symbolic_link_is_followed() {
        let root = tempfile::tempdir().unwrap();
        let (link, target) = (root.path().join("log"), root.path().join("elsewhere"));
        fs::create_dir(&target).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        outdated(&link).run(write_new).unwrap();
        assert!(link.is_symlink() && holds(&target, "new") && !holds(root.path(), "old"));
    }
}
