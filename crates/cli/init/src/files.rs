//! Files that are whole or absent, and never readable by more users than they should be.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use report::failure::Failure;
use report::input;
use tempfile::NamedTempFile;

use crate::shown;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// A file's mode.
#[derive(Clone, Copy)]
pub enum Access {
    Private = 0o600,
    Public = 0o644,
    Executable = 0o755,
}

/// A directory, which the first write creates for its owner alone.
pub struct Directory {
    path: PathBuf,
    written: Vec<String>,
}

impl Directory {
    pub fn at(path: PathBuf) -> Directory {
        Directory { path, written: Vec::new() }
    }

    pub fn below(&self, name: &str) -> Directory {
        Directory::at(self.file(name))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The files that were created or changed through this value.
    pub fn written(&self) -> &[String] {
        &self.written
    }

    /// `None` only if there is no such file.
    pub fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        let path = self.file(name);
        if path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(None);
        }
        let text = input::read_text_file(&path, FILE_BYTES_MAX);
        text.map(Some).map_err(|error| Failure::new(format_args!("cannot read {}: {error}", shown(&path))))
    }

    /// Returns the file's text. It never replaces a file, not even one that another process has just created.
    pub fn create_if_missing(
        &mut self,
        name: &str,
        access: Access,
        make: impl FnOnce() -> Result<String, Failure>,
    ) -> Result<String, Failure> {
        if let Some(text) = self.read(name)? {
            return Ok(text);
        }
        let text = make()?;
        let created =
            self.draft(&text, access).and_then(|draft| Ok(draft.persist_noclobber(self.file(name))?));
        self.finish(name, created.map(drop))?;
        Ok(text)
    }

    /// Replaces the file, unless it has this text.
    pub fn update(&mut self, name: &str, text: &str, access: Access) -> Result<(), Failure> {
        if self.read(name)?.as_deref() == Some(text) {
            return Ok(());
        }
        self.replace(name, text, access)
    }

    /// Rewrites a file that an editor has saved with a byte order mark, carriage returns or UTF-16, so that a shell reads the same text.
    pub fn normalize(&mut self, name: &str, access: Access) -> Result<(), Failure> {
        let is_plain = |text: &String| fs::read(self.file(name)).is_ok_and(|bytes| bytes == text.as_bytes());
        self.read(name)?
            .filter(|text| !is_plain(text))
            .map_or(Ok(()), |text| self.replace(name, &text, access))
    }

    fn replace(&mut self, name: &str, text: &str, access: Access) -> Result<(), Failure> {
        let replaced = self.draft(text, access).and_then(|draft| Ok(draft.persist(self.file(name))?));
        self.finish(name, replaced.map(drop))
    }

    /// Fails if `to` exists, unless an interrupted call has made it.
    pub fn rename(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        let is_linked = self.read(to)? == self.read(from)?;
        let linked = if is_linked { Ok(()) } else { fs::hard_link(self.file(from), self.file(to)) };
        self.finish(to, linked.and_then(|()| fs::remove_file(self.file(from))))
    }

    /// A file in this directory that is removed when it is dropped.
    pub fn scratch(&self, text: &str) -> Result<NamedTempFile, Failure> {
        self.draft(text, Access::Private).map_err(|error| unwritable(&self.path, &error))
    }

    fn draft(&self, text: &str, access: Access) -> io::Result<NamedTempFile> {
        if !self.path.is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        }
        let mut draft = NamedTempFile::new_in(&self.path)?;
        draft.write_all(text.as_bytes())?;
        draft.as_file().set_permissions(Permissions::from_mode(access as u32))?;
        draft.as_file().sync_all()?;
        Ok(draft)
    }

    fn finish(&mut self, name: &str, outcome: io::Result<()>) -> Result<(), Failure> {
        let synced = outcome.and_then(|()| File::open(&self.path)?.sync_all());
        synced.map_err(|error| unwritable(&self.file(name), &error))?;
        self.written.push(name.to_owned());
        Ok(())
    }
}

/// For a file that a cluster has had: a new one would not fit its members.
pub fn lost(path: &Path) -> Failure {
    Failure::new(format_args!("{} is missing, and the cluster was made with it", shown(path)))
        .next("put it back; each member has a copy in /etc/althing")
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::new(format_args!("cannot write {}: {error}", shown(path)))
}
