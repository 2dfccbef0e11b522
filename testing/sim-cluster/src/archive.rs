//! Some runs keep a continuous archive through all their faults. At their end it is verified, and restored to random moments.

use std::thread::sleep;
use std::time::Duration;

use operator::Machines;
use rustix::process::Signal;
use sim_kernel::random::millis_between;
use workloads::ladder::Ladder;

use crate::journal;
use crate::setup::KEY_FILE;
use crate::site::Site;

/// The members' `--backup-to`.
pub const DIRECTORY: &str = "archive";

const MOMENTS: usize = 5;
const PAUSE: Duration = Duration::from_millis(5);

/// All workloads must have ended, and authentication must be off. A member is killed and restarted meanwhile.
pub fn check(site: &mut Site) -> anyhow::Result<()> {
    let ladder =
        Ladder::start(&site.admin(), format!("{DIRECTORY} --encryption-key-file {KEY_FILE}"), PAUSE)?;
    sleep(millis_between(&mut site.rng, 1_500, 3_000));
    let victim = site.rng.below(site.setup.members as u64) as usize;
    site.end(victim, Signal::KILL)?;
    sleep(millis_between(&mut site.rng, 0, 3_000));
    site.revive(victim)?;
    site.cluster.wait_until_serving(victim)?;
    sleep(millis_between(&mut site.rng, 1_500, 3_000));
    let summary = ladder.check(&site.admin(), &mut site.rng, MOMENTS)?;
    journal::note(None, "checked", format!("archive: {summary}"));
    Ok(())
}
