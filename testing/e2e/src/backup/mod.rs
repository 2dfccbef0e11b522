//! Backup, restore and repair of a whole cluster, while members are down or gone.

mod archive;
mod claims;
mod data;
mod everything;
mod forks;
mod histories;
mod identity;
mod leftovers;
mod limits;
mod narrow;
mod outages;
mod repair;
mod replacement;
mod restore;
mod schedule;
mod undo;

use std::time::Duration;

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::{Client, items};

/// `e2e backup`.
#[derive(Debug, clap::Args)]
pub struct BackupOptions {
    /// What to run
    #[arg(value_enum, default_values = ["everything", "outages", "restore", "claims", "limits", "repair", "schedule", "undo", "archive", "histories", "replacement"])]
    parts: Vec<Part>,
    /// The keys of each model in `replacement`
    #[arg(long, default_value_t = 20_000)]
    keys: u64,
    /// How long the link is down in `narrow-archive` and `narrow-mirror`
    #[arg(long, default_value = "2m", value_parser = humantime::parse_duration)]
    outage: Duration,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Part {
    /// Without any optional flag, the data of every service comes back after all disks are lost.
    Everything,
    /// Backups with a member down, from a survivor and from stopped directories; then `repair-quorum`.
    Outages,
    /// A restore that is killed is locked, and resumes; revisions rise.
    Restore,
    /// `--replace` revives no lock, and `--restore-from` names the memory-only keyspaces that start empty.
    Claims,
    /// Keyspaces above their quotas, and a long key.
    Limits,
    /// A Redis value of 512 MiB. It needs about 4 GiB of memory.
    LargestValue,
    /// Shards go on from one replica after two of five members are lost.
    Repair,
    /// Scheduled backups to a directory: retention, encryption, and what `doctor` says.
    Schedule,
    /// A `FLUSHALL` is undone from the archive beside a drill, and a cluster starts from a past moment.
    Undo,
    /// The continuous archive: restores to random moments and before a deletion, `--restore-from`, and a missing segment.
    Archive,
    /// The archive with lost files, an empty mount point, a copied disk, and a keyspace whose name is used again.
    Histories,
    /// Fences and backups through three forks, mirrors of repaired sources, drills and their promotion, and clones of members.
    Identity,
    /// A `--restore-at` from an earlier restore, a damaged newest backup, and the keyspace of an interrupted `--replace`.
    Leftovers,
    /// Every member is replaced; then the cluster is destroyed, and restored from its scheduled backup in S3.
    Replacement,
    /// An archive in S3 catches up after an outage of a narrow link, and sends each byte about once.
    NarrowArchive,
    /// The same for a mirror.
    NarrowMirror,
    /// A drill, a forced promotion and a quorum repair under open work: the services see nothing contradictory.
    Forks,
}

/// Runs the parts.
///
/// # Errors
/// A claim does not hold.
pub fn run(althing: &Althing, options: &BackupOptions) -> anyhow::Result<()> {
    options.parts.iter().try_for_each(|part| match part {
        Part::Everything => everything::run(althing),
        Part::Outages => outages::run(althing),
        Part::Restore => restore::run(althing),
        Part::Claims => claims::run(althing),
        Part::Limits => limits::run(althing),
        Part::LargestValue => limits::largest_value(althing),
        Part::Repair => repair::run(althing),
        Part::Schedule => schedule::run(althing),
        Part::Forks => forks::run(althing),
        Part::Undo => undo::run(althing),
        Part::Histories => histories::run(althing),
        Part::Identity => identity::run(althing),
        Part::Leftovers => leftovers::run(althing),
        Part::Archive => archive::run(althing),
        Part::NarrowArchive => narrow::archive(althing, options.outage),
        Part::NarrowMirror => narrow::mirror(althing, options.outage),
        Part::Replacement => replacement::run(althing, options.keys),
    })
}

/// Checks that a command reports a partial backup, and says each of `gaps`.
fn is_partial(client: &Client, line: &str, gaps: &[&str]) -> anyhow::Result<()> {
    let output = client.command(line).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    let is_as_expected = output.status.code() == Some(3) && gaps.iter().all(|gap| said.contains(gap));
    ensure!(is_as_expected, "`{line}` ended with {}, and should say {gaps:?}: {said}", output.status);
    Ok(())
}

/// The scheduled backups in one of `states`, oldest first.
fn listed(client: &Client, location: &str, states: &[&str]) -> anyhow::Result<Vec<String>> {
    let list = client.json(&format!("snapshot list {location} --json"))?;
    let wanted =
        items(&list["backups"]).filter(|backup| states.iter().any(|state| backup["state"] == *state));
    Ok(wanted.filter_map(|backup| backup["location"].as_str().map(str::to_owned)).collect())
}
