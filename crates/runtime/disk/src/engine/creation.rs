//! Makes the creation of a database atomic. fjall takes many steps for it, and cannot open what an interrupted one leaves.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::verify;
use crate::real_disk::create_directories;

/// fjall's journal. It stays empty, but fjall truncates it when it opens.
pub(super) const JOURNAL: &str = "0.jnl";

/// Exists until the database is complete. Without it, missing files are damage.
const MARKER: &str = "creating";

/// A database that is not complete yet.
pub(super) struct Creation<'a>(&'a Path);

impl Creation<'_> {
    /// Removes what an earlier attempt has left in `path`. Returns `None`, and changes nothing, if a database is there.
    pub(super) fn begin(path: &Path) -> io::Result<Option<Creation<'_>>> {
        let is_complete = path.join("version").try_exists()? && !path.join(MARKER).try_exists()?;
        if is_complete || verify::keyspaces_with_rows(path).next().is_some() {
            return Ok(None);
        }
        create_directories(path)?;
        File::create(path.join(MARKER))?;
        File::open(path)?.sync_all()?;
        for leftover in ["version", JOURNAL, "keyspaces"].map(|name| path.join(name)) {
            if leftover.is_dir() {
                fs::remove_dir_all(leftover)?;
            } else if leftover.exists() {
                fs::remove_file(leftover)?;
            }
        }
        Ok(Some(Creation(path)))
    }

    /// Call this once the database is open, before anything is written to it.
    pub(super) fn finish(self) -> io::Result<()> {
        // fjall does not sync the names of its keyspaces.
        File::open(self.0.join("keyspaces"))?.sync_all()?;
        fs::remove_file(self.0.join(MARKER))?;
        File::open(self.0)?.sync_all()
    }
}
