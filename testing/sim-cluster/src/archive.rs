//! Some runs keep a continuous archive through all their faults. At their end it is verified, and restored to random moments.
//! Then it must get over some `mishaps`.

mod mishaps;

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Client;
use cluster::wait::eventually;
use operator::Machines;
use sim_kernel::schedule::{Fault, Schedule};
use workloads::excuses;
use workloads::ladder::Ladder;

use crate::journal;
use crate::setup::KEY_FILE;
use crate::site::Site;

/// The members' `--backup-to`.
pub const DIRECTORY: &str = "archive";

/// Other clusters at the destination write values to it that do not begin with `own-`.
pub const KEY: &str = "archived";
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

const COPY: &str = "archived-copy";
const MOMENTS: usize = 5;
/// Short enough that steps fall between the answers of a cut that does not hold writes.
const PAUSE: Duration = Duration::from_millis(15);

/// Starts the client whose writes the moments are compared with.
pub fn start(site: &Site, schedule: &Schedule) -> anyhow::Result<Ladder> {
    let has_clock_faults = schedule
        .faults
        .iter()
        .any(|it| matches!(it.fault, Fault::Clock { .. } | Fault::Drift { .. } | Fault::Strobe { .. }));
    Ok(Ladder::start(&site.cluster, &site.admin(), with_key(), PAUSE)?.with_clock_faults(has_clock_faults))
}

/// What the commands take for the archive.
pub fn with_key() -> String {
    format!("{DIRECTORY} --encryption-key-file {KEY_FILE}")
}

/// All faults must have ended.
pub fn check(site: &mut Site, ladder: Ladder) -> anyhow::Result<()> {
    let summary = ladder.check(&site.admin(), &mut site.rng, MOMENTS)?;
    journal::note(None, "checked", format!("archive: {summary}"));
    mishaps::check(site)
}

/// A restore may be refused, or give an earlier write, until the archive has caught up. It never gives another cluster's.
/// Returns the location of the cluster's timeline.
pub fn write_and_restore(admin: &Client) -> anyhow::Result<String> {
    let value = format!("own-{}", sim_env::now().as_micros());
    eventually(|| admin.run(&format!("put {KEY} {value}")))?;
    let (said, found) = eventually(|| {
        sleep(POLL_INTERVAL);
        admin.insist(&format!("keyspace delete {COPY}"), "does not exist")?;
        let said = restore_copy(admin)?;
        let found = admin.run(&format!("get {KEY} --keyspace {COPY}"))?;
        ensure!(
            found == value || !found.starts_with("own-"),
            "the newest moment has {found}, and not {value}"
        );
        Ok((said, found))
    })?;
    ensure!(found == value, "a restore gives {found:?}, which this cluster has never written");
    admin.insist(&format!("keyspace delete {COPY}"), "does not exist")?;
    Ok(said.split_whitespace().nth(3).context("the restore names no timeline")?.to_owned())
}

/// After the restore of an old backup, the command may ask whether the timeline that it has chosen is meant.
fn restore_copy(admin: &Client) -> anyhow::Result<String> {
    let restore = |source: &str| {
        admin.run(&format!(
            "snapshot restore {source} --encryption-key-file {KEY_FILE} --keyspace default --as {COPY}"
        ))
    };
    restore(DIRECTORY).or_else(|error| {
        let said = format!("{error:#}");
        let question = said.lines().find(|line| line.contains("of an earlier cluster has"));
        let chosen = question.and_then(|line| line.split_whitespace().nth(1)).ok_or(error)?;
        excuses::grant("a restore asks for the name of a timeline", "an old backup was restored");
        restore(chosen)
    })
}

/// The size of the bases at or below `path`. The archive's writer has read them from other members.
pub fn base_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(files) => files.flatten().map(|file| base_bytes(&file.path())).sum(),
        Err(_) if path.iter().any(|part| part == "base") => fs::metadata(path).map_or(0, |it| it.len()),
        Err(_) => 0,
    }
}
