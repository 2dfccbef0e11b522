//! Builds of the released versions, from this repository's history.

use std::fs;
use std::process::Command;

use anyhow::Context;

use crate::command::{cargo_program, run, target_dir};

/// The first release, which serves only etcd.
pub const FIRST: &str = "d6473f4";

/// The latest release.
pub const LATEST: &str = "4697c4e0";

/// Returns the path of a released `althing`, which is built on first use and kept below `target/`.
///
/// # Errors
/// The clone lacks the commit, or the build fails.
pub fn build(commit: &str) -> anyhow::Result<String> {
    let binary = target_dir().join(format!("released/althing-{commit}"));
    if binary.is_file() {
        return Ok(binary.display().to_string());
    }
    let source = tempfile::tempdir()?;
    let archive = source.path().join("source.tar");
    run(Command::new("git").args(["archive", commit, "--output"]).arg(&archive))
        .context("the released commit is needed: in a shallow clone, run `git fetch --unshallow`")?;
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(source.path()))?;
    let build_dir = target_dir().join("released/build");
    run(Command::new(cargo_program())
        .args(["build", "--locked", "--manifest-path"])
        .arg(source.path().join("Cargo.toml"))
        .arg("--config")
        .arg(source.path().join(".cargo/server.toml"))
        .env("CARGO_TARGET_DIR", &build_dir)
        .envs([("CARGO_INCREMENTAL", "0"), ("CARGO_PROFILE_DEV_DEBUG", "none")]))?;
    fs::rename(build_dir.join("debug/althing"), &binary)?;
    fs::remove_dir_all(build_dir)?;
    Ok(binary.display().to_string())
}
