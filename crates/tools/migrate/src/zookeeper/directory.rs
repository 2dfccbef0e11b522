//! Finds the files that hold the latest state, and replays them.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use super::snapshot::Snapshot;
use super::tree::Tree;
use super::{log, snapshot};
use report::failure::Failure;
use report::output;
use types::ColdSort;

/// ZooKeeper keeps its files in this subdirectory of `dataDir` and of `dataLogDir`.
pub(super) const SUBDIRECTORY: &str = "version-2";
/// A zxid is an epoch and a counter.
const COUNTER_BITS: u32 = 32;
const COUNTER_MASK: i64 = (1 << COUNTER_BITS) - 1;
/// Of a new standalone server, and of a new ensemble.
const FIRST_ZXIDS: [i64; 2] = [1, (1 << COUNTER_BITS) + 1];

const USE_ANOTHER: &str = "import the data directory of another server of the ensemble";

/// What the server would have after a restart.
pub(super) struct Recovered {
    pub tree: Tree,
    /// No client of this server has seen a higher one.
    pub zxid: i64,
    pub snapshot: PathBuf,
}

/// A snapshot or a log, with the zxid in its name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DataFile {
    zxid: i64,
    path: PathBuf,
}

pub(super) fn has_data_files(directory: &Path) -> bool {
    ["snapshot", "log"].iter().any(|kind| list(directory, kind).is_ok_and(|files| !files.is_empty()))
}

/// Reads a backup, such as ZooKeeper's command `snapshot` makes.
pub(super) fn snapshot_alone(path: &Path, log_dir: Option<&Path>) -> Result<Recovered, Failure> {
    let named = path.file_name().and_then(|name| zxid_in_name(name.to_str()?, "snapshot"));
    let file = DataFile { zxid: named.unwrap_or(0), path: path.to_owned() };
    let is_beside_logs =
        named.is_some() && list(backup_files::file::parent(path), "log").is_ok_and(|logs| !logs.is_empty());
    if log_dir.is_some() || is_beside_logs {
        return Err(file
            .unusable("the import of one file would leave out the writes in the transaction logs")
            .next("name ZooKeeper's dataDir; to import the snapshot alone, copy it elsewhere"));
    }
    let Snapshot { tree, fuzzy_until } =
        snapshot::read(file.read()?).map_err(|damage| file.unusable(damage))?;
    let zxid = file.zxid.max(fuzzy_until);
    warn_of_later_writes(zxid);
    Ok(Recovered { tree, zxid, snapshot: file.path })
}

pub(super) fn recover(data_dir: &Path, log_dir: Option<&Path>) -> Result<Recovered, Failure> {
    let Some(newest) = list(data_dir, "snapshot")?.pop() else { return logs_alone(data_dir, log_dir) };
    let logs = find_logs(data_dir, log_dir)?;
    let Snapshot { mut tree, fuzzy_until } = snapshot::read(newest.read()?).map_err(|damage| {
        newest
            .unusable(damage)
            .next(format_args!("move it away to start from an older snapshot, or {USE_ANOTHER}"))
    })?;

    // The log that was open when the snapshot began may hold later transactions too.
    let first = logs.iter().rposition(|log| log.zxid <= newest.zxid.saturating_add(1)).unwrap_or(0);
    let mut zxid = newest.zxid;
    for log in &logs[first..] {
        zxid = replay(log, &mut tree, zxid)?;
    }
    if zxid < fuzzy_until {
        let reason = format!("it shows the zxid {fuzzy_until:#x}, but the logs end at {zxid:#x}");
        return Err(newest.unusable(reason).next(format_args!("restore the missing log, or {USE_ANOTHER}")));
    }
    if zxid == newest.zxid {
        warn_of_later_writes(zxid);
    }
    Ok(Recovered { tree, zxid: zxid.max(start_of_current_epoch(data_dir)), snapshot: newest.path })
}

/// ZooKeeper 3.4 writes its first snapshot only after many transactions.
fn logs_alone(data_dir: &Path, log_dir: Option<&Path>) -> Result<Recovered, Failure> {
    let refusal = Failure::new(format_args!(
        "{} has no ZooKeeper snapshot, and the logs do not start with an empty tree",
        data_dir.display()
    ))
    .next("name ZooKeeper's dataDir, and its dataLogDir with --log-dir");
    let logs = find_logs(data_dir, log_dir)?;
    if !logs.first().is_some_and(|first| FIRST_ZXIDS.contains(&first.zxid)) {
        return Err(refusal);
    }
    let (mut tree, mut zxid) = (Tree::of_new_server(), 0);
    for log in &logs {
        zxid = replay(log, &mut tree, zxid)?;
    }
    if tree.has_skipped {
        return Err(refusal);
    }
    output::warning("there is no snapshot, so only what the transaction logs have written is imported");
    Ok(Recovered { tree, zxid: zxid.max(start_of_current_epoch(data_dir)), snapshot: data_dir.to_owned() })
}

