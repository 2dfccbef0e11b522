//! The directory in which a seed runs.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

const MEMORY_DIR: &str = "/dev/shm";
const ROOM_BYTES_MIN: u64 = 4 << 30;
const PREFIX: &str = "sim-cluster-";
/// Created once the directory is locked.
const MARKER: &str = "locked-while-in-use";

/// Removed when it is dropped, or by a later run if this process is killed.
pub struct Scratch {
    dir: TempDir,
    _lock: File,
}

impl Scratch {
    pub fn new() -> io::Result<Scratch> {
        let parent = parent();
        for entry in fs::read_dir(&parent)?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX) && is_abandoned(&entry.path()) {
                fs::remove_dir_all(entry.path()).ok(); // another run may be removing it
            }
        }
        let dir = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;
        let lock = File::open(&dir)?;
        lock.lock()?;
        File::create(dir.path().join(MARKER))?;
        Ok(Scratch { dir, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// A real disk would only cost time. Containers have little room in memory, though.
fn parent() -> PathBuf {
    let has_room = rustix::fs::statvfs(MEMORY_DIR).is_ok_and(|it| it.f_bavail * it.f_frsize > ROOM_BYTES_MIN);
    if has_room { MEMORY_DIR.into() } else { std::env::temp_dir() }
}

fn is_abandoned(dir: &Path) -> bool {
    dir.join(MARKER).exists() && File::open(dir).is_ok_and(|dir| dir.try_lock().is_ok())
}

pub fn copy_tree(from: &Path, to: &Path) -> anyhow::Result<()> {
    if !from.is_dir() {
        return Ok(fs::write(to, fs::read(from)?)?);
    }
    fs::create_dir(to)?;
    for file in fs::read_dir(from)? {
        let name = file?.file_name();
        copy_tree(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}
