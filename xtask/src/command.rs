//! Running other programs in the workspace's root, so that what they print is what a person would see.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};

/// The workspace's root.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask lies in the workspace")
}

/// How a program is compiled before it is run: a profile of the workspace's `Cargo.toml`.
#[derive(Clone, Copy)]
pub enum Profile {
    /// What is shipped, and measured.
    Release,
    /// As fast for what tests do, and compiled in a fraction of the time.
    Quick,
}

impl Profile {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Profile::Release => "release",
            Profile::Quick => "quick",
        }
    }

    /// Where its binaries land.
    pub fn dir(self) -> PathBuf {
        let target = std::env::var_os("CARGO_TARGET_DIR");
        target.map_or_else(|| root().join("target"), PathBuf::from).join(self.name())
    }

    /// Builds packages.
    ///
    /// # Errors
    /// The build fails.
    pub fn build(self, arguments: &[&str]) -> anyhow::Result<()> {
        cargo(&[&["build", "--profile", self.name()], arguments].concat())
    }

    /// Begins to build packages, in the time that nobody else wants. It says nothing: whoever needs them calls [`Profile::build`] as
    /// ever, which waits for this one, and tells what is wrong.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn build_ahead(self, arguments: &[&str]) -> anyhow::Result<Ahead> {
        let mut build = Command::new("nice");
        build
            .args(["-n", "19"])
            .arg(cargo_program())
            .args(["build", "--profile", self.name()])
            .args(arguments);
        Ok(Ahead(build.current_dir(root()).stderr(Stdio::null()).spawn().context("cannot start nice")?))
    }
}

/// A build that goes on until it is done, or this is dropped.
pub struct Ahead(Child);

impl Drop for Ahead {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok(); // it may have ended
    }
}

/// Runs cargo with these arguments.
///
/// # Errors
/// It cannot be started, or fails.
pub fn cargo(arguments: &[&str]) -> anyhow::Result<()> {
    run(Command::new(cargo_program()).args(arguments))
}

/// The cargo that runs us.
pub fn cargo_program() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Runs a command in the workspace's root.
///
/// # Errors
/// It cannot be started, or fails.
pub fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = command.current_dir(root()).status();
    let status = status.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    ensure!(status.success(), "{} ended with {status}", readable(command));
    Ok(())
}

/// The command as a person would type it.
fn readable(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let words = std::iter::once(program).chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_the_command_as_it_is_typed() {
        let error = run(Command::new("/bin/false").arg("--now")).unwrap_err().to_string();
        assert!(error.starts_with("false --now ended with exit status: 1"), "{error}");
    }

    #[test]
    fn the_root_is_the_workspaces() {
        assert!(root().join("Cargo.lock").is_file());
    }
}
