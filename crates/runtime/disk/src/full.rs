//! Lets the writes of one directory wait while the disk is full, instead of failing. To its replica that is a disk that hangs.
//!
//! Only writes are repeated. A sync that has failed may have dropped data, so it is never tried again.

use std::io;
use std::path::{self, Path};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use types::sync::lock;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

sim_hooks::process_local! {
    static DIRECTORIES: Mutex<Vec<Weak<Path>>> = Mutex::new(Vec::new());
}

/// While this lives, the log and the engine below a directory wait for room. Drop it before joining the threads that write there.
#[derive(Debug)]
pub struct WaitsForRoom {
    _directory: Arc<Path>,
}

impl WaitsForRoom {
    /// Begins that for `directory`.
    pub fn below(directory: &Path) -> WaitsForRoom {
        let directory = absolute(directory);
        let mut directories = lock(&DIRECTORIES);
        directories.retain(|known| known.strong_count() > 0);
        directories.push(Arc::downgrade(&directory));
        WaitsForRoom { _directory: directory }
    }
}

/// Runs `write`, and repeats it while the disk is full if `path` waits for room.
pub(crate) fn retrying<T>(path: &Path, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let is_full =
        |error: &io::Error| matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    let mut outcome = write();
    if outcome.as_ref().is_err_and(is_full) {
        wait(path, &mut || {
            outcome = write();
            !outcome.as_ref().is_err_and(is_full)
        });
    }
    outcome
}

/// Returns once `has_room`, or as soon as `path` does not wait for room.
pub(crate) fn wait(path: &Path, has_room: &mut dyn FnMut() -> bool) {
    let path = absolute(path);
    if !waits(&path) {
        return;
    }
    tracing::error!(path = %path.display(), "the disk is full: this member writes nothing until there is room");
    let _waiting = budget::disk::Waiting::begin();
    while waits(&path) {
        std::thread::sleep(RETRY_INTERVAL);
        if has_room() {
            tracing::info!(path = %path.display(), "the disk has room again");
            return;
        }
    }
}

fn waits(path: &Path) -> bool {
    let directories = lock(&DIRECTORIES);
    directories.iter().filter_map(Weak::upgrade).any(|directory| path.starts_with(directory))
}

fn absolute(path: &Path) -> Arc<Path> {
    path::absolute(path).unwrap_or_else(|_| path.to_owned()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of attempts, if the disk is full for the first and `meanwhile` runs during it.
    fn attempts(path: &str, kind: io::ErrorKind, mut meanwhile: impl FnMut()) -> Option<u32> {
        let mut count = 0;
        let write = || {
            count += 1;
            meanwhile();
            if count == 1 { Err(kind.into()) } else { Ok(count) }
        };
        retrying(Path::new(path), write).ok()
    }

    #[test]
    fn only_a_full_disk_is_waited_for_and_only_where_and_while_that_is_asked_for() {
        let mut waits = Some(WaitsForRoom::below(Path::new("data/member")));
        assert_eq!(attempts("data/member/log/1", io::ErrorKind::StorageFull, || {}), Some(2));
        assert_eq!(attempts("data/member/log/1", io::ErrorKind::ReadOnlyFilesystem, || {}), None);
        assert_eq!(attempts("data/groups/1/member/log/1", io::ErrorKind::StorageFull, || {}), None);
        assert_eq!(attempts("data/member/log/1", io::ErrorKind::StorageFull, || drop(waits.take())), None);
    }
}
