//! Tells a snapshot that Althing has written from one of etcd's.

use std::path::Path;

use backup_files::file::unreadable;
use bbolt::{BboltError, Database};
use encryption::{FileReader, Keyring};
use report::failure::Failure;
use types::with_sources;

use super::snapshot::Contents;

/// Where a snapshot is from.
pub(super) struct Provenance {
    /// Whether Althing has written it. It is then a backup, whose cluster may have handed out later revisions.
    pub is_own: bool,
    /// The other keyspaces of its cluster, if etcd's API has given it for `default`.
    pub omitted: Vec<String>,
}

impl Provenance {
    /// Reads only a few pages of the file.
    pub(super) fn of(path: &Path, keys: Option<&Keyring>) -> Result<Provenance, Failure> {
        let file = FileReader::open(path, keys).map_err(|error| unreadable(path.display(), error))?;
        let read = Database::from_source(Box::new(Contents(file))).and_then(|it| Provenance::read(&it));
        read.map_err(|error| {
            Failure::new(format_args!("cannot read {}: {}", path.display(), with_sources(&error)))
        })
    }

    /// What it lacks of a backup of its whole cluster.
    pub(super) fn gaps(&self) -> Vec<String> {
        let gap = |name| format!("keyspace {name}: all of it is missing: etcd's snapshot holds only default");
        self.omitted.iter().map(gap).collect()
    }

    fn read(database: &Database) -> Result<Provenance, BboltError> {
        let names = |bucket| -> Result<Vec<String>, BboltError> {
            database.bucket(bucket)?.map(|row| Ok(String::from_utf8_lossy(&row?.0).into_owned())).collect()
        };
        // etcd stores its members and its place in the log. No release of Althing has written either.
        let is_own = database.has_bucket("members")?
            && names("members")?.is_empty()
            && !names("meta")?.iter().any(|key| key == "consistent_index");
        // etcd carries a bucket along that it does not know.
        let omitted = if is_own { names("althingOmitted")? } else { Vec::new() };
        Ok(Provenance { is_own, omitted })
    }
}
