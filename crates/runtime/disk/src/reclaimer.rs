//! Frees the space of deleted files in the background.
//!
//! Freeing a log segment takes the kernel tens of milliseconds, and a checkpoint makes dozens obsolete at once. The thread that
//! syncs the log therefore only unlinks a file; this thread truncates it in steps.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::thread;
use std::time::Duration;

use crate::OnDemandThread;

/// What is freed at a time, and the pause after it, in which the disk can do something else.
const STEP_BYTES: u64 = 4 << 20;
const PAUSE: Duration = Duration::from_millis(10);

/// Takes files without names.
#[derive(Debug)]
pub(crate) struct Reclaimer(OnDemandThread<File>);

impl Default for Reclaimer {
    fn default() -> Reclaimer {
        // What cannot be done in steps is done by the system, when the file is closed.
        Reclaimer(OnDemandThread::new("disk-space", |file, _| drop(shrink(&file))))
    }
}

impl Reclaimer {
    /// `file` must be open for writing.
    pub(crate) fn take(&self, file: File) {
        self.0.post(file);
    }
}

fn shrink(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 {
        return Ok(()); // the bytes belong to a hard-linked copy now
    }
    let mut len = metadata.len();
    while len > 0 {
        len = len.saturating_sub(STEP_BYTES);
        file.set_len(len)?;
        thread::sleep(PAUSE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_file_with_another_name_keeps_its_bytes() {
        let directory = tempfile::tempdir().unwrap();
        let (path, copy) = (directory.path().join("x"), directory.path().join("copy"));
        std::fs::write(&path, "bytes").unwrap();
        std::fs::hard_link(&path, &copy).unwrap();
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        shrink(&file).unwrap();
        assert_eq!(std::fs::read(&copy).unwrap(), b"bytes");
    }

    #[test]
    fn the_space_of_a_file_is_freed_soon() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x");
        let file = OpenOptions::new().create_new(true).write(true).open(&path).unwrap();
        file.set_len(3 * STEP_BYTES + 1).unwrap();
        let seen = File::open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        let reclaimer = Reclaimer::default();
        reclaimer.take(file);
        let started = Instant::now();
        while seen.metadata().unwrap().len() > 0 {
            assert!(started.elapsed() < Duration::from_secs(20), "it still takes room");
            thread::sleep(PAUSE);
        }
    }
}
