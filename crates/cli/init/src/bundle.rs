//! The files that belong in one member's `/etc`, and the record of which versions came from this directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use report::escape::is_control;
use report::failure::Failure;
use sha2::{Digest, Sha256};

use crate::files::{Access, Directory};
use crate::{CONFIGURATION, CREDENTIALS, shown};

/// In a member's directory, in the format of `sha256sum`.
const VERSIONS: &str = ".versions";

/// The contents of files, by their paths below `/etc`.
#[derive(Clone, Default)]
pub struct Bundle(pub BTreeMap<String, Vec<u8>>);

/// Each version of a member's files that this directory has held, from the last deployment on.
///
/// A machine with any other version was changed by somebody else. The versions after the deployed one count too: a deployment may have
/// been interrupted before it was recorded, or the operator may copy the files in another way.
#[derive(Default)]
pub struct Versions(BTreeSet<String>);

impl Bundle {
    /// Reads a member's directory, including the files that the operator has added. Missing files are left out.
    pub fn read(etc: &Directory) -> Result<Bundle, Failure> {
        let mut bundle = Bundle::default();
        for name in [CONFIGURATION, CREDENTIALS].into_iter().filter(|name| etc.file(name).exists()) {
            bundle.add(etc.path(), name).map_err(|error| {
                Failure::new(format_args!("cannot read {}: {error}", shown(&etc.file(name))))
            })?;
        }
        Ok(bundle)
    }

    /// Empty if the file is missing.
    pub fn text(&self, path: &str) -> String {
        self.0.get(path).map(|bytes| String::from_utf8_lossy(bytes).into_owned()).unwrap_or_default()
    }

    fn add(&mut self, etc: &Path, path: &str) -> io::Result<()> {
        let file = etc.join(path);
        if !file.is_dir() {
            self.0.insert(path.to_owned(), fs::read(file)?);
            return Ok(());
        }
        for entry in fs::read_dir(file)? {
            let name = entry?.file_name();
            match name.to_str().filter(|name| !name.contains(is_control)) {
                // An interrupted `init` leaves its drafts behind.
                Some(name) if name.starts_with(".tmp") => {}
                Some(name) => self.add(etc, &format!("{path}/{name}"))?,
                None => return Err(io::Error::other(format!("the name {name:?} is not printable text"))),
            }
        }
        Ok(())
    }
}

impl Versions {
    pub fn of(bundle: &Bundle) -> Versions {
        Versions(bundle.0.iter().map(|(path, bytes)| line(path, bytes)).collect())
    }

    /// The recorded versions, and the `present` ones.
    pub fn read(etc: &Directory, present: &Bundle) -> Result<Versions, Failure> {
        let mut versions = Versions::of(present);
        versions.0.extend(etc.read(VERSIONS)?.unwrap_or_default().lines().map(str::to_owned));
        Ok(versions)
    }

    /// Records the files of a member's directory as they are now.
    pub fn record(etc: &Directory) -> Result<(), Failure> {
        Versions::read(etc, &Bundle::read(etc)?)?.write(etc)
    }

    pub fn write(&self, etc: &Directory) -> Result<(), Failure> {
        let text: String = self.0.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
        Directory::at(etc.path().to_owned()).update(VERSIONS, &text, Access::Private)
    }

    pub fn has(&self, path: &str, bytes: &[u8]) -> bool {
        self.0.contains(&line(path, bytes))
    }
}

/// SHA-256, in hexadecimal.
pub fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn line(path: &str, bytes: &[u8]) -> String {
    format!("{}  {path}", digest(bytes))
}
