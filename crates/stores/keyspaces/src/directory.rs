//! `groups/ID/` in a data directory. Each is laid out like the data directory itself, and has a label that names its keyspace.
//!
//! A replica that a move added is in `groups/ID-SERIAL/`, so it never meets the files of an earlier replica of its group.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use keyspace_catalog::{Catalog, GroupId, Keyspace, Replica};
use types::{ColdSort, NodeId};

const GROUPS: &str = "groups";

/// The extension of a directory that is being removed.
const DELETED: &str = "deleted";

/// The file with a keyspace's name and model, a line each. Tools that run without the catalog read it.
const LABEL: &str = "keyspace";

/// A group whose files are in a data directory.
#[derive(Debug)]
pub struct StoredGroup {
    /// Its id.
    pub id: GroupId,
    /// As [`Replica::serial`].
    pub serial: u32,
    /// Its directory.
    pub path: PathBuf,
    /// The name of its keyspace.
    pub keyspace: String,
    /// That keyspace's model.
    pub model: String,
}

/// All groups but group 0 that a member has started, ascending by id.
///
/// # Errors
/// The directory or a label cannot be read.
pub fn stored_groups(data_dir: &Path) -> io::Result<Vec<StoredGroup>> {
    let read = |ReplicaDirectory { group: id, serial, path }| {
        let file = path.join(LABEL);
        let failed =
            |why: &dyn std::fmt::Display| io::Error::other(format!("cannot read {}: {why}", file.display()));
        let label = fs::read_to_string(&file).map_err(|error| failed(&error))?;
        let (keyspace, model) =
            label.trim_end().split_once('\n').ok_or_else(|| failed(&"it needs two lines"))?;
        Ok(StoredGroup { id, serial, path, keyspace: keyspace.to_owned(), model: model.to_owned() })
    };
    let directories = replica_directories(data_dir)?.into_iter();
    directories.filter(|directory| node::holds_member(&directory.path)).map(read).collect()
}

/// The directory of one replica.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaDirectory {
    pub(crate) group: GroupId,
    pub(crate) serial: u32,
    pub(crate) path: PathBuf,
}

pub(crate) fn replica_directory(data_dir: &Path, id: GroupId, serial: u32) -> PathBuf {
    data_dir.join(GROUPS).join(if serial == 0 { id.to_string() } else { format!("{id}-{serial}") })
}

/// The size of the files below `path`. What cannot be read counts as empty.
pub(crate) fn size_bytes(path: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size_bytes(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    fs::read_dir(path).into_iter().flatten().flatten().map(size).sum()
}

/// The directories of all groups but group 0, ascending by id and serial.
pub(crate) fn replica_directories(data_dir: &Path) -> io::Result<Vec<ReplicaDirectory>> {
    let parse = |path: PathBuf| {
        let name = path.file_name()?.to_str()?;
        let (id, serial) = name.split_once('-').unwrap_or((name, "0"));
        Some(ReplicaDirectory { group: GroupId(id.parse().ok()?), serial: serial.parse().ok()?, path })
    };
    let mut directories: Vec<_> = entries(data_dir)?.into_iter().filter_map(parse).collect();
    directories.cold_sort();
    Ok(directories)
}

/// Durably creates the directory of a replica and its label, unless they are there.
pub(crate) fn create(data_dir: &Path, id: GroupId, serial: u32, keyspace: &Keyspace) -> io::Result<()> {
    let (directory, label) =
        (replica_directory(data_dir, id, serial), format!("{}\n{}\n", keyspace.name, keyspace.model));
    if fs::read(directory.join(LABEL)).is_ok_and(|found| found == label.as_bytes()) {
        return Ok(());
    }
    budget::disk::admit(0).map_err(io::Error::other)?;
    fs::create_dir_all(&directory)?;
    let mut file = File::create(directory.join(LABEL))?;
    file.write_all(label.as_bytes())?;
    file.sync_all()?;
    File::open(&directory)?.sync_all()?;
    File::open(data_dir.join(GROUPS))?.sync_all()?;
    File::open(data_dir)?.sync_all()
}

/// Removes the files of this `member`'s retired replicas. Each is renamed first: after a crash, an outdated catalog must not find half a group.
pub(crate) fn remove_retired(data_dir: &Path, catalog: &Catalog, member: NodeId) -> io::Result<()> {
    let mut has_renamed = false;
    for ReplicaDirectory { group, serial, path } in replica_directories(data_dir)? {
        if catalog.is_retired(group, Replica { member, serial }) {
            fs::rename(&path, path.with_extension(DELETED))?;
            has_renamed = true;
        }
    }
    if has_renamed {
        File::open(data_dir.join(GROUPS))?.sync_all()?;
    }
    let is_marked = |path: &PathBuf| path.extension().is_some_and(|extension| extension == DELETED);
    entries(data_dir)?.into_iter().filter(is_marked).try_for_each(fs::remove_dir_all)
}

fn entries(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(data_dir.join(GROUPS)) {
        Ok(entries) => entries.map(|entry| Ok(entry?.path())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
