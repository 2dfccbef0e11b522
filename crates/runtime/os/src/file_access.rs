//! The files that this process is waiting for, so that another thread can name one whose mount hangs.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;

sim_hooks::process_local! {
    /// Oldest first.
    static PENDING: Mutex<Vec<Pending>> = Mutex::new(Vec::new());
}

#[derive(Clone, PartialEq, Eq)]
struct Pending {
    path: PathBuf,
    since: Instant,
}

/// Runs `access` on a path that the user has named. Meanwhile [`hung_file`] can report that path.
pub fn watched<'a, T>(path: &'a Path, access: impl FnOnce(&'a Path) -> T) -> T {
    let _listed = Listed::new(path);
    access(path)
}

/// The path of the oldest [`watched`] access, if that has lasted for `age_min`.
pub fn hung_file(age_min: Duration) -> Option<PathBuf> {
    lock(&PENDING).first().filter(|it| it.since.elapsed() >= age_min).map(|it| it.path.clone())
}

/// An entry of `PENDING`, until it is dropped.
struct Listed(Pending);

impl Listed {
    fn new(path: &Path) -> Listed {
        let pending = Pending { path: path.to_owned(), since: Instant::now() };
        lock(&PENDING).push(pending.clone());
        Listed(pending)
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        let mut all = lock(&PENDING);
        if let Some(index) = all.iter().position(|it| *it == self.0) {
            all.remove(index);
        }
    }
}
