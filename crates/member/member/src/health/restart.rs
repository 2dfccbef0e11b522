//! What a running member does without, and its next start would need: its files, and a configuration that it accepts.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use keyspaces::{DEFAULT, RunningGroup};
use report::failure::Failure;
use serving::health::Condition;
use sim_hooks::{planted, reached};

use crate::Context;

const INTERVAL: Duration = Duration::from_secs(10);

/// The process holds this file open, so no other can get its inode.
const LOCK: &str = "member/log/lock";

/// Reads the configuration as a start would, and changes nothing.
pub type Rehearsal = Box<dyn Fn() -> Result<(), Failure> + Send + Sync>;

/// Keeps the conditions current for the metrics.
pub async fn run(context: Context) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let context = context.clone();
        if let Err(error) = serving::spawn_blocking(move || check(&context)).await {
            tracing::debug!(%error, "cannot check whether the member could restart");
        }
    }
}

/// Looks now, and notes the result as a condition. It reads files.
pub fn check(context: &Context) -> Option<Condition> {
    planted!(RestartIsNotChecked => return None);
    let found = lost_data(context).or_else(|| refused_start(context));
    context.health.state().of_restart.clone_from(&found);
    found
}

/// Tells this data directory from a copy of it.
pub fn inode_of(data_dir: &Path) -> Option<u64> {
    Some(fs::metadata(data_dir.join(LOCK)).ok()?.ino())
}

fn lost_data(context: &Context) -> Option<Condition> {
    let loss =
        loss_in(&context.config.data_dir, context.health.data_inode).or_else(|| lost_replica(context))?;
    reached!("a running member finds that its files are gone");
    Some(Condition::critical(
        "data_files_missing",
        format_args!("{loss}, so a restart would lose what it holds"),
        "stop no member before althing snapshot save has made a backup; then put the files back, or replace such members one at a time",
    ))
}

fn loss_in(data_dir: &Path, inode: Option<u64>) -> Option<String> {
    if is_gone(&data_dir.join("member")) {
        return Some("its data directory is gone".to_owned());
    }
    if let Some(part) =
        ["member/identity", "member/log", "member/state"].iter().find(|it| is_gone(&data_dir.join(it)))
    {
        return Some(format!("{part} is gone from its data directory"));
    }
    if inode.zip(inode_of(data_dir)).is_some_and(|(before, now)| before != now) {
        return Some("its data directory was replaced by another".to_owned());
    }
    let is_other = |entry: io::Result<fs::DirEntry>| {
        entry.is_ok_and(|it| !it.file_name().to_string_lossy().starts_with("log-"))
    };
    let has_no_segment =
        fs::read_dir(data_dir.join("member/log")).is_ok_and(|mut entries| entries.all(is_other));
    has_no_segment.then(|| "the files in member/log are gone from its data directory".to_owned())
}

fn lost_replica(context: &Context) -> Option<String> {
    let catalog = context.keyspaces.catalog();
    let is_lost = |group: &RunningGroup| {
        group.keyspace != DEFAULT
            && catalog.keyspace(&group.keyspace).is_some_and(|keyspace| !keyspace.is_memory_only())
            && is_gone(&group.directory(&context.config.data_dir).join("member/log"))
    };
    let lost = context.keyspaces.groups().into_iter().find(|group| is_lost(group))?;
    // It may just have been stopped and removed.
    let still_runs = context.keyspaces.groups().iter().any(|group| std::sync::Arc::ptr_eq(group, &lost));
    still_runs.then(|| format!("the files of keyspace {} are gone from its data directory", lost.keyspace))
}

/// A file that cannot be examined may still be there.
fn is_gone(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

fn refused_start(context: &Context) -> Option<Condition> {
    let failure = context.health.rehearsal.get()?().err()?;
    // They have a condition of their own.
    if !crate::tls_files::failures(context).is_empty() {
        return None;
    }
    let advice =
        "mend that before the member restarts; althing serve --check with its flags tests the result";
    let condition = Condition::warning("restart_would_fail", "its next start would fail", advice);
    // The refusal may quote the configuration.
    Some(condition.naming(failure.what().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_loss_of_files_is_named() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        for directory in ["member/log", "member/state"] {
            fs::create_dir_all(at(directory)).unwrap();
        }
        for file in ["member/identity", "member/log/log-1", LOCK, "copy"] {
            fs::write(at(file), "").unwrap();
        }
        let inode = inode_of(root.path());
        let loss = || loss_in(root.path(), inode).unwrap_or_default();
        assert_eq!(loss(), "");
        fs::remove_file(at("member/log/log-1")).unwrap();
        assert!(loss().starts_with("the files in member/log are gone"));
        fs::rename(at("copy"), at(LOCK)).unwrap();
        assert!(loss().ends_with("replaced by another"));
        fs::remove_dir(at("member/state")).unwrap();
        assert!(loss().starts_with("member/state is gone"));
        fs::remove_dir_all(at("member")).unwrap();
        assert_eq!(loss(), "its data directory is gone");
    }
}
