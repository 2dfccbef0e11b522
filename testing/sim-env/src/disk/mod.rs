//! Simulated disks: real directories in which a power loss undoes part of what was not synced.
//!
//! Calls pass through to the host's files, and [`disk_model`] records how to undo them. A sync never reaches the host: it takes
//! simulated time and then drops those records. Files outside every mount have no faults and are always durable.

pub(crate) mod host;
mod machine;
mod volume;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Seek};
use std::os::fd::RawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

pub use disk_model::Faults as DiskFaults;
use types::Rng;

use crate::calls::files::{borrow, close_real};
use crate::kernel;
use volume::Volume;

/// How often a thread that waits for a hung disk or a file lock tries again.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The disks of all machines, and the files that processes have open.
#[derive(Default)]
pub(crate) struct Disks {
    /// By machine.
    volumes: BTreeMap<usize, Volume>,
    /// How often each machine has lost power.
    reboots: BTreeMap<usize, u64>,
    open: BTreeMap<RawFd, OpenFile>,
    /// By the host's inode number, which must not decide any order.
    inodes: BTreeMap<u64, Inode>,
    inode_count: u64,
    /// The name of a directory whose file system does not answer.
    pub(crate) hung_share: Option<&'static str>,
    /// The sorted entries of each open `DIR`, by its address, and how many were read.
    pub(crate) listings: BTreeMap<usize, (Vec<libc::dirent64>, usize)>,
}

#[derive(Clone, Copy)]
struct OpenFile {
    process: usize,
    /// The machine on whose disk it is, if any.
    volume: Option<usize>,
    appends: bool,
}

/// What `stat` reports in place of the host's values.
#[derive(Clone, Copy)]
pub(crate) struct Inode {
    pub(crate) number: u64,
    pub(crate) modified: Duration,
    /// The end of the furthest write. The rest of the file is a hole.
    pub(crate) allocated: u64,
}

impl Disks {
    /// The disk that holds a canonical path.
    pub(crate) fn volume_at(&mut self, path: &Path) -> Option<&mut Volume> {
        self.volumes.values_mut().find(|volume| path.starts_with(&volume.root))
    }

    pub(crate) fn is_out_of_inodes(&self, machine: usize) -> bool {
        self.volumes.get(&machine).is_some_and(|volume| volume.is_out_of_inodes)
    }

    /// The disk that holds an open file.
    pub(crate) fn volume_of(&mut self, fd: RawFd) -> Option<&mut Volume> {
        self.volumes.get_mut(&self.open.get(&fd)?.volume?)
    }

    /// `len` is used only for a file that was not seen before.
    pub(crate) fn inode(&mut self, host_inode: u64, len: u64) -> &mut Inode {
        self.inodes.entry(host_inode).or_insert_with(|| {
            self.inode_count += 1;
            Inode { number: self.inode_count, modified: Duration::ZERO, allocated: len }
        })
    }

    /// The host may have given a new file the inode number of a removed one.
    pub(crate) fn forget_inode(&mut self, path: &Path) -> io::Result<()> {
        self.inodes.remove(&fs::metadata(path)?.ino());
        Ok(())
    }

    pub(crate) fn opened(&mut self, fd: RawFd, process: usize, flags: i32, is_new: bool) -> io::Result<()> {
        let path = fs::read_link(path_of(fd))?;
        let volume = self
            .volumes
            .iter()
            .find(|(_, volume)| path.starts_with(&volume.root))
            .map(|(machine, _)| *machine);
        self.open.insert(fd, OpenFile { process, volume, appends: flags & libc::O_APPEND != 0 });
        if is_new || flags & libc::O_TMPFILE == libc::O_TMPFILE {
            self.forget_inode(&path_of(fd))?;
        }
        if is_new && let Some(volume) = self.volume_of(fd) {
            volume.names.created(&path);
        }
        Ok(())
    }

    pub(crate) fn closed(&mut self, fd: RawFd) {
        self.open.remove(&fd);
    }

    pub(crate) fn duplicated(&mut self, old: RawFd, new: RawFd) {
        if let Some(file) = self.open.get(&old).copied() {
            self.open.insert(new, file);
        }
    }

    /// Closes the files of a process, which releases its locks. What it wrote stays, unsynced.
    pub(crate) fn end_process(&mut self, process: usize) {
        self.open.iter().filter(|(_, file)| file.process == process).for_each(|(fd, _)| close_real(*fd));
        self.open.retain(|_, file| file.process != process);
    }

    pub(crate) fn lose_power(&mut self, machine: usize, rng: &mut Rng) {
        *self.reboots.entry(machine).or_default() += 1;
        if let Some(volume) = self.volumes.get_mut(&machine) {
            volume.lose_power(rng).expect("the host lets us change a mounted directory");
        }
    }

