//! Which binary a result is of.

use std::fmt;
use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::tools::run;

/// What tells one `althing` binary from another.
#[derive(Debug)]
pub struct Identity {
    /// Such as `0.5.0`.
    pub version: String,
    /// Of the file, in hexadecimal.
    pub sha256: String,
    is_development: bool,
}

impl Identity {
    /// # Errors
    /// The binary cannot be read, or prints no version.
    pub fn of(binary: &Path) -> anyhow::Result<Identity> {
        let version = run(Command::new(binary).arg("--version"))?;
        let digest = run(Command::new("sha256sum").stdin(File::open(binary)?))?;
        Ok(Identity {
            version: version.split_whitespace().nth(1).context("--version prints no version")?.to_owned(),
            sha256: digest.split_whitespace().next().context("sha256sum prints nothing")?.to_owned(),
            is_development: version.contains("development build"),
        })
    }

    /// For a run that saves its figures.
    ///
    /// # Errors
    /// It is a development build.
    pub fn require_release(&self) -> anyhow::Result<()> {
        ensure!(
            !self.is_development,
            "figures of a development build are not saved: run `cargo build --release`, and pass its binary with --althing"
        );
        Ok(())
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_development { " (development build)" } else { "" };
        write!(f, "althing {}{kind}, SHA-256 {}", self.version, self.sha256)
    }
}
