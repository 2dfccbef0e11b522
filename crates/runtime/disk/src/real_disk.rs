//! The real disk: one directory, locked against a second process.
//!
//! Whole sectors go straight to the device where the file system lets them: nobody reads the log back soon, and by way of the
//! system's cache a write costs the processor more.

use std::cell::RefCell;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use rustix::fs::FlockOperation;
use storage::{DIRECT_ALIGNMENT, Disk, DiskError, DiskFile};
use types::sync::lock;

use crate::full::retrying;
use crate::hard_links::unshare;
use crate::reclaimer::Reclaimer;
use crate::spare::Spare;
use crate::sync_switch::SyncSwitch;

/// Locked while the directory is in use; its content means nothing.
pub(crate) const LOCK_NAME: &str = "lock";

/// Zeros written at a time when a file grows. They stay in the processor's cache.
const ZEROS_BYTES: usize = 64 << 10;
static ZEROS: [u8; ZEROS_BYTES] = [0; ZEROS_BYTES];

/// What the device wants the places of direct writes to be multiples of. If it wants more, it says so.
const SECTOR_BYTES: usize = 512;

/// Bytes of a direct write at most.
const DIRECT_BYTES_MAX: usize = 1 << 20;

/// Bytes that are sent on their way to the device together while syncs are skipped.
const WRITE_BACK_BYTES: u64 = 1 << 20;

/// A directory that this process alone uses, for as long as the value lives.
#[derive(Debug)]
pub struct RealDisk {
    path: PathBuf,
    directory: File,
    reclaimer: Reclaimer,
    spare: Mutex<Spare>,
    syncs: Arc<SyncSwitch>,
    /// Holds the lock; the system releases it when the process ends, however it ends.
    _lock: File,
}

/// An open file of a [`RealDisk`].
#[derive(Debug)]
pub struct RealFile {
    file: File,
    path: PathBuf,
    /// `None` if the file system has no such thing.
    direct: Option<Direct>,
    /// Whether it has been written since it was opened.
    is_written: bool,
    syncs: Arc<SyncSwitch>,
}

/// The same file, past the system's cache.
#[derive(Debug)]
struct Direct {
    file: File,
}

thread_local! {
    /// Has room for an aligned copy of what is written. One for each file would grow with the number of logs, and with their segments.
    static ALIGNED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenDiskError {
    /// Another process uses it.
    #[error("{path} is in use by another process; stop it, or choose another data directory")]
    InUse {
        /// The directory.
        path: String,
    },
    /// This user may not use it.
    #[error("no permission to use {path}; run as its owner, or choose another data directory")]
    Permission {
        /// The directory or file.
        path: String,
        /// What the file system said.
        #[source]
        source: io::Error,
    },
    /// It cannot be created or opened.
    #[error("cannot use {path} as a data directory")]
    Io {
        /// The directory or file.
        path: String,
        /// What the file system said.
        #[source]
        source: io::Error,
    },
}

impl RealDisk {
    /// Opens directory `path` for this process alone, and creates it if need be (readable by its owner only).
    ///
    /// # Errors
    /// [`OpenDiskError`].
    pub fn open(path: &Path) -> Result<RealDisk, OpenDiskError> {
        create_directories(path).map_err(|source| refused(path, source))?;
        RealDisk::open_existing(path)
    }

    /// As [`open`](RealDisk::open), but a missing directory is an error.
    ///
    /// # Errors
    /// [`OpenDiskError`].
    pub fn open_existing(path: &Path) -> Result<RealDisk, OpenDiskError> {
        let directory = File::open(path).map_err(|source| refused(path, source))?;
        let lock_path = path.join(LOCK_NAME);
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&lock_path)
            .map_err(|source| refused(&lock_path, source))?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(RealDisk {
                path: path.to_owned(),
                directory,
                reclaimer: Reclaimer::default(),
                spare: Mutex::new(Spare::new(path)),
                syncs: Arc::default(),
                _lock: lock,
            }),
            Err(rustix::io::Errno::WOULDBLOCK) => {
                Err(OpenDiskError::InUse { path: path.display().to_string() })
            }
            Err(errno) => Err(refused(&lock_path, errno.into())),
        }
    }

    /// Decides whether the syncs of this disk's files are skipped. At first they are not.
    pub fn sync_switch(&self) -> Arc<SyncSwitch> {
        self.syncs.clone()
    }

    /// The same directory, with the switch that its predecessor had.
    pub(crate) fn with_sync_switch(self, syncs: Arc<SyncSwitch>) -> RealDisk {
        RealDisk { syncs, ..self }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn open_file(
        &self,
        operation: &'static str,
        name: &str,
        options: &OpenOptions,
    ) -> Result<RealFile, DiskError> {
        let path = self.path.join(name);
        match retrying(&path, || options.open(&path)) {
            Ok(file) => {
                let direct = Direct::open(&path);
                Ok(RealFile { file, path, direct, is_written: false, syncs: self.syncs.clone() })
            }
            Err(source) => Err(DiskError::new(operation, path.display(), source)),
        }
    }
}

