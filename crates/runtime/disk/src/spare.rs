//! The next segment of a busy log, filled with zeros on a thread of its own.
//!
//! ```text
//!   prepare ──▶ Filling ──synced──▶ Ready ──renamed to a segment──▶ Gone
//!                  └──────────────────┴── an error, a discard, or a minute without use: removed
//! ```
//!
//! The file never holds data, and its name is no segment's. So a crash at any point leaves nothing that recovery reads, and a failure here
//! only means that the log writes its zeros itself.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use sim_hooks::reached;
use storage::DIRECT_ALIGNMENT;
use types::sync::lock;

const NAME: &str = "spare";

/// A log is busy if it fills half a segment in this time. Any other rarely waits for zeros, and a member may have a thousand of those.
const BUSY_WITHIN: Duration = Duration::from_secs(15);

/// A log that has become idle gives the space back.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// Zeros that are written at a time. The log's own writes may wait behind as many.
const STEP_BYTES: u64 = 256 << 10;

/// The spare file of one directory.
#[derive(Debug)]
pub(crate) struct Spare {
    path: PathBuf,
    /// When the directory last got a file.
    created_at: Instant,
    job: Option<Job>,
}

/// Dropping it removes the file, and ends its thread.
#[derive(Debug)]
struct Job {
    file: Arc<SpareFile>,
    _alive: Sender<()>,
}

#[derive(Debug)]
struct SpareFile {
    path: PathBuf,
    /// Only who sets it to `Gone` touches the name, and under this lock. A late thread therefore never removes a later spare.
    stage: Mutex<Stage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Filling,
    Ready,
    Gone,
}

impl Spare {
    pub(crate) fn new(directory: &Path) -> Spare {
        Spare { path: directory.join(NAME), created_at: Instant::now(), job: None }
    }

    /// Begins to fill a file of `bytes`, if the log is busy, has no spare, and the disk's budget has room for it.
    pub(crate) fn prepare(&mut self, bytes: u64) {
        let has_spare = self.job.as_ref().is_some_and(|job| *lock(&job.file.stage) != Stage::Gone);
        if has_spare || self.created_at.elapsed() > BUSY_WITHIN || budget::disk::shortage(bytes).is_some() {
            return;
        }
        if let Err(error) = self.start(bytes) {
            tracing::debug!(path = %self.path.display(), "no segment is prepared: {error}");
            self.discard();
        }
    }

    /// Gives the spare the name `path`, if it is ready and that name is free. Returns whether it has.
    /// Call it for each new file, since it also notes the time.
    pub(crate) fn take(&mut self, path: &Path) -> bool {
        self.created_at = Instant::now();
        let Some(job) = &self.job else { return false };
        let mut stage = lock(&job.file.stage);
        if *stage != Stage::Ready || !matches!(fs::exists(path), Ok(false)) {
            return false;
        }
        if let Err(error) = fs::rename(&self.path, path) {
            tracing::debug!(path = %self.path.display(), "a prepared segment cannot be used: {error}");
            return false;
        }
        reached!("a log takes a segment that was prepared in the background");
        *stage = Stage::Gone;
        drop(stage);
        self.job = None;
        true
    }

    /// Removes the file, also if an earlier process has left it.
    pub(crate) fn discard(&mut self) {
        self.job = None;
        remove(&self.path);
    }

    fn start(&mut self, bytes: u64) -> io::Result<()> {
        // Opened here, so that the thread creates nothing in a directory that is being removed.
        let file = OpenOptions::new().write(true).create_new(true).open(&self.path)?;
        let direct = os::open_direct(&self.path);
        let spare = Arc::new(SpareFile { path: self.path.clone(), stage: Mutex::new(Stage::Filling) });
        let (alive, ended) = channel();
        self.job = Some(Job { file: spare.clone(), _alive: alive });
        let work = move || spare.fill_and_keep(&file, direct.as_ref(), bytes, &ended);
        std::thread::Builder::new().name("log-spare".into()).spawn(work).map(drop)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.file.abandon();
    }
}

impl SpareFile {
    /// The file stays open until the end, so that this thread frees its space and not the log's.
    fn fill_and_keep(&self, file: &File, direct: Option<&File>, bytes: u64, ended: &Receiver<()>) {
        match self.fill(file, direct, bytes) {
            // It ends early when the job is dropped.
            Ok(()) => ended.recv_timeout(KEPT_FOR).unwrap_or(()),
            Err(error) => tracing::debug!(path = %self.path.display(), "no segment is prepared: {error}"),
        }
        self.abandon();
    }

    fn fill(&self, file: &File, direct: Option<&File>, bytes: u64) -> io::Result<()> {
        let buffer = vec![0; STEP_BYTES as usize + DIRECT_ALIGNMENT];
        let zeros = &buffer[buffer.as_ptr().align_offset(DIRECT_ALIGNMENT)..];
        for at in (0..bytes).step_by(STEP_BYTES as usize) {
            if *lock(&self.stage) == Stage::Gone {
                return Ok(());
            }
            let zeros = &zeros[..STEP_BYTES.min(bytes - at) as usize];
            // Past the system's cache if the device takes it. Otherwise the sync would send all zeros at once, ahead of the log's writes.
            match direct.map(|direct| direct.write_all_at(zeros, at)) {
                Some(Ok(())) => {}
                Some(Err(error)) if error.kind() != io::ErrorKind::InvalidInput => return Err(error),
                Some(Err(_)) | None => file.write_all_at(zeros, at)?,
            }
        }
        file.sync_data()?;
        let mut stage = lock(&self.stage);
        if *stage == Stage::Filling {
            *stage = Stage::Ready;
        }
        Ok(())
    }

    fn abandon(&self) {
        let mut stage = lock(&self.stage);
        if std::mem::replace(&mut *stage, Stage::Gone) != Stage::Gone {
            remove(&self.path);
        }
    }
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), "a prepared segment cannot be removed: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 2 * STEP_BYTES + 512;

    fn ready(directory: &Path) -> Spare {
        let mut spare = Spare::new(directory);
        spare.prepare(BYTES);
        while *lock(&spare.job.as_ref().unwrap().file.stage) == Stage::Filling {
            std::thread::yield_now();
        }
        spare
    }

    #[test]
    fn a_spare_becomes_one_new_file_of_zeros_and_replaces_none() {
        let directory = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| directory.path().join(name));
        fs::write(&old, "data").unwrap();
        let mut spare = ready(directory.path());
        assert!(!spare.take(&old) && spare.take(&new) && !spare.take(&directory.path().join("third")));
        drop(spare);
        assert_eq!(fs::read(&old).unwrap(), b"data");
        assert!(fs::read(&new).unwrap() == vec![0; BYTES as usize]);
    }

    #[test]
    fn no_spare_outlives_its_log_or_the_next_start() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(NAME);
        drop(ready(directory.path()));
        assert!(!path.exists());

        fs::write(&path, "left by a crash").unwrap();
        let mut spare = Spare::new(directory.path());
        assert!(!spare.take(&directory.path().join("new")));
        spare.discard();
        assert!(!path.exists());
    }

    #[test]
    fn a_log_that_grows_slowly_gets_no_spare() {
        let directory = tempfile::tempdir().unwrap();
        let mut spare = Spare::new(directory.path());
        spare.created_at -= 2 * BUSY_WITHIN;
        spare.prepare(BYTES);
        assert!(!directory.path().join(NAME).exists());
    }
}
