//! The build of a release, from this repository's history.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;

use crate::command::{cargo_program, run, target_dir};

/// The latest release, 0.8.0.
pub const LATEST: &str = "5a18c4f8";

/// Where a released `althing` is kept.
pub fn path(commit: &str) -> PathBuf {
    target_dir().join(format!("released/althing-{commit}"))
}

/// Builds a released `althing`, unless it is there already.
///
/// # Errors
/// The clone lacks the commit, or the build fails.
pub fn build(commit: &str) -> anyhow::Result<()> {
    let binary = path(commit);
    if binary.is_file() {
        return Ok(());
    }
    let source = tempfile::tempdir()?;
    let archive = source.path().join("source.tar");
    run(Command::new("git").args(["archive", commit, "--output"]).arg(&archive))
        .context("the released commit is needed: in a shallow clone, run `git fetch --unshallow`")?;
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(source.path()))?;
    let build_dir = target_dir().join("released/build");
    let mut cargo = Command::new(cargo_program());
    cargo.args(["build", "--locked", "--manifest-path"]).arg(source.path().join("Cargo.toml"));
    // A release denies some lints, and a newer compiler finds more cases of them.
    cargo.env("RUSTFLAGS", "--cap-lints=allow");
    // Only the latest is a baseline for speed. A development build compiles sooner.
    let built = if commit == LATEST {
        cargo.arg("--release");
        "release/althing"
    } else {
        // Releases up to 0.5.0 keep the settings of a development server in a file of their own.
        let settings = source.path().join(".cargo/server.toml");
        if settings.is_file() {
            cargo.arg("--config").arg(settings);
        }
        "debug/althing"
    };
    run(cargo
        .env("CARGO_TARGET_DIR", &build_dir)
        .envs([("CARGO_INCREMENTAL", "0"), ("CARGO_PROFILE_DEV_DEBUG", "none")]))?;
    fs::rename(build_dir.join(built), &binary)?;
    fs::remove_dir_all(build_dir)?;
    Ok(())
}
