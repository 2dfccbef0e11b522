//! Logs that released versions executed, with their replies and digests, and the test that this version replays them alike.
//!
//! ```text
//!   at a release:   scenarios ──▶ log ──▶ player ──▶ recorded/RELEASE/MACHINE.gz
//!   in the gate:    recorded/*/MACHINE.gz ──▶ log ──▶ player ──▶ the same replies and digests?
//! ```
//!
//! `cargo run -p recordings -- RELEASE` records. A recording is never made again: if a replay differs, put the change behind a
//! [`Feature`](state_machine::Feature).

mod file;
mod players;
mod scenarios;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use crate::players::{Kv, Player, Redis, Znodes, play};
use crate::scenarios::Scenario;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let release = match &arguments[..] {
        [release] if release.starts_with(|first: char| first.is_ascii_alphanumeric()) => release,
        _ => bail!("usage: cargo run -p recordings -- RELEASE"),
    };
    let files = [
        record::<Kv>(scenarios::kv::all())?,
        record::<Redis>(scenarios::redis::all())?,
        record::<Znodes>(scenarios::znodes::all())?,
    ];
    let directory = releases().join(release);
    fs::create_dir(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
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
