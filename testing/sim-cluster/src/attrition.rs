//! Three of seven members die one after the other, and no operator acts.
//!
//! Each first comes back at the worst moment: just when its replicas have begun to move away.

use std::time::Duration;

use anyhow::Context;
use operator::Machines;
use sim_kernel::random::millis_between;
use workloads::Running;
use workloads::healing::{check_healed, hosts, is_dead};
use workloads::services::await_progress;

use crate::journal;
use crate::site::Site;

pub const MEMBERS: usize = 7;
const DEATHS: usize = 3;

/// Healing takes about a third of this.
const HEALING_LIMIT: Duration = Duration::from_secs(60);

/// Longer than any run.
pub const FOR_GOOD: Duration = Duration::from_secs(86_400);

/// Ends with all members running again, so that the workloads can read through each.
pub fn run(site: &mut Site, loads: &mut [Running]) -> anyhow::Result<()> {
    until(site, "automation is on", |site| site.admin().run("automation on").map(drop))?;
    for death in 1..=DEATHS {
        let victim = choose_victim(site)?;
        let name = site.cluster.name(victim).to_owned();
        site.lose_power(victim, FOR_GOOD)?;
        until(site, "it counts as dead", |site| {
            is_dead(&site.admin(), &name)?.then_some(()).context("not yet")
        })?;
        pass(site, 0, 1_000)?;
        site.release(victim);
        pass(site, 500, 9_000)?;
        site.lose_power(victim, FOR_GOOD)?;
        await_healing(site, "the others take over")?;
        journal::note(None, "healed", format!("without {name}"));
        // No standby is left for the last one's vote, and a keyspace on every member is only created while all voters are up.
        for loads in loads.split_mut(|load| death == DEATHS && load.name() == "keyspaces") {
            await_progress(loads, &site.cluster.running(), 1)?;
        }
    }
    (0..MEMBERS).for_each(|node| site.release(node));
    site.step()?;
    await_healing(site, "the dead return")
}

fn await_healing(site: &mut Site, what: &str) -> anyhow::Result<()> {
    until(site, what, |site| check_healed(&site.admin(), &site.cluster))
}

/// One with a placed replica, if there is any: the death of another moves at most a vote.
fn choose_victim(site: &mut Site) -> anyhow::Result<usize> {
    let hosts = until(site, "the cluster answers", |site| hosts(&site.admin()))?;
    let mut running = site.cluster.running();
    running.retain(|node| hosts.is_empty() || hosts.iter().any(|host| host == site.cluster.name(*node)));
    site.rng.pick(&running).copied().context("no host runs")
}

/// Lets time pass until `check` succeeds.
pub fn until<T>(
    site: &mut Site,
    what: &str,
    check: impl Fn(&Site) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = sim_env::now() + HEALING_LIMIT;
    loop {
        match check(site) {
            Err(_) if sim_env::now() < deadline => pass(site, 400, 400)?,
            outcome => return outcome.with_context(|| format!("waiting until {what}")),
        }
    }
}

/// Lets a random time pass.
pub fn pass(site: &mut Site, least_ms: u64, most_ms: u64) -> anyhow::Result<()> {
    let end = sim_env::now() + millis_between(&mut site.rng, least_ms, most_ms);
    while sim_env::now() < end {
        site.step()?;
    }
    Ok(())
}
