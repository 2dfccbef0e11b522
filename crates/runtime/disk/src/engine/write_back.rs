//! Starts write-back of a table while it is being written. Otherwise all of it would reach the disk at once, and delay the log's syncs.

use std::fs::{self, File};
use std::num::NonZeroU64;
use std::path::Path;

/// How much of a table is on its way to the disk.
#[derive(Debug, Default)]
pub(super) struct WriteBack {
    table: Option<File>,
    bytes: u64,
    /// Written since the last time.
    pub(super) waiting_bytes: u64,
}

impl WriteBack {
    /// Sends what the table has grown by. If it has not grown, it is complete, and the next one is the newest in `tables`, where names are
    /// numbers. If anything fails, all goes at the end.
    pub(super) fn go_on(&mut self, tables: &Path) {
        if self.grown().is_none() {
            // Only now: there may be thousands.
            (self.table, self.bytes) = (newest(tables), 0);
        }
        // Who says that it does not need dirty pages has them written; they stay in memory, because they are not clean yet.
        if let (Some(grown), Some(table)) = (self.grown(), &self.table) {
            os::evict(table, self.bytes, grown.get());
            self.bytes += grown.get();
        }
    }

    fn grown(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.table.as_ref()?.metadata().ok()?.len().saturating_sub(self.bytes))
    }
}

fn newest(tables: &Path) -> Option<File> {
    let names = fs::read_dir(tables).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let newest: u64 = names.filter_map(|name| name.to_str()?.parse().ok()).max()?;
    File::open(tables.join(newest.to_string())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_a_table_until_that_is_complete_and_then_the_newest() {
        let directory = tempfile::tempdir().unwrap();
        let mut write_back = WriteBack::default();
        let mut sent_after = |name: &str, bytes: usize| {
            fs::write(directory.path().join(name), vec![1; bytes]).unwrap();
            write_back.go_on(directory.path());
            write_back.bytes
        };
        assert_eq!(sent_after("9", 10_000), 10_000);
        assert_eq!(sent_after("9", 30_000), 30_000);
        assert_eq!(sent_after("no table", 1), 30_000);
        assert_eq!(sent_after("10", 5), 5);
        assert_eq!(sent_after("11", 7), 7);
        assert_eq!(sent_after("11", 9), 9);
    }
}
