//! Protects hard-linked copies of a data directory (`cp -al`, rsnapshot) from writes in place.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The name of a copy until it is complete. A crash may leave one, which the next copy replaces.
const DRAFT: &str = "unshare.new";

/// If the file at `path` has another name too, durably replaces it by a copy of its own. Returns whether it did: descriptors that
/// were open then belong to the other name.
///
/// If there is no room for a copy, the file stays shared, with a warning: the member matters more than its backup.
///
/// # Errors
/// The file cannot be examined, or the replacement cannot be made durable.
pub(crate) fn unshare(path: &Path) -> io::Result<bool> {
    if fs::metadata(path)?.nlink() < 2 {
        return Ok(false);
    }
    let draft = path.with_file_name(DRAFT);
    fs::remove_file(&draft).ok(); // it may be hard-linked too
    if let Err(error) = fs::copy(path, &draft).and_then(|_| File::open(&draft)?.sync_all()) {
        tracing::warn!(path = %path.display(), "a hard-linked copy will change with this file, which cannot be copied: {error}");
        fs::remove_file(&draft).ok();
        return Ok(false);
    }
    fs::rename(&draft, path)?;
    File::open(path.with_file_name("."))?.sync_all()?;
    Ok(true)
}
