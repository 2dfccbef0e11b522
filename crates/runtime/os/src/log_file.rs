//! A log file that can be rotated: renamed from outside, and then opened again by its path.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

sim_hooks::process_local! {
    static ROTATIONS: AtomicU64 = AtomicU64::new(0);
}

/// A file that is appended to.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    file: File,
    rotations: u64,
}

impl LogFile {
    /// Opens or creates it.
    ///
    /// # Errors
    /// The system refuses.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<LogFile> {
        let (path, rotations) = (path.into(), ROTATIONS.load(Ordering::Relaxed));
        Ok(LogFile { file: File::options().append(true).create(true).open(&path)?, path, rotations })
    }

    /// Has every log file of this process opened again before its next write. Until that succeeds, lines go to the old file.
    pub fn reopen_all() {
        ROTATIONS.fetch_add(1, Ordering::Relaxed);
    }
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.rotations != ROTATIONS.load(Ordering::Relaxed)
            && let Ok(reopened) = LogFile::open(&self.path)
        {
            *self = reopened;
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
