//! The data directory of `--ephemeral`. A killed cluster cannot remove its own, so the next one does.
//!
//! **Invariant:** a directory that is in use is locked before anything is put into it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use report::failure::Failure;
use report::output;

/// A random number follows it. A process id would repeat, in a container at every start.
const PREFIX: &str = "althing-ephemeral-";
const DIGITS: usize = 16;

/// A directory in memory, removed when dropped.
pub struct MemoryDir {
    pub path: PathBuf,
    _lock: File,
}

impl MemoryDir {
    pub fn create() -> Result<MemoryDir, Failure> {
        // Linux mounts a file system of shared memory here; elsewhere the temporary directory has to do.
        let shared_memory = PathBuf::from("/dev/shm");
        let parent = if shared_memory.is_dir() { shared_memory } else { std::env::temp_dir() };
        MemoryDir::create_in(&parent).map_err(|error| {
            Failure::new(format_args!("cannot create a directory in {}: {error}", parent.display()))
        })
    }

    fn create_in(parent: &Path) -> io::Result<MemoryDir> {
        // What cannot be listed or examined is left alone.
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if let Ok(Some(abandoned)) = MemoryDir::take_over(&entry) {
                drop(abandoned);
            }
        }
        let path = parent.join(format!("{PREFIX}{:0DIGITS$x}", rand::random::<u64>()));
        fs::create_dir(&path)?;
        let lock = File::open(&path)?;
        lock.lock()?;
        Ok(MemoryDir { path, _lock: lock })
    }

    /// `None` unless the entry is this user's directory of a cluster that has ended.
    fn take_over(entry: &fs::DirEntry) -> io::Result<Option<MemoryDir>> {
        let is_number =
            |text: &str| text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !entry.file_name().to_string_lossy().strip_prefix(PREFIX).is_some_and(is_number) {
            return Ok(None);
        }
        let path = entry.path();
        let metadata = entry.metadata()?;
        let is_own = metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw();
        if !is_own || fs::read_dir(&path)?.next().is_none() {
            return Ok(None);
        }
        let lock = File::open(&path)?;
        if lock.try_lock().is_err() {
            return Ok(None);
        }
        Ok(Some(MemoryDir { path, _lock: lock }))
    }
}

impl Drop for MemoryDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            output::warning(format_args!("cannot remove {}: {error}", self.path.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_removes_only_what_a_killed_one_has_left() {
        let parent = tempfile::tempdir().unwrap();
        let running = MemoryDir::create_in(parent.path()).unwrap();
        let [killed, foreign] =
            ["0123456789abcdef", "2"].map(|end| parent.path().join(format!("{PREFIX}{end}")));
        let all = [&running.path, &killed, &foreign];
        all.iter().for_each(|dir| fs::create_dir_all(dir.join("n1")).unwrap());

        let _next = MemoryDir::create_in(parent.path()).unwrap();
        assert_eq!(all.map(|dir| dir.exists()), [true, false, true]);
    }
}
