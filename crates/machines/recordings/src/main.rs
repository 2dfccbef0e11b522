//! Logs that released versions executed, with their replies and digests, and the test that this version replays them alike.
//!
//! ```text
//!   at a release:   scenarios ──▶ log ──▶ player ──▶ recorded/RELEASE/MACHINE.gz
//!   in the gate:    recorded/*/MACHINE.gz ──▶ log ──▶ player ──▶ the same replies and digests?
//! ```
//!
//! `cargo run -p recordings -- RELEASE` records. A recording is never made again: if a replay differs, put the change behind a
//! [`Feature`](state_machine::Feature).
//!
//! `--generate SEED DIRECTORY` records random logs instead, and `--replay DIRECTORY` checks recordings. Together they compare two platforms.

mod file;
mod players;
mod replay;
mod scenarios;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};

use crate::players::{Kv, Player, Redis, Znodes, play};
use crate::scenarios::Scenario;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["--generate", seed, directory] => {
            generate(seed.parse().context("the seed is no number")?, Path::new(directory))
        }
        ["--replay", directory] => replay_all(Path::new(directory)),
        [release] if release.starts_with(|first: char| first.is_ascii_alphanumeric()) => {
            record_release(release)
        }
        _ => bail!("usage: recordings RELEASE | --generate SEED DIRECTORY | --replay DIRECTORY"),
    }
}

fn record_release(release: &str) -> anyhow::Result<()> {
    let files = [
        record::<Kv>(scenarios::kv::all())?,
        record::<Redis>(scenarios::redis::all())?,
        record::<Znodes>(scenarios::znodes::all())?,
    ];
    write(&releases().join(release), &files)
}

fn generate(seed: u64, directory: &Path) -> anyhow::Result<()> {
    let files = [
        record::<Kv>(vec![scenarios::kv::random(seed)])?,
        record::<Redis>(scenarios::redis::generated(seed))?,
        record::<Znodes>(scenarios::znodes::generated(seed))?,
    ];
    write(directory, &files)
}

fn replay_all(directory: &Path) -> anyhow::Result<()> {
    let entries =
        replay_file::<Kv>(directory)? + replay_file::<Redis>(directory)? + replay_file::<Znodes>(directory)?;
    println!("{entries} entries give the recorded replies and digests");
    Ok(())
}

/// Returns the number of entries in a machine's file.
fn replay_file<P: Player>(directory: &Path) -> anyhow::Result<usize> {
    let path = directory.join(P::FILE);
    let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let recordings = file::decode(&bytes).with_context(|| format!("cannot decode {}", path.display()))?;
    ensure!(!recordings.is_empty(), "{} holds no log", path.display());
    recordings.iter().try_for_each(replay::check::<P>).with_context(|| path.display().to_string())?;
    Ok(recordings.iter().map(|recording| recording.entries.len()).sum())
}

/// Creates a directory with these files.
fn write(directory: &Path, files: &[(&str, Vec<u8>)]) -> anyhow::Result<()> {
    fs::create_dir(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    for (name, bytes) in files {
        let path = directory.join(name);
        fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// The name and content of a machine's file.
fn record<P: Player>(scenarios: Vec<Scenario>) -> anyhow::Result<(&'static str, Vec<u8>)> {
    let recordings: Result<Vec<_>, _> = scenarios.iter().map(play::<P>).collect();
    Ok((P::FILE, file::encode(&recordings?)?))
}

/// Holds one directory for each release.
fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("recorded")
}
