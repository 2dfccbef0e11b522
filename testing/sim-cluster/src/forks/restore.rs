//! Backups and moments of the archive, and their restore.

use std::thread::sleep;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, ensure};
use cluster::items;
use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use types::Rng;

use super::clients::now_ms;
use super::key_flag;
use crate::archive;
use crate::site::Site;

/// The archive's interval, and an upload.
pub const ARCHIVE_LAG: Duration = Duration::from_secs(3);

/// Enough for the elections after a member's death.
const ATTEMPTS: usize = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// What `snapshot restore` can load.
#[derive(Clone)]
pub struct Saved {
    arguments: String,
    /// It has all writes that were acknowledged before.
    pub complete_ms: u64,
}

impl Saved {
    /// Each of the `flags` follows a space.
    pub fn restore(&self, site: &Site, flags: &str) -> anyhow::Result<()> {
        retry(|| site.admin().run(&format!("snapshot restore {}{flags}{}", self.arguments, key_flag(site))))
            .map(drop)
    }
}

/// A cluster that was restored beside production counts as a drill, without any flag. A successor is promoted, as the manual says.
pub fn settle_succession(restored: &Site, is_drill: bool) -> anyhow::Result<()> {
    if !is_drill {
        retry(|| restored.admin().run("fork promote"))?;
    }
    let said = retry(|| restored.admin().run("fork list"))?;
    ensure!(
        said.contains("counts as a drill") == is_drill,
        "a drill is taken for a successor, or the reverse: {said}"
    );
    Ok(())
}

/// Half of the backups are taken while a member is down.
pub fn maybe_lose_member(site: &mut Site, rng: &mut Rng) -> anyhow::Result<()> {
    if site.setup.members > 1 && rng.below(2) == 0 {
        site.end(rng.between(1, site.setup.members as u64 - 1) as usize, Signal::KILL)?;
    }
    Ok(())
}

pub fn back_up(site: &Site) -> anyhow::Result<Saved> {
    let save = || {
        let complete_ms = now_ms();
        let path = format!("backup-at-{complete_ms}");
        let layout = if complete_ms.is_multiple_of(4) { " --all" } else { "" };
        site.admin().run(&format!("snapshot save {path}{layout}{}", key_flag(site)))?;
        Ok(Saved { arguments: path, complete_ms })
    };
    retry(save).context("there is no backup, although at most one member is down")
}

/// Waits until the timeline at this location has a moment later than now.
pub fn await_moment(site: &Site, timeline: &str) -> anyhow::Result<Saved> {
    let complete_ms = now_ms();
    eventually(|| {
        sleep(archive::POLL_INTERVAL);
        let list = site.admin().json(&format!("snapshot list {} --json", archive::with_key()))?;
        let listed = items(&list["timelines"]).find(|it| it["location"] == timeline);
        let newest_ms = listed.and_then(|it| it["to_ms"].as_u64()).filter(|ms| *ms > complete_ms);
        let newest_ms = newest_ms.with_context(|| format!("{timeline} does not go on: {list}"))?;
        let moment = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(newest_ms));
        Ok(Saved { arguments: format!("{timeline} --at {moment}"), complete_ms })
    })
}

/// A scheduled backup follows a fork at once.
pub fn await_backup(site: &Site, after_ms: u64) -> anyhow::Result<()> {
    // A backup's name begins with its time.
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(after_ms));
    let earliest = time.to_string().replace(['-', ':'], "");
    eventually(|| {
        sleep(archive::POLL_INTERVAL);
        let list = site.admin().json(&format!("snapshot list {} --json", archive::with_key()))?;
        let taken = items(&list["backups"]).filter(|backup| backup["state"] == "complete");
        let mut names = taken.filter_map(|backup| backup["location"].as_str()?.rsplit('/').next());
        ensure!(names.any(|name| name > earliest.as_str()), "no backup follows the fork at {time}: {list}");
        Ok(())
    })
}

fn retry<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let early = (1..ATTEMPTS).find_map(|_| attempt().inspect_err(|_| sleep(RETRY_DELAY)).ok());
    early.map_or_else(attempt, Ok)
}