    pub(crate) fn truncate(&mut self, fd: RawFd, len: u64, now: Duration) -> io::Result<()> {
        let metadata = borrow(fd).metadata()?;
        let inode = self.inode(metadata.ino(), metadata.len());
        (inode.modified, inode.allocated) = (now, inode.allocated.min(len));
        let number = inode.number;
        if let Some(volume) = self.volume_of(fd) {
            let (file, unsynced) = volume.dirty(number, fd)?;
            unsynced.remember_tail(file, len)?;
        }
        borrow(fd).set_len(len)
    }

    fn record_write(&mut self, fd: RawFd, offset: Option<u64>, len: u64, now: Duration) -> io::Result<()> {
        let Some(open) = self.open.get(&fd) else { return Ok(()) };
        let metadata = borrow(fd).metadata()?;
        let offset = match offset {
            _ if !metadata.is_file() => return Ok(()),
            _ if open.appends => metadata.len(),
            Some(offset) => offset,
            None => borrow(fd).stream_position()?,
        };
        let Inode { number, allocated, .. } = *self.inode(metadata.ino(), metadata.len());
        let allocated = allocated.min(metadata.len());
        if let Some(volume) = self.volume_of(fd) {
            volume.faults.admit_write((offset + len).saturating_sub(allocated))?;
            let (file, unsynced) = volume.dirty(number, fd)?;
            unsynced.remember(file, offset, len)?;
        }
        self.inodes
            .insert(metadata.ino(), Inode { number, modified: now, allocated: allocated.max(offset + len) });
        Ok(())
    }

    /// Appends `len` zeros at `offset` as a hole, which costs the host no memory. False if that is not the end of a file on a disk.
    pub(crate) fn append_zeros(
        &mut self,
        fd: RawFd,
        offset: u64,
        len: u64,
        now: Duration,
    ) -> io::Result<bool> {
        let metadata = borrow(fd).metadata()?;
        let Some(volume) = self.volume_of(fd).filter(|_| offset == metadata.len()) else { return Ok(false) };
        volume.faults.admit_write(len)?;
        self.truncate(fd, offset + len, now)?;
        self.inode(metadata.ino(), 0).allocated = offset + len;
        Ok(true)
    }
}

/// Delays, refuses or records a write of `len` bytes at the file's position.
pub(crate) fn before_write(fd: RawFd, len: usize) -> Result<(), i32> {
    before_write_at(fd, None, len).map_err(|error| error.raw_os_error().unwrap_or(libc::EIO))
}

pub(crate) fn before_write_at(fd: RawFd, offset: Option<u64>, len: usize) -> io::Result<()> {
    sleep(faults_of(fd).slow);
    kernel::with(|kernel| kernel.disks.record_write(fd, offset, len as u64, kernel.now))
}

/// Blocks while `path` leads through a share that hangs.
pub(crate) fn await_share(path: &Path) {
    while kernel::with(|kernel| kernel.disks.hung_share)
        .is_some_and(|share| path.iter().any(|part| part == share))
    {
        sleep(RETRY_INTERVAL);
    }
}

/// Syncs a file or a directory. The time passes first, so that a crash can come between a write and its sync.
pub(crate) fn sync(fd: RawFd) -> io::Result<()> {
    sleep(kernel::with(|kernel| sync_latency(&mut kernel.rng)) + faults_of(fd).slow);
    while faults_of(fd).hangs {
        sleep(RETRY_INTERVAL);
    }
    kernel::with(|kernel| {
        let metadata = borrow(fd).metadata()?;
        let number = kernel.disks.inode(metadata.ino(), metadata.len()).number;
        match kernel.disks.volume_of(fd) {
            Some(volume) if metadata.is_dir() => volume.sync_directory(&fs::read_link(path_of(fd))?),
            Some(volume) => volume.sync_file(number),
            None => Ok(()),
        }
    })
}

/// A solid-state disk that stalls briefly once in a hundred syncs.
fn sync_latency(rng: &mut Rng) -> Duration {
    let micros_max = if rng.below(100) == 0 { 20_000 } else { 2_000 };
    Duration::from_micros(rng.between(100, micros_max))
}

fn faults_of(fd: RawFd) -> DiskFaults {
    kernel::with(|kernel| kernel.disks.volume_of(fd).map(|volume| volume.faults).unwrap_or_default())
}

/// A path that leads to an open file, even after it was renamed or removed.
pub(crate) fn path_of(fd: RawFd) -> PathBuf {
    format!("/proc/self/fd/{fd}").into()
}
