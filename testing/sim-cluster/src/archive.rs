//! Some runs keep a continuous archive through all their faults. At their end it is verified, and restored to random moments.
//! Then it must get over some `mishaps`.

mod mishaps;

use std::fs;
use std::path::Path;
use std::time::Duration;

use operator::Machines;
use sim_kernel::schedule::{Fault, Schedule};
use workloads::ladder::Ladder;

use crate::journal;
use crate::setup::KEY_FILE;
use crate::site::Site;

/// The members' `--backup-to`.
pub const DIRECTORY: &str = "archive";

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
fn with_key() -> String {
    format!("{DIRECTORY} --encryption-key-file {KEY_FILE}")
}

/// All faults must have ended.
pub fn check(site: &mut Site, ladder: Ladder) -> anyhow::Result<()> {
    let summary = ladder.check(&site.admin(), &mut site.rng, MOMENTS)?;
    journal::note(None, "checked", format!("archive: {summary}"));
    mishaps::check(site)
}

/// The size of the bases at or below `path`. The archive's writer has read them from other members.
pub fn base_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(files) => files.flatten().map(|file| base_bytes(&file.path())).sum(),
        Err(_) if path.iter().any(|part| part == "base") => fs::metadata(path).map_or(0, |it| it.len()),
        Err(_) => 0,
    }
}
