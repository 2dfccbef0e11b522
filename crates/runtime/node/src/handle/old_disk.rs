//! The repair of a replica whose disk was found to be old.

use std::io;
use std::sync::atomic::Ordering;

use super::Handle;
use crate::old_disk;

impl Handle {
    /// Whether this replica has started on an old copy of its disk, and its repair is not concluded.
    pub fn has_old_disk(&self) -> bool {
        self.shared.has_old_disk.load(Ordering::Relaxed)
    }

    /// Concludes the repair, if the replica votes again. Waits for the disk.
    ///
    /// # Errors
    /// The mark cannot be removed. The next start would then only repeat the repair.
    pub fn conclude_repair_of_disk(&self) -> io::Result<()> {
        if self.has_old_disk() && !self.is_recovering() && !self.has_failed() {
            self.shared.member_dir.as_deref().map_or(Ok(()), old_disk::unmark)?;
            self.shared.has_old_disk.store(false, Ordering::Relaxed);
            tracing::info!(keyspace = self.shared.keyspace, "the replica on the old disk votes again");
        }
        Ok(())
    }
}
