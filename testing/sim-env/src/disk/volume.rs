//! One machine's disk: its faults, and what is not yet durable on it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::io;
use std::os::fd::RawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use disk_model::{Faults, Names, Unsynced};
use types::Rng;

pub(crate) struct Volume {
    /// Canonical on the host.
    pub(super) root: PathBuf,
    pub(crate) names: Names,
    pub(crate) faults: Faults,
    pub(super) is_out_of_inodes: bool,
    /// Files with unsynced changes, by simulated inode number. Each is opened anew, so it shares no lock or position with a process.
    dirty: BTreeMap<u64, (File, Unsynced)>,
}

impl Volume {
    pub(super) fn new(directory: &Path) -> io::Result<Volume> {
        let root = directory.canonicalize()?;
        let trash = root.with_extension("removed");
        fs::create_dir_all(&trash)?;
        Ok(Volume {
            names: Names::new(&root, &trash),
            root,
            faults: Faults::default(),
            is_out_of_inodes: false,
            dirty: BTreeMap::new(),
        })
    }

    pub(super) fn dirty(&mut self, inode: u64, fd: RawFd) -> io::Result<&mut (File, Unsynced)> {
        match self.dirty.entry(inode) {
            Entry::Occupied(entry) => Ok(entry.into_mut()),
            Entry::Vacant(entry) => {
                let file = File::options().read(true).write(true).open(super::path_of(fd))?;
                let unsynced = Unsynced::new(&file)?;
                Ok(entry.insert((file, unsynced)))
            }
        }
    }

    pub(super) fn sync_file(&mut self, inode: u64) -> io::Result<()> {
        // After a failed sync Linux marks the pages clean, so a second sync cannot save them.
        if let Some((file, unsynced)) = self.dirty.remove(&inode)
            && self.faults.sync_fails
        {
            unsynced.take_back(&file, true, || true)?;
        }
        self.check_sync()
    }

    pub(super) fn sync_directory(&mut self, path: &Path) -> io::Result<()> {
        self.check_sync()?;
        self.names.sync(path)?;
        self.dirty.retain(|_, (file, _)| file.metadata().is_ok_and(|metadata| metadata.nlink() > 0));
        Ok(())
    }

    pub(super) fn sync_all(&mut self) -> io::Result<()> {
        self.dirty.clear();
        self.names.settle()
    }

    pub(super) fn lose_power(&mut self, rng: &mut Rng) -> io::Result<()> {
        for (file, unsynced) in std::mem::take(&mut self.dirty).into_values() {
            unsynced.lose(&file, rng)?;
        }
        self.names.lose(rng)
    }

    fn check_sync(&self) -> io::Result<()> {
        if self.faults.sync_fails { Err(io::Error::from_raw_os_error(libc::EIO)) } else { Ok(()) }
    }
}
