//! An agent's data directory: one JSON file of definitions, replaced atomically, and [`TtlResults`].
//! The file is stored data: add fields with defaults, and rename none.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use encryption::{FileReader, FileWriter, Keyring};
use registry_catalog::{Check, FromFiles, Instance};
use serde::{Deserialize, Serialize};

use super::ttl_results::{TtlResult, TtlResults};
use crate::names::Names;

/// Not a name that Consul uses, so the directory can be its `data_dir`.
const FILE: &str = "althing-agent.json";

/// Where an agent keeps its registrations. The directory is locked while this exists.
pub struct DataDir {
    directory: File,
    file: PathBuf,
    keys: Option<Keyring>,
    saved: Saved,
    /// With the results that were found, until the node takes both.
    pub(super) ttl_results: Option<(TtlResults, Vec<TtlResult>)>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Saved {
    pub instances: Vec<Instance>,
    /// Without their results.
    pub checks: Vec<Check>,
    pub from_files: FromFiles,
    pub has_adopted: bool,
    pub names: Names,
    #[serde(default)]
    pub uncopied: BTreeSet<String>,
}

impl DataDir {
    /// Creates the directory if it is missing, and reads it.
    ///
    /// # Errors
    /// It cannot be written, or another agent uses it. [`ErrorKind::InvalidData`] if its file is damaged.
    pub fn open(path: &Path) -> io::Result<DataDir> {
        DataDir::open_with(path, None)
    }

    /// The same in a member, which keeps the file encrypted with the current one of `keys`, if it has any.
    ///
    /// # Errors
    /// As for [`DataDir::open`], or the file's key is missing.
    pub fn open_with(path: &Path, keys: Option<Keyring>) -> io::Result<DataDir> {
        fs::create_dir_all(path)?;
        let (directory, file) = (File::open(path)?, path.join(FILE));
        rustix::fs::flock(&directory, rustix::fs::FlockOperation::NonBlockingLockExclusive).map_err(
            |error| io::Error::other(format!("cannot lock it; does another agent use it? {error}")),
        )?;
        let mut opened = DataDir { directory, file, keys, saved: Saved::default(), ttl_results: None };
        match FileReader::read_all(&opened.file, opened.keys.as_ref()) {
            Ok(bytes) => {
                let damaged =
                    |error| io::Error::new(ErrorKind::InvalidData, format!("{FILE} is damaged: {error}"));
                opened.saved = serde_json::from_slice(&bytes).map_err(damaged)?;
                if let Some(keys) = &opened.keys
                    && FileReader::open(&opened.file, Some(keys))?.key() != Some(keys.current().id())
                {
                    opened.write(&opened.saved)?;
                }
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                opened.write(&opened.saved)?;
                File::open(path.join(".."))?.sync_all()?;
            }
            Err(error) => return Err(error),
        }
        opened.ttl_results = TtlResults::open(path, opened.keys.clone(), &opened.saved.checks);
        Ok(opened)
    }

    pub(super) fn saved(&self) -> &Saved {
        &self.saved
    }

    /// Writes only what differs, so checks go on when the disk is full.
    pub(super) fn save(&mut self, saved: Saved) -> io::Result<()> {
        if saved != self.saved {
            self.write(&saved).map_err(|error| {
                io::Error::other(format!("cannot write {}: {error}", self.file.display()))
            })?;
            self.saved = saved;
        }
        Ok(())
    }

    fn write(&self, saved: &Saved) -> io::Result<()> {
        let temporary = self.file.with_extension("tmp");
        write_private(&temporary, self.keys.as_ref(), &serde_json::to_vec(saved)?)?.sync_all()?;
        fs::rename(&temporary, &self.file)?;
        self.directory.sync_all()
    }
}

/// Writes a file that only its owner can read, because the headers of checks may hold passwords. It does not sync.
pub(super) fn write_private(path: &Path, keys: Option<&Keyring>, contents: &[u8]) -> io::Result<File> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    let mut writer = FileWriter::new(&mut file, keys)?;
    writer.write_all(contents)?;
    writer.finish()?;
    Ok(file)
}
