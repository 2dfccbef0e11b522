//! Keeps the results of TTL checks across a restart of the process, in one numbered file for each check.
//!
//! A result counts only until the machine reboots, because the application that reported it has then ended. So no file needs a sync,
//! and expiry is measured on the clock of that boot, which nobody sets. A file that is missing or damaged leaves its check critical.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use encryption::{FileReader, Keyring};
use etcd_machine::Revision;
use registry_catalog::{Check, CheckKind};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use types::sync::lock;

use super::data_dir::write_private;
use crate::handle::wait_for;
use crate::state::State;

const DIRECTORY: &str = "althing-ttl-results";
/// How long a heartbeat waits for its file. A disk that hangs must not make checks expire.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(250);

/// The contents of one file.
#[derive(Serialize, Deserialize)]
pub(super) struct TtlResult {
    pub check: Check,
    /// By [`os::since_boot`].
    pub expires_at: Duration,
    boot_id: String,
}

/// Writes the files behind the node's rows. Clones share them.
#[derive(Clone)]
pub(super) struct TtlResults {
    files: Arc<Mutex<Files>>,
    /// The local revision up to which the writes have been tried.
    written: watch::Sender<Revision>,
}

struct Files {
    directory: PathBuf,
    keys: Option<Keyring>,
    boot_id: String,
    /// The files' names, by check id.
    numbers: BTreeMap<String, u64>,
    next_number: u64,
    is_failing: bool,
}

impl TtlResults {
    /// Also returns the results that still count for the `defined` checks. `None` if results cannot be kept here.
    pub fn open(
        data_dir: &Path,
        keys: Option<Keyring>,
        defined: &[Check],
    ) -> Option<(TtlResults, Vec<TtlResult>)> {
        let mut files = Files::new(data_dir.join(DIRECTORY), keys, os::boot_id()?);
        match files.load(defined, os::since_boot()) {
            Ok(found) => {
                let files = Arc::new(Mutex::new(files));
                Some((TtlResults { files, written: watch::Sender::default() }, found))
            }
            Err(error) => {
                files.report(Err(error));
                None
            }
        }
    }

    /// Writes what has changed since the state `seen`, until it is dropped.
    pub async fn follow(&self, mut seen: Arc<State>, states: &watch::Sender<Option<Arc<State>>>) {
        self.written.send_replace(seen.revision());
        loop {
            let new = wait_for(states, |state| state.revision() > seen.revision()).await;
            let old = std::mem::replace(&mut seen, new.clone());
            let files = self.files.clone();
            if let Err(error) = serving::spawn_blocking(move || lock(&files).update(&old, &new)).await {
                tracing::warn!(%error, "the results of TTL checks were not written");
            }
            self.written.send_replace(seen.revision());
        }
    }

    /// Waits for the results up to a local revision, unless the disk is slow.
    pub async fn wait(&self, revision: Revision) {
        let mut written = self.written.subscribe();
        tokio::time::timeout(WRITE_WAIT_MAX, written.wait_for(|written| *written >= revision)).await.ok();
    }
}

impl TtlResult {
    fn counts(&self, boot_id: &str, now: Duration) -> bool {
        let CheckKind::Ttl { ttl_ms } = self.check.kind else { return false };
        let left = self.expires_at.saturating_sub(now);
        self.boot_id == boot_id && !left.is_zero() && left <= Duration::from_millis(ttl_ms)
    }
}

impl Files {
    fn new(directory: PathBuf, keys: Option<Keyring>, boot_id: String) -> Files {
        Files { directory, keys, boot_id, numbers: BTreeMap::new(), next_number: 0, is_failing: false }
    }

