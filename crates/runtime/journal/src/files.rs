//! The journal's files: they are created, read back for logs that are being opened, and removed.

use std::ffi::OsString;
use std::path::Path;
use std::{fs, io};

use disk::RealDisk;
use sim_hooks::{planted, reached};
use storage::{
    DiskError, JournalContents, JournalMark, JournalSource, JournalStream, LogOptions, OpenLogError,
};
use types::sync::lock;
use types::with_sources;

use crate::{GROUPS, Journal};

#[derive(Default)]
pub(crate) enum Files {
    /// There may be some, which have not been read.
    #[default]
    Closed,
    /// Those of an earlier run, or of a journal that was given up.
    Read(JournalContents),
    /// They are being written.
    Open(Box<storage::Journal<RealDisk>>),
}

impl Journal {
    /// The replicas whose logs an earlier run may have marked: all, if it has left a journal.
    pub(crate) fn list_unsettled(&self) -> io::Result<Vec<OsString>> {
        if !holds_segments(&self.path())? {
            return Ok(Vec::new());
        }
        // An extension means that a directory is being removed, or was set aside by a repair.
        Ok(names(&self.data_dir.join(GROUPS))?
            .into_iter()
            .filter(|name| Path::new(name).extension().is_none())
            .collect())
    }

    pub(crate) fn create(&self, id: u64) -> Result<(), OpenLogError> {
        let mut files = lock(&self.files);
        *files = Files::Closed;
        let journal = storage::Journal::create(self.open_disk()?, id, LogOptions::default())?;
        *files = Files::Open(Box::new(journal));
        Ok(())
    }

    /// Removes the files if no log needs them. They hold deleted data, and perhaps data from before the current encryption key.
    pub(crate) fn remove_if_unused(&self) {
        let mut files = lock(&self.files);
        if matches!(*files, Files::Open(_)) || !self.state().is_unused() {
            return;
        }
        *files = Files::Closed;
        if holds_segments(&self.path()).unwrap_or(true)
            && let Err(error) = self.open_disk().and_then(|disk| storage::Journal::remove(&disk))
        {
            tracing::warn!("the journal is no longer needed, and was not removed: {}", with_sources(&error));
        }
    }

    fn read(&self) -> Result<JournalContents, OpenLogError> {
        let path = self.path();
        if !holds_segments(&path).map_err(|error| DiskError::new("list", path.display(), error))? {
            return Ok(JournalContents::default());
        }
        let (contents, report) = JournalContents::read(self.open_disk()?, LogOptions::default())?;
        tracing::info!(path = %path.display(), "replaying the journal");
        for fact in report {
            tracing::warn!(path = %path.display(), "{fact}");
        }
        Ok(contents)
    }

    fn open_disk(&self) -> Result<RealDisk, DiskError> {
        let path = self.path();
        RealDisk::open(&path).map_err(|error| DiskError::new("open", path.display(), io::Error::other(error)))
    }
}

impl JournalSource for Journal {
    fn stream(&self, mark: JournalMark) -> Result<JournalStream, OpenLogError> {
        let mut files = lock(&self.files);
        let stream = match &*files {
            Files::Open(journal) => journal.contents(mark.from).stream(mark)?,
            Files::Read(contents) => contents.stream(mark)?,
            Files::Closed => {
                let contents = self.read()?;
                let stream = contents.stream(mark)?;
                *files = Files::Read(contents);
                stream
            }
        };
        reached!("a log gets writes back from the journal", if !stream.entries.is_empty());
        planted!(JournalReplayStopsEarly => let stream = crate::planted::first_half(stream));
        Ok(stream)
    }
}

pub(crate) fn holds_segments(directory: &Path) -> io::Result<bool> {
    Ok(names(directory)?.iter().any(|name| name.as_encoded_bytes().starts_with(b"log-")))
}

/// None if there is no such directory.
fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    match fs::read_dir(directory) {
        Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect(),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(Vec::new())
        }
        Err(error) => Err(error),
    }
}
