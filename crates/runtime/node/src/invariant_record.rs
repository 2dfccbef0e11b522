//! `broken-invariant`: the last invariant that stopped a replica, kept in its directory.
//!
//! A replica that starts again recovers as after a crash, and may look healthy. This file lets its member report the bug all the
//! same. It is plain text (`docs/internals/state-format.md`) even in an encrypted directory, so an invariant's detail must never hold
//! a client's keys or values. Older versions ignore the file.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use types::BrokenInvariant;

use crate::member_file::replace;

const NAME: &str = "broken-invariant";

/// How long a record is reported, unless an operator deletes it before.
const REPORTED_DAYS: u64 = 7;

/// An invariant that stopped a replica in an earlier run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvariantRecord {
    broken: BrokenInvariant,
    at: SystemTime,
    path: PathBuf,
}

impl InvariantRecord {
    /// Durably replaces the record in `directory`. A failure is only logged, because the replica stops either way.
    pub fn write(directory: &Path, broken: &BrokenInvariant) {
        let (path, now) = (directory.join(NAME), timing::unix_now());
        let text = format!("{}\n{}\n{}\n", now.as_secs(), broken.name, broken.detail);
        if let Err(error) = replace(directory, &path, text.as_bytes()) {
            tracing::warn!(path = %path.display(), "cannot record the broken invariant: {error}");
        }
    }

    /// Reads the record in `directory`. Returns `None` if there is none, or it cannot be understood.
    pub fn read(directory: &Path) -> Option<InvariantRecord> {
        let path = directory.join(NAME);
        let text = fs::read_to_string(&path).ok()?;
        let (seconds, rest) = text.split_once('\n')?;
        let (name, detail) = rest.split_once('\n')?;
        let at = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds.parse().ok()?))?;
        let broken = BrokenInvariant { name: name.to_owned(), detail: detail.trim_end().to_owned() };
        Some(InvariantRecord { broken, at, path })
    }

    /// Whether it should still be reported: it is recent, and its file has not been deleted.
    pub fn is_current(&self) -> bool {
        // The clock may have been set back since.
        let age = self.at.elapsed().unwrap_or_else(|ahead| ahead.duration());
        age < Duration::from_secs(REPORTED_DAYS * 24 * 60 * 60) && self.path.exists()
    }

    /// What happened, for an operator. Call it only for a record that [is current](InvariantRecord::is_current).
    pub fn cause(&self, keyspace: &str) -> String {
        let at = humantime::format_rfc3339_seconds(self.at);
        format!("the replica of keyspace {keyspace} stopped at {at} and has started again: {}", self.broken)
    }

    /// What the operator should do.
    pub fn advice(&self) -> String {
        format!(
            "this is a bug: report it with the member's log from that time, and replace the member if it recurs; it is shown for \
             {REPORTED_DAYS} days, or until you delete {}",
            self.path.display()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_current_until_its_file_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(InvariantRecord::read(directory.path()), None);
        let broken = BrokenInvariant::new("ApplyInOrder", format_args!("slot 7\nafter slot 5"));
        InvariantRecord::write(directory.path(), &broken);
        let record = InvariantRecord::read(directory.path()).unwrap();
        assert_eq!((&record.broken, record.is_current()), (&broken, true));
        fs::remove_file(directory.path().join(NAME)).unwrap();
        assert!(!record.is_current());
    }

    #[test]
    fn an_old_or_damaged_record_is_not_reported() {
        let directory = tempfile::tempdir().unwrap();
        let is_reported = |text: String| {
            fs::write(directory.path().join(NAME), text).unwrap();
            InvariantRecord::read(directory.path()).is_some_and(|record| record.is_current())
        };
        let (now, day) = (SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs(), 24 * 60 * 60);
        let times = [now - 6 * day, now - 8 * day, now + 8 * day, u64::MAX];
        assert_eq!(times.map(|at| is_reported(format!("{at}\nName\ndetail\n"))), [true, false, false, false]);
        assert_eq!(["", "soon\nName\ndetail\n"].map(|text| is_reported(text.to_owned())), [false, false]);
    }
}