/// Creates `path` and what is missing above it, each durable in its parent.
pub(crate) fn create_directories(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    create_directories(parent)?;
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        Ok(()) | Err(_) => {}
    }
    File::open(parent)?.sync_all()
}

fn refused(path: &Path, source: io::Error) -> OpenDiskError {
    let path = path.display().to_string();
    match source.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            OpenDiskError::Permission { path, source }
        }
        _ => OpenDiskError::Io { path, source },
    }
}

impl Disk for RealDisk {
    type File = RealFile;

    fn list(&self) -> Result<Vec<String>, DiskError> {
        let failed = |source| DiskError::new("list", self.path.display(), source);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            if entry.file_type().map_err(failed)?.is_file() {
                names.extend(entry.file_name().into_string().ok());
            }
        }
        names.sort();
        Ok(names)
    }

    fn create(&self, name: &str) -> Result<RealFile, DiskError> {
        self.syncs.sync_skipped().map_err(|source| DiskError::new("sync", self.path.display(), source))?;
        self.open_file("create", name, OpenOptions::new().read(true).write(true).create_new(true))
    }

    fn open(&self, name: &str) -> Result<RealFile, DiskError> {
        self.open_file("open", name, OpenOptions::new().read(true).write(true))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let path = self.path.join(name);
        let file = OpenOptions::new().write(true).open(&path);
        fs::remove_file(&path).map_err(|source| DiskError::new("remove", path.display(), source))?;
        if let Ok(file) = file {
            self.reclaimer.take(file);
        }
        Ok(())
    }

    fn sync_dir(&self) -> Result<(), DiskError> {
        self.directory.sync_all().map_err(|source| DiskError::new("sync", self.path.display(), source))
    }

    fn prepare(&self, bytes: u64) {
        // Without syncs, nobody waits for the zeros to reach the device.
        if !self.syncs.skips() {
            lock(&self.spare).prepare(bytes);
        }
    }

    fn create_prepared(&self, name: &str) -> Result<Option<RealFile>, DiskError> {
        self.syncs.sync_skipped().map_err(|source| DiskError::new("sync", self.path.display(), source))?;
        let is_taken = lock(&self.spare).take(&self.path.join(name));
        is_taken.then(|| self.open(name)).transpose()
    }

    fn discard_prepared(&self) {
        lock(&self.spare).discard();
    }
}

impl RealFile {
    /// Before the first write, parts from any hard-linked copy. Later batches would otherwise change the copy's log under its state.
    fn begin_writing(&mut self) -> Result<(), DiskError> {
        if !self.is_written && unshare(&self.path).map_err(self.failed("copy"))? {
            self.file =
                OpenOptions::new().read(true).write(true).open(&self.path).map_err(self.failed("open"))?;
            self.direct = Direct::open(&self.path);
        }
        self.is_written = true;
        Ok(())
    }

    fn failed(&self, operation: &'static str) -> impl Fn(io::Error) -> DiskError {
        move |source| DiskError::new(operation, self.path.display(), source)
    }
}

impl Direct {
    fn open(path: &Path) -> Option<Direct> {
        Some(Direct { file: os::open_direct(path)? })
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        ALIGNED.with_borrow_mut(|buffer| {
            for (piece, at) in bytes.chunks(DIRECT_BYTES_MAX).zip((offset..).step_by(DIRECT_BYTES_MAX)) {
                if piece.as_ptr().addr().is_multiple_of(DIRECT_ALIGNMENT) {
                    self.file.write_all_at(piece, at)?;
                    continue;
                }
                if buffer.len() < piece.len() + DIRECT_ALIGNMENT {
                    *buffer = vec![0; piece.len().next_power_of_two() + DIRECT_ALIGNMENT];
                }
                let start = buffer.as_ptr().align_offset(DIRECT_ALIGNMENT);
                let aligned = &mut buffer[start..start + piece.len()];
                aligned.copy_from_slice(piece);
                self.file.write_all_at(aligned, at)?;
            }
            Ok(())
        })
    }
}

impl DiskFile for RealFile {
    fn size(&self) -> Result<u64, DiskError> {
        self.file.metadata().map(|metadata| metadata.len()).map_err(self.failed("measure"))
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.file.read_exact_at(buf, offset).map_err(self.failed("read"))
    }

    /// Asks the system to forget its clean pages first. It need not; then this reads what it remembers.
    fn read_medium_at(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        // The kernel keeps a page that the range covers only in part, and ARM's pages may have 64 KiB.
        let page_bytes = rustix::param::page_size() as u64;
        let start = offset / page_bytes * page_bytes;
        let len = (offset + buf.len() as u64).next_multiple_of(page_bytes) - start;
        os::evict(&self.file, start, len);
        self.read_at(offset, buf)
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.begin_writing()?;
        let is_whole = bytes.len().is_multiple_of(SECTOR_BYTES) && offset.is_multiple_of(SECTOR_BYTES as u64);
        if self.syncs.skips() {
            // Starts the write-back of each stretch that is complete, so that the next real sync is short.
            let (stretch, next) =
                (offset / WRITE_BACK_BYTES, (offset + bytes.len() as u64) / WRITE_BACK_BYTES);
            if next > stretch {
                os::evict(&self.file, stretch * WRITE_BACK_BYTES, (next - stretch) * WRITE_BACK_BYTES);
            }
        } else if is_whole && let Some(direct) = &self.direct {
            match retrying(&self.path, || direct.write_at(offset, bytes)) {
                // The device's sectors are larger, say.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.direct = None,
                done => return done.map_err(self.failed("write")),
            }
        }
        retrying(&self.path, || self.file.write_all_at(bytes, offset)).map_err(self.failed("write"))
    }