    /// Returns the results that count, and removes every other file.
    fn load(&mut self, defined: &[Check], now: Duration) -> io::Result<Vec<TtlResult>> {
        fs::create_dir_all(&self.directory)?;
        let mut defined = BTreeMap::from_iter(defined.iter().map(|check| (&check.id, check)));
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if let Some((number, result)) = self.read(&path)
                && result.counts(&self.boot_id, now)
                && let Some(check) = defined.remove(&result.check.id)
                && (&check.instance, &check.kind) == (&result.check.instance, &result.check.kind)
            {
                self.numbers.insert(check.id.clone(), number);
                self.next_number = self.next_number.max(number.saturating_add(1));
                found.push(result);
            } else {
                fs::remove_file(path)?;
            }
        }
        // The current key may be a new one.
        if self.keys.is_some() {
            for result in &found {
                let outcome = self.write(result);
                self.report(outcome);
            }
        }
        Ok(found)
    }

    /// `None` is no error: a power loss may leave anything in a file that was never synced.
    fn read(&self, path: &Path) -> Option<(u64, TtlResult)> {
        let number = path.file_name()?.to_str()?.parse().ok()?;
        let bytes = FileReader::read_all(path, self.keys.as_ref()).ok()?;
        Some((number, serde_json::from_slice(&bytes).ok()?))
    }

    fn update(&mut self, old: &State, new: &State) {
        for key in new.catalog.checks_changed_since(&old.catalog) {
            let outcome = match new.catalog.check(key).zip(new.ttl_expiries.get(&key.id)) {
                Some((check, &expires_at)) => {
                    let boot_id = self.boot_id.clone();
                    self.write(&TtlResult { check: Check::clone(check), expires_at, boot_id })
                }
                None if self.numbers.contains_key(&key.id) => self.remove(&key.id),
                None => continue,
            };
            self.report(outcome);
        }
    }

    fn write(&mut self, result: &TtlResult) -> io::Result<()> {
        let number = self.numbers.entry(result.check.id.clone()).or_insert_with(|| {
            self.next_number += 1;
            self.next_number - 1
        });
        let path = self.directory.join(number.to_string());
        let temporary = self.directory.join("tmp");
        let outcome = write_private(&temporary, self.keys.as_ref(), &serde_json::to_vec(result)?)
            .and_then(|_| fs::rename(&temporary, path));
        if outcome.is_err() {
            // The earlier result may be a better one, and must not come back.
            self.remove(&result.check.id)?;
        }
        outcome
    }

    fn remove(&mut self, id: &str) -> io::Result<()> {
        match fs::remove_file(self.directory.join(self.numbers[id].to_string())) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => self.numbers.remove(id),
        };
        Ok(())
    }

    /// Logs the first of a series of failures.
    fn report(&mut self, outcome: io::Result<()>) {
        let was_failing = std::mem::replace(&mut self.is_failing, outcome.is_err());
        if let (false, Err(error)) = (was_failing, outcome) {
            let directory = self.directory.display();
            tracing::warn!(%error, "cannot write to {directory}; a restart may lose the results of TTL checks");
        }
    }
}

#[cfg(test)]
mod tests {
    use registry_catalog::Status;
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn a_result_counts_for_the_same_check_and_boot_until_it_expires() {
        let redefined = Check { kind: CheckKind::Ttl { ttl_ms: 1000 }, ..result().check };
        for (case, boot_id, now, defined, count) in [
            ("a restart", "boot", 99, vec![result().check], 1),
            ("expired", "boot", 100, vec![result().check], 0),
            ("a reboot", "next boot", 99, vec![result().check], 0),
            ("a container with another clock", "boot", 39, vec![result().check], 0),
            ("redefined", "boot", 99, vec![redefined], 0),
            ("deregistered", "boot", 99, vec![], 0),
        ] {
            let (disk, _) = with_result();
            let found = files(&disk, boot_id).load(&defined, Duration::from_secs(now)).unwrap();
            assert_eq!((found.len(), fs::read_dir(&disk).unwrap().count()), (count, count), "{case}");
        }
    }

    #[test]
    fn a_damaged_file_is_dropped() {
        let (disk, _) = with_result();
        fs::write(disk.path().join("0"), "{").unwrap();
        assert!(files(&disk, "boot").load(&[result().check], Duration::from_secs(99)).unwrap().is_empty());
    }

    #[test]
    fn a_failed_write_removes_the_earlier_result() {
        let (disk, mut files) = with_result();
        fs::create_dir(disk.path().join("tmp")).unwrap();
        assert!(files.write(&result()).is_err());
        assert!(!disk.path().join("0").exists());
    }

    fn result() -> TtlResult {
        let kind = CheckKind::Ttl { ttl_ms: 60_000 };
        let check = Check { id: "web".to_owned(), kind, status: Status::Passing, ..Check::default() };
        TtlResult { check, expires_at: Duration::from_secs(100), boot_id: "boot".to_owned() }
    }

    fn files(disk: &TempDir, boot_id: &str) -> Files {
        Files::new(disk.path().to_owned(), None, boot_id.to_owned())
    }

    fn with_result() -> (TempDir, Files) {
        let disk = tempfile::tempdir().unwrap();
        let mut files = files(&disk, "boot");
        files.write(&result()).unwrap();
        (disk, files)
    }
}
