//! [`Durability::Memory`](crate::Durability): entries are acknowledged once the operating system has them.
//!
//! A killed process loses nothing, but a crash of the machine loses the end of the log without a trace. A member that voted as if its
//! log were whole could then elect a leader that lacks committed entries. So the file `member/unsynced` names the boot in which syncs
//! are skipped, and a clean stop removes it. A member that finds another boot there does not vote until a leader has repaired its log.
//! If too few replicas vote to elect a leader, one goes on alone (`keyspaces::power_cut`). So does the only replica of a group.
//!
//! Votes, epochs, truncations and compactions are always synced. So the last readable meta record is the newest, whatever follows it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::Role;
use disk::SyncSwitch;
use storage::LogOp;

use crate::member_file::replace;
use crate::shared::Shared;

const MARKER: &str = "unsynced";
const HOLES: &str = "holes";

/// Decides which writes of a log skip their sync.
pub(crate) struct UnsyncedLog {
    switch: Arc<SyncSwitch>,
    member: PathBuf,
    /// Whether the marker names this boot.
    is_marked: bool,
}

/// Whether the machine went down while the member in this directory skipped syncs.
pub(crate) fn may_have_lost_tail(member: &Path) -> bool {
    match fs::read_to_string(member.join(MARKER)) {
        Ok(boot) => Some(boot) != os::boot_id(),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// How many of the log's `damaged` records a power cut explains. Unsynced sectors reach the disk in any order, so such holes are no sign
/// of a faulty disk. They are found at every start until their segment is deleted, so the file `member/holes` keeps their number.
pub(crate) fn count_holes(member: &Path, damaged: u64) -> u64 {
    let path = member.join(HOLES);
    // Without the file, holes are only reported as damage.
    let known = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    let holes = if may_have_lost_tail(member) { damaged } else { damaged.min(known) };
    if holes != known
        && let Err(error) = replace(member, &path, holes.to_string().as_bytes())
    {
        tracing::warn!(path = %path.display(), "cannot note the holes that a power cut has left in the log: {error}");
    }
    holes
}

/// Accepts the loss of the log's tail, after a repair.
pub(crate) fn forget_lost_tail(member: &Path) -> io::Result<()> {
    match fs::remove_file(member.join(MARKER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| fs::File::open(member)?.sync_all()),
    }
}

/// Makes durable all that has been written to the log in this directory, beside the disk thread.
pub(crate) fn sync_written(member: &Path) -> io::Result<()> {
    if !member.join(MARKER).try_exists()? {
        return Ok(());
    }
    for segment in fs::read_dir(member.join("log"))? {
        match fs::File::open(segment?.path()) {
            // A compaction has removed it, after a durable checkpoint.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => opened?.sync_data()?,
        }
    }
    Ok(())
}

impl UnsyncedLog {
    pub(crate) fn new(switch: Arc<SyncSwitch>, member: &Path) -> UnsyncedLog {
        UnsyncedLog { switch, member: member.to_owned(), is_marked: false }
    }

    /// Sets the switch for a write of `ops`.
    pub(crate) fn before_write(&mut self, ops: &[LogOp], shared: &Shared) -> io::Result<()> {
        // An earlier boot's marker stays until what was lost then is repaired.
        if !self.is_marked && shared.waiting.borrow().is_none() && shared.status().role != Role::Recovering {
            replace(&self.member, &self.member.join(MARKER), os::boot_id().unwrap_or_default().as_bytes())?;
            self.is_marked = true;
        }
        self.switch.set_skips(self.is_marked && ops.iter().all(|op| matches!(op, LogOp::Put(..))));
        Ok(())
    }

    /// Syncs everything, so that the next start may trust the log in any boot.
    pub(crate) fn close(self) -> io::Result<()> {
        self.switch.sync_skipped()?;
        if self.is_marked {
            fs::remove_file(self.member.join(MARKER))?;
            fs::File::open(&self.member)?.sync_all()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_damage_that_was_found_after_a_power_cut_counts_as_holes() {
        let member = tempfile::tempdir().unwrap();
        let member = member.path();
        assert_eq!(count_holes(member, 2), 0);
        fs::write(member.join(MARKER), "an earlier boot").unwrap();
        assert_eq!(count_holes(member, 5), 5);
        forget_lost_tail(member).unwrap();
        assert_eq!([5, 7, 0, 3].map(|damaged| count_holes(member, damaged)), [5, 5, 0, 0]);
    }
}
