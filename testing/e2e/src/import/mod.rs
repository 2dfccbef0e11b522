//! Moving: whatever a real etcd holds is there after `althing import`, and whatever Althing holds can go back.
//!
//! ```text
//!   seed ──▶ etcd ──followed─▶ Althing ──file──┬──▶ another Althing
//!              └─────file────▶ Althing         └──▶ etcd, restored
//! ```
//!
//! At each end every pair at many revisions, every event, lease, role and user must be equal. `follow.rs` disturbs a live
//! import, and `files.rs` tries the files that are hard to read or to write.

mod contents;
mod files;
mod fill;
mod fixture;
mod follow;

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use cluster::tools::{self, Althing};

use fixture::Fixture;
use follow::Import;

/// What to move.
#[derive(Debug, Args)]
pub struct ImportOptions {
    /// Writes to etcd before the move.
    #[arg(long, default_value_t = 1200)]
    writes: u64,
    /// Seed of the writes.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// A directory with etcd, etcdctl and etcdutl [default: Debian's 3.5]
    #[arg(long, value_name = "DIR")]
    etcd: Option<PathBuf>,
}

/// The password of etcd's `root`.
const ROOT: &str = "root:a good one";

/// What etcdctl is told to make users and roles.
const PEOPLE: [&str; 8] = [
    "role|add|reader",
    "role|grant-permission|reader|read|key1|key3",
    "role|add|root",
    "user|add|root:a good one",
    "user|grant-role|root|root",
    "user|add|ann:hers",
    "user|grant-role|ann|reader",
    "user|add|nobody|--no-password",
];

/// Fills an etcd, moves it in all ways and compares.
///
/// # Errors
/// If anything differs, or something could not be run.
pub fn run(althing: &Althing, options: &ImportOptions) -> anyhow::Result<()> {
    let fixture = Fixture::new(althing, options.etcd.clone().map_or_else(tools::etcd, Ok)?)?;
    round_trip(&fixture, options)?;
    follow::through_a_lost_watch(&fixture, options.seed).context("following through a lost watch")?;
    follow::while_leases_expire(&fixture).context("following while leases expire")?;
    follow::with_certificates_and_users(&fixture).context("following an etcd that needs a login")?;
    follow::is_aborted_without_the_source(&fixture).context("aborting")?;
    files::of_etcds_tools(&fixture, options.seed).context("files of etcd's tools")?;
    files::backup_is_compacted_by_etcd(&fixture).context("compacting a restored backup in etcd")
}

fn round_trip(fixture: &Fixture, options: &ImportOptions) -> anyhow::Result<()> {
    let etcd = fixture.etcd()?;
    let (endpoint, third) = (etcd.endpoints(), options.writes / 3);
    fixture.block_on(async {
        fill::grant(&endpoint).await?;
        let revision = fill::write(&endpoint, options.seed, third).await?;
        fill::compact(&endpoint, revision).await?;
        fill::write(&endpoint, options.seed + 1, third).await
    })?;
    for line in PEOPLE {
        fixture.etcdctl(&etcd, line)?;
    }

    let moved = fixture.althing(3)?;
    let mut import = Import::start(fixture, &etcd, &moved)?;
    fixture.block_on(fill::write(&endpoint, options.seed + 2, third / 2))?;
    // It is told to finish while it is far behind.
    import.suspend()?;
    fixture.block_on(fill::write(&endpoint, options.seed + 3, third / 2))?;
    let said = import.finish()?;
    let expected = fixture.contents(&etcd)?;
    expected.compare(&fixture.contents(&moved)?).context("from an etcd that is written to")?;
    println!("from an etcd that is written to: {said}");
    let again = fixture.import(&moved, &endpoint);
    ensure!(again.is_err_and(|error| error.to_string().contains("not empty")), "it was imported twice");

    let (file, own_file) = (fixture.path("by-etcdctl.db"), fixture.path("by-althing.db"));
    fixture.etcdctl(&moved, &format!("snapshot|save|{file}"))?;
    fixture.run_althing(&moved, &["snapshot", "save", &own_file])?;
    drop(moved);
    expected
        .compare(&fixture.contents(&fixture.restored(&file, &[])?.started()?)?)
        .context("back to etcd")?;
    println!("back to etcd: restored by its own tool");
    let copy = fixture.althing(1)?;
    let said = fixture.run_althing(&copy, &["import", &own_file, "--bump-revision=0"])?;
    expected.compare(&fixture.contents(&copy)?).context("from a file of Althing's")?;
    println!("from a file of Althing's: {said}");
    drop(copy);

    fixture.etcdctl(&etcd, "auth|enable")?;
    fixture.etcdctl(&etcd, &format!("snapshot|save|{file}|--user|{ROOT}"))?;
    let cluster = fixture.althing(1)?;
    let said = fixture.import(&cluster, &file)?;
    let stranger = fixture.etcdctl(&cluster, "get|key1");
    ensure!(
        stranger.is_err_and(|error| error.to_string().contains("user name is empty")),
        "strangers can read"
    );
    fixture
        .etcdctl(&cluster, "get|key1|--user|ann:hers")
        .context("a user's password does not work any more")?;
    fixture.etcdctl(&cluster, &format!("auth|disable|--user|{ROOT}"))?;
    expected.compare(&fixture.contents(&cluster)?).context("from a file of etcd's")?;
    println!("from a file of etcd's: {said}");
    println!("equal: {expected}");
    Ok(())
}
