//! The snapshot file, from which a gateway starts while the store is unavailable. It holds a [`Feed`] with all rows, as JSON.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use encryption::{FileReader, FileWriter, KeyError, Keyring};
use registry_catalog::Catalog;
use serde::Deserialize;

use crate::certificates::AcmeRows;
use crate::store::routes::PREFIX;
use crate::store::wire::{self, Feed, Row};

/// How the name of a file begins until it is complete.
const UNFINISHED_PREFIX: &str = ".gateway-snapshot-";

/// Where a gateway keeps its copy of the routes and instances.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    /// Its directory must exist.
    pub path: PathBuf,
    /// `None`: it is not encrypted.
    pub keys: Option<Keyring>,
}

/// What a gateway knew at one moment. Cheap to take.
#[derive(Clone)]
pub struct Snapshot {
    /// The instances.
    pub catalog: Catalog,
    /// Each route's JSON, by name.
    pub specs: Arc<BTreeMap<String, String>>,
    /// The certificates.
    pub acme: Arc<AcmeRows>,
}

/// Releases up to 0.8.0 stored simplified routes in the feed, and the real ones in three lists. Each list overrides what stands before it.
#[derive(Deserialize)]
struct Stored {
    #[serde(flatten)]
    feed: Feed,
    #[serde(default)]
    newer_routes: Vec<Row>,
    #[serde(default)]
    newest_routes: Vec<Row>,
    #[serde(default)]
    version_5_routes: Vec<Row>,
}

impl Snapshot {
    /// Replaces the file atomically. Only the owner may read it, because it may hold private keys.
    pub fn save(&self, file: &SnapshotFile) -> io::Result<()> {
        let routes = self
            .specs
            .iter()
            .map(|(name, json)| Row { key: format!("{PREFIX}{name}"), value: Some(json.clone()) });
        let catalog = self.catalog.pairs().map(|pair| Row::new(&pair.key, Some(&pair.value)));
        let feed = Feed {
            revision: self.catalog.revision(),
            reset: true,
            rows: routes.chain(catalog).chain(self.acme.rows()).collect(),
        };
        file.write(&wire::encode(&feed))
    }
}

impl SnapshotFile {
    /// Rewrites an existing file that does not have the current key, and removes what interrupted writes have left.
    ///
    /// # Errors
    /// The file's key is missing, or a file cannot be replaced.
    pub fn bring_under_key(&self) -> io::Result<()> {
        let stored = match FileReader::open(&self.path, self.keys.as_ref()) {
            Err(error) if error.get_ref().is_some_and(|cause| cause.is::<KeyError>()) => return Err(error),
            opened => opened.ok(),
        };
        let Some(current) = self.keys.as_ref().map(Keyring::current) else { return Ok(()) };
        for entry in fs::read_dir(self.directory())? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(UNFINISHED_PREFIX) {
                fs::remove_file(entry.path())?;
            }
        }
        if stored.is_some_and(|file| file.key() == Some(current.id())) || !self.path.exists() {
            return Ok(());
        }
        match FileReader::read_all(&self.path, self.keys.as_ref()) {
            Ok(contents) => self.write(&contents)?,
            Err(_) => fs::remove_file(&self.path)?, // it is only a copy of what the store has
        }
        File::open(self.directory())?.sync_all()
    }

    /// `None` if there is no file yet.
    pub fn load(&self) -> io::Result<Option<Feed>> {
        match FileReader::read_all(&self.path, self.keys.as_ref()) {
            Ok(bytes) => {
                let Stored { mut feed, newer_routes, newest_routes, version_5_routes } =
                    serde_json::from_slice(&bytes)?;
                feed.rows.extend(newer_routes.into_iter().chain(newest_routes).chain(version_5_routes));
                Ok(Some(feed))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn write(&self, contents: &[u8]) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::with_prefix_in(UNFINISHED_PREFIX, self.directory())?;
        let mut writer = FileWriter::new(&mut file, self.keys.as_ref())?;
        writer.write_all(contents)?;
        writer.finish()?;
        file.as_file().sync_all()?;
        file.persist(&self.path)?;
        Ok(())
    }

    fn directory(&self) -> &Path {
        self.path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_real_routes_of_an_old_file_come_after_the_simplified_ones() {
        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile { path: directory.path().join("snapshot"), keys: None };
        let rows = |value: &str| json!([{ "key": "a", "value": value }]);
        let old = json!({
            "revision": 1, "reset": true, "rows": rows("2"),
            "version_5_routes": rows("5"), "newer_routes": rows("3"), "newest_routes": rows("4"),
        });
        file.write(old.to_string().as_bytes()).unwrap();
        let loaded = file.load().unwrap().unwrap().rows;
        assert_eq!(Vec::from_iter(loaded.into_iter().filter_map(|row| row.value)), ["2", "3", "4", "5"]);
    }
}
