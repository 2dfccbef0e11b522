//! Writes a file into a directory whose file system may be unmounted at any moment.
//!
//! `object_store` creates all missing parents. A write under way would thus rebuild a timeline's directory on the bare mount point, and
//! later writes would take that directory for the archive.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

/// Replaces the file atomically and durably. Creates `directory`, but fails with `NotFound` if its parent is missing.
pub(crate) fn replace(
    directory: &Path,
    name: &str,
    parts: impl IntoIterator<Item = io::Result<Bytes>>,
) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Ok(()) => directory.parent().map_or(Ok(()), sync_directory)?,
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    replace_through(directory, directory, name, parts)
}

/// Writes the file in `staging`, and moves it into `directory`. Creates neither.
pub(crate) fn replace_through(
    staging: &Path,
    directory: &Path,
    name: &str,
    parts: impl IntoIterator<Item = io::Result<Bytes>>,
) -> io::Result<()> {
    let (mut file, staged) = create_staged(staging, name)?;
    let written =
        parts.into_iter().try_for_each(|part| file.write_all(&part?)).and_then(|()| file.sync_all());
    // Some network file systems upload a file only when it is closed.
    drop(file);
    if let Err(error) = written.and_then(|()| fs::rename(&staged, directory.join(name))) {
        fs::remove_file(&staged).ok(); // the first error says more
        return Err(error);
    }
    sync_directory(directory)
}

/// The listings of `object_store` skip names that end in `#` and a number.
fn create_staged(directory: &Path, name: &str) -> io::Result<(File, PathBuf)> {
    let mut number = 1_u64;
    loop {
        let path = directory.join(format!("{name}#{number}"));
        match File::create_new(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            created => return Ok((created?, path)),
        }
    }
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_parent_is_not_created() {
        let root = tempfile::tempdir().unwrap();
        let error = replace(&root.path().join("timeline/log"), "1", []).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
        assert_eq!(root.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn a_file_is_replaced_beside_an_attempt_that_hangs() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("index");
        replace(&directory, "1", [Ok("old".into())]).unwrap();
        let (_file, staged) = create_staged(&directory, "1").unwrap();
        replace(&directory, "1", [Ok("new".into())]).unwrap();
        assert_eq!(fs::read(directory.join("1")).unwrap(), b"new");
        assert_eq!(fs::read(staged).unwrap(), b"");
    }
}