    /// Writes real zeros: space that is merely reserved is marked "unwritten", and every later write into it
    /// would change metadata, which makes its sync about twice as slow.
    fn allocate(&mut self, len: u64) -> Result<(), DiskError> {
        self.begin_writing()?;
        let mut at = self.size()?;
        while at < len {
            let step = (len - at).min(ZEROS_BYTES as u64);
            let zeros = &ZEROS[..usize::try_from(step).unwrap_or(ZEROS_BYTES)];
            retrying(&self.path, || self.file.write_all_at(zeros, at)).map_err(self.failed("write"))?;
            at += step;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.syncs.sync(&self.file).map_err(self.failed("sync"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_in_use_is_refused_until_it_is_free_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a/b");
        let disk = RealDisk::open(&path).unwrap();
        assert!(matches!(RealDisk::open(&path), Err(OpenDiskError::InUse { .. })));
        drop(disk);
        RealDisk::open(&path).unwrap();
    }

    #[test]
    fn a_file_where_the_directory_should_be_is_an_error_that_names_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "x").unwrap();
        let error = RealDisk::open(&path).unwrap_err();
        assert!(error.to_string().contains("file"), "{error}");
    }

    #[test]
    fn files_hold_what_was_written_and_grow_by_zeros() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        let mut file = disk.create("y").unwrap();
        file.allocate(3 * ZEROS_BYTES as u64 / 2).unwrap();
        file.write_at(5, b"abc").unwrap();
        file.sync().unwrap();
        disk.sync_dir().unwrap();
        let mut found = [1; 8];
        disk.open("y").unwrap().read_at(2, &mut found).unwrap();
        assert_eq!(&found, b"\0\0\0abc\0\0");
        let mut from_medium = [1; 8];
        file.read_medium_at(2, &mut from_medium).unwrap();
        assert_eq!(from_medium, found);
        assert_eq!(disk.open("y").unwrap().size().unwrap(), 3 * ZEROS_BYTES as u64 / 2);
        assert!(disk.create("y").is_err());
        assert!(file.read_at(3 * ZEROS_BYTES as u64 / 2 - 1, &mut found).is_err());
        assert_eq!(disk.list().unwrap(), ["lock", "y"]);
    }

    /// Past the cache or through it, whoever reads sees what was written last.
    #[test]
    fn whole_sectors_and_parts_of_them_are_read_back_alike() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = RealDisk::open(directory.path()).unwrap().create("y").unwrap();
        file.allocate(4 << 20).unwrap();
        let mut expected = vec![0; 4 << 20];
        let places = [(512, 512), (512, 3 << 20), (700, 900), (1024, 1024), (3 << 20, 1 << 20), (2048, 512)];
        for (fill, (at, len)) in (1..).zip(places) {
            expected[at..at + len].fill(fill);
            file.write_at(at as u64, &vec![fill; len]).unwrap();
            let mut found = vec![0; expected.len()];
            file.read_at(0, &mut found).unwrap();
            assert!(found == expected, "after write {fill}");
        }
        file.sync().unwrap();
    }

    #[test]
    fn a_hard_linked_copy_does_not_change_with_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(&directory.path().join("log")).unwrap();
        disk.create("y").unwrap().write_at(0, &[1; 1024]).unwrap();
        let (path, copy) = (directory.path().join("log/y"), directory.path().join("copy"));
        fs::hard_link(&path, &copy).unwrap();
        let mut file = disk.open("y").unwrap();
        file.write_at(512, &[2; 512]).unwrap();
        file.write_at(0, &[3]).unwrap();
        assert_eq!(fs::read(&copy).unwrap(), [1; 1024]);
        assert_eq!(fs::read(&path).unwrap(), [&[3][..], &[1; 511], &[2; 512]].concat());
        assert_eq!(disk.list().unwrap(), ["lock", "y"]);
    }

    #[test]
    fn a_log_lives_on_it() {
        let directory = tempfile::tempdir().unwrap();
        let identity = storage::Identity { cluster: 7, node: types::NodeId(1), protocol: 0 };
        let open = || storage::Log::open(RealDisk::open(directory.path()).unwrap(), identity, <_>::default());
        let (mut log, recovery) = open().unwrap();
        assert!(recovery.created);
        log.append(&[storage::LogOp::Put(types::Slot(1), "one".into())]).unwrap();
        log.sync().unwrap();
        drop(log);
        let (log, recovery) = open().unwrap();
        assert_eq!(recovery.records, [types::SlotState::Ok("one".into())]);
        assert_eq!(log.read(types::Slot(1), types::Slot(1), 10).unwrap(), ["one"]);
    }
}
