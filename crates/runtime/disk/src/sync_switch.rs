//! Lets the owner of a [`RealDisk`](crate::RealDisk) skip the syncs of some writes.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use types::sync::lock;

/// While it skips, writes go to the system's cache and a file's `sync` returns at once. Creating a file ends the skipping and syncs
/// what was skipped, so only the newest file of a log can lose anything.
#[derive(Debug, Default)]
pub struct SyncSwitch {
    skips: AtomicBool,
    /// The file whose sync was skipped.
    unsynced: Mutex<Option<File>>,
}

impl SyncSwitch {
    /// Whether to skip from now on.
    pub fn set_skips(&self, skips: bool) {
        self.skips.store(skips, Ordering::Relaxed);
    }

    /// Stops skipping, and syncs what was skipped.
    ///
    /// # Errors
    /// The sync failed.
    pub fn sync_skipped(&self) -> io::Result<()> {
        self.set_skips(false);
        self.unsynced().take().map_or(Ok(()), |file| file.sync_data())
    }

    pub(crate) fn skips(&self) -> bool {
        self.skips.load(Ordering::Relaxed)
    }

    /// Syncs `file`, or remembers that this was skipped.
    pub(crate) fn sync(&self, file: &File) -> io::Result<()> {
        if !self.skips() {
            return file.sync_data();
        }
        let mut unsynced = self.unsynced();
        if unsynced.is_none() {
            *unsynced = Some(file.try_clone()?);
        }
        Ok(())
    }

    fn unsynced(&self) -> MutexGuard<'_, Option<File>> {
        lock(&self.unsynced)
    }
}

#[cfg(test)]
mod tests {
    use storage::{Disk, DiskFile};

    use crate::RealDisk;

    #[test]
    fn a_new_file_is_created_only_after_the_skipped_sync() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        let (switch, mut file) = (disk.sync_switch(), disk.create("old").unwrap());
        switch.set_skips(true);
        file.write_at(0, &[1; 512]).and_then(|()| file.sync()).unwrap();
        assert!(switch.unsynced().is_some());
        disk.create("new").unwrap();
        assert!(switch.unsynced().is_none() && !switch.skips());
    }
}