/// Oldest first. There may be none only in a `log_dir` that is entirely empty.
fn find_logs(data_dir: &Path, log_dir: Option<&Path>) -> Result<Vec<DataFile>, Failure> {
    let directory = log_dir.unwrap_or(data_dir);
    let mut logs = list(directory, "log")?;
    let is_empty =
        |directory: &Path| fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none());
    if logs.is_empty() && !log_dir.is_some_and(is_empty) {
        return Err(Failure::new(format_args!("{} has no transaction log", directory.display()))
            .next("name ZooKeeper's dataLogDir with --log-dir, or the snapshot's file to import it alone"));
    }
    if let (Some(ignored), Some(last)) = (list(data_dir, "log")?.last(), logs.last())
        && ignored.zxid > last.zxid
    {
        return Err(Failure::new(format_args!(
            "{} is newer than all logs in {}",
            ignored.path.display(),
            directory.display()
        ))
        .next("omit --log-dir"));
    }
    // A crash can leave one behind.
    if let Some(empty) = logs.pop_if(|last| fs::metadata(&last.path).is_ok_and(|file| file.len() == 0)) {
        output::warning(format_args!(
            "{} is empty and is skipped; if a copy has failed, its writes are missing",
            empty.path.display()
        ));
    }
    Ok(logs)
}

fn warn_of_later_writes(zxid: i64) {
    output::warning(format_args!(
        "no transaction log follows the snapshot: writes after zxid {zxid:#x}, if any, are not included"
    ));
}

/// Applies the transactions after `zxid`, and returns the last one's.
fn replay(file: &DataFile, tree: &mut Tree, mut zxid: i64) -> Result<i64, Failure> {
    let log =
        log::read(&file.read()?, file.zxid).map_err(|damage| file.unusable(damage).next(USE_ANOTHER))?;
    if file.zxid > zxid && !follows(file.zxid, zxid) {
        let reason = format!("the transactions between {zxid:#x} and its first are missing");
        return Err(file.unusable(reason).next(format_args!("restore the log before it, or {USE_ANOTHER}")));
    }
    if log.is_torn {
        output::warning(format_args!(
            "{} ends in a partly written record, which is skipped",
            file.path.display()
        ));
    }
    for transaction in log.transactions {
        if transaction.zxid > zxid {
            if !follows(transaction.zxid, zxid) {
                output::warning(format_args!(
                    "{} skips from zxid {zxid:#x} to {:#x}: writes may be missing",
                    file.path.display(),
                    transaction.zxid
                ));
            }
            zxid = transaction.zxid;
            tree.replay(transaction);
        }
    }
    Ok(zxid)
}

/// Whether `next` is the successor of `previous`, or the first zxid of a later epoch.
fn follows(next: i64, previous: i64) -> bool {
    next - 1 == previous || (next & COUNTER_MASK == 1 && next >> COUNTER_BITS > previous >> COUNTER_BITS)
}

/// A new leader shows this zxid to clients before anything is logged. A standalone server has no epoch.
fn start_of_current_epoch(data_dir: &Path) -> i64 {
    let text = fs::read_to_string(files_of(data_dir).join("currentEpoch")).unwrap_or_default();
    i64::from(text.trim().parse::<i32>().unwrap_or(0)) << COUNTER_BITS
}

fn files_of(directory: &Path) -> PathBuf {
    Some(directory.join(SUBDIRECTORY)).filter(|inner| inner.is_dir()).unwrap_or_else(|| directory.to_owned())
}

/// The files `KIND.ZXID`, oldest first.
fn list(directory: &Path, kind: &str) -> Result<Vec<DataFile>, Failure> {
    let unreadable = |error| Failure::new(format_args!("cannot read {}: {error}", directory.display()));
    let mut files = Vec::new();
    for entry in fs::read_dir(files_of(directory)).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        if let Some(zxid) = entry.file_name().to_str().and_then(|name| zxid_in_name(name, kind)) {
            files.push(DataFile { zxid, path: entry.path() });
        }
    }
    files.cold_sort();
    Ok(files)
}

fn zxid_in_name(name: &str, kind: &str) -> Option<i64> {
    let name = name.strip_suffix(".gz").or_else(|| name.strip_suffix(".snappy")).unwrap_or(name);
    let hex = name.strip_prefix(kind)?.strip_prefix('.')?;
    u64::from_str_radix(hex, 16).ok()?.try_into().ok()
}

impl DataFile {
    fn read(&self) -> Result<Vec<u8>, Failure> {
        fs::read(&self.path)
            .map_err(|error| Failure::new(format_args!("cannot read {}: {error}", self.path.display())))
    }

    fn unusable(&self, reason: impl Display) -> Failure {
        Failure::new(format_args!("cannot use {}: {reason}", self.path.display()))
    }
}
