//! `cargo xtask dist`: the profile-guided `althing` that is packaged and measured.
//!
//! ```text
//!   instrumented build ──▶ testing/training ──▶ profile ──▶ optimised build ──▶ target/dist/althing
//! ```
//!
//! Each build has a directory of its own in `target/dist/`, and a step is repeated only if its inputs have changed. So a run that
//! failed resumes, and a second run gives the same binary.

mod profile;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, ensure};

use self::profile::Profile;
use crate::command::{self, cargo_program, output, root, run, sha256, target_dir, tee};
use crate::{llvm, workspace};

/// The program of `testing/training`.
pub const TRAINER: &str = "training";

/// The training must have run the code of these crates, and the optimised build must have the same names for it.
const TRAINED: [&str; 20] = [
    "raft",
    "zab",
    "vsr",
    "multipaxos",
    "pbft",
    "node",
    "transport",
    "rustls",
    "mlua",
    "etcd_port",
    "redis_port",
    "memcached_port",
    "zookeeper_port",
    "eventual_store",
    "lock_service",
    "transaction_service",
    "saga_service",
    "registry_service",
    "gateway_proxy",
    "sim_consensus",
];

/// These name the builds' directories, and `althing version` prints them.
const INSTRUMENTED: &str = "instrumented";
const OPTIMISED: &str = "profile-guided";

/// Where the binary is after a run that succeeded.
pub fn path() -> PathBuf {
    dir().join("althing")
}

/// Builds it.
///
/// # Errors
/// A tool is missing, a build or the training fails, or the profile is empty or stale.
pub fn build() -> anyhow::Result<()> {
    let profdata = llvm::tool("llvm-profdata")?;
    output(Command::new("nm").arg("--version")).context("binutils is missing")?;
    remove(&path())?;
    // First, because it is the quickest to fail.
    println!("── the trainer");
    command::Profile::Development.build(&[TRAINER])?;

    println!("── the instrumented build");
    let (counters, merged) = (dir().join("counters"), dir().join("althing.profdata"));
    let instrumented = compile(INSTRUMENTED, &format!("-Cprofile-generate={}", counters.display()))?;

    let (stamp, inputs) = (dir().join("trained-with"), training_inputs(&instrumented.binary)?);
    // The compiler gets only the functions that ran. It would optimise one with counts of zero for size, and not vectorise its loops.
    let sparse = dir().join("sparse.profdata");
    if !merged.exists() || !sparse.exists() || fs::read_to_string(&stamp).ok().as_ref() != Some(&inputs) {
        println!("── the training");
        [&stamp, &counters, &dir().join(OPTIMISED)].into_iter().try_for_each(|it| remove(it))?;
        train(&instrumented.binary, &counters).context("the training failed; the next run starts with it")?;
        run(Command::new(&profdata).args(["merge", "--output"]).args([&merged, &counters]))?;
        run(Command::new(&profdata).args(["merge", "--sparse", "--output"]).args([&sparse, &merged]))?;
    }
    let profile = Profile::read(&profdata, &merged)
        .and_then(|profile| profile.check_covers(&TRAINED).map(|()| profile))
        .or_else(|error| remove(&stamp).and(Err(error)))?;
    fs::write(&stamp, inputs)?;

    println!("── the optimised build");
    let optimised = compile(OPTIMISED, &format!("-Cprofile-use={}", sparse.display()))?;
    profile.check_accepted(&optimised.messages)?;
    profile
        .check_names(&TRAINED, &output(Command::new("nm").arg("--defined-only").arg(&optimised.binary))?)?;
    fs::copy(optimised.binary, path())?;
    println!("{}", path().display());
    Ok(())
}

struct Compiled {
    binary: PathBuf,
    /// Cargo repeats the warnings of the crates that it finds compiled.
    messages: String,
}

/// A profile knows functions by their symbols, which hold a hash of Cargo's profile, target and features. So both builds use
/// this one command. The directory and the compiler's flags are not part of that hash.
fn compile(kind: &str, flag: &str) -> anyhow::Result<Compiled> {
    let (host, dir) = (output(Command::new("rustc").args(["--print", "host-tuple"]))?, dir().join(kind));
    let inherited = env::var("RUSTFLAGS").unwrap_or_default();
    let flags: Vec<&str> = inherited.split_whitespace().chain([flag]).collect();
    let mut cargo = Command::new(cargo_program());
    // With a target, the flags do not apply to build scripts and macros.
    cargo.args([
        "build",
        "--release",
        "--locked",
        "--color=never",
        "--package=althing",
        "--target",
        host.trim(),
    ]);
    cargo.arg("--target-dir").arg(&dir).env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    cargo.env("CARGO_INCREMENTAL", "0").env("ALTHING_BUILD_KIND", kind);
    let finished = tee(cargo)?;
    ensure!(finished.status.success(), "the {kind} build ended with {}", finished.status);
    Ok(Compiled { binary: dir.join(host.trim()).join("release/althing"), messages: finished.output })
}

/// The checksums of the binary and of the trainer's sources.
fn training_inputs(instrumented: &Path) -> anyhow::Result<String> {
    let mut sources = workspace::files()?;
    sources.retain(|file| Path::new(file).starts_with("testing/training"));
    sources.sort();
    let files = sources.iter().map(|file| root().join(file)).chain([instrumented.to_owned()]);
    files.map(|file| Ok(sha256(&file)? + "\n")).collect()
}

fn train(instrumented: &Path, counters: &Path) -> anyhow::Result<()> {
    // Temporary files are often in memory, where a sync returns at once and batches stay small.
    let data = tempfile::tempdir_in(dir())?;
    let mut trainer = Command::new(command::Profile::Development.dir().join(TRAINER));
    // The builder's settings for a real cluster must not reach these members and clients.
    for (name, _) in env::vars_os() {
        if ["ETCD_", "ETCDCTL_", "ALTHING_"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
            trainer.env_remove(name);
        }
    }
    // With `%m`, all processes add their counts to one file.
    trainer.env("TMPDIR", data.path()).env("LLVM_PROFILE_FILE", counters.join("%m.profraw"));
    run(trainer.arg("--althing").arg(instrumented))?;
    ensure!(counters.is_dir(), "the profile is empty: no process wrote its counters");
    Ok(())
}

fn dir() -> PathBuf {
    target_dir().join("dist")
}

fn remove(path: &Path) -> anyhow::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed.with_context(|| format!("cannot remove {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_crates_that_must_be_trained_exist() {
        let packages = fs::read_to_string(root().join("Cargo.lock")).unwrap().replace('-', "_");
        for name in TRAINED {
            assert!(packages.contains(&format!("name = \"{name}\"")), "{name}");
        }
    }
}
