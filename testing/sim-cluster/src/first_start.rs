//! A member that dies while it creates its files. Faults at random times hardly ever meet those few milliseconds.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use operator::Machines;
use rustix::process::Signal;

use crate::site::Site;

/// The directory is read once for each sync, which would be too often with a faster disk.
pub const SYNC_TIME: Duration = Duration::from_millis(5);

/// About how many writes and syncs it takes to create a replica.
const STEPS: u64 = 150;

/// Until `is_done`, one member is killed or loses power shortly after each new directory appears. It starts again at once.
pub fn interrupt_until(site: &mut Site, is_done: impl Fn() -> bool) -> anyhow::Result<()> {
    let node = site.rng.below(site.setup.members as u64) as usize;
    let mut known = BTreeSet::new();
    while !is_done() {
        sleep(SYNC_TIME);
        site.check_exits()?;
        let count = known.len();
        known.extend(directories(&site.cluster.nodes[node].data_dir).flat_map(|it| directories(&it)));
        if known.len() > count {
            sleep(SYNC_TIME * site.rng.below(STEPS) as u32);
            match site.rng.below(2) {
                0 => site.lose_power(node, Duration::ZERO)?,
                _ => site.end(node, Signal::KILL)?,
            }
            site.revive(node)?;
        }
    }
    Ok(())
}

fn directories(parent: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(parent)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.is_dir())
}
