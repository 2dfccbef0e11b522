//! Power cuts under a keyspace with `--durability memory`, in the healthy cluster.
//!
//! | Who loses power | What must follow |
//! |---|---|
//! | One replica after the other | No write is lost, and nothing forks, also after a crash of all processes |
//! | All, and the member with the longest log stays down | The shard waits, and `doctor` names that member and the command. Then no write is lost |
//! | All, just after writes | The shard goes on with a prefix of the writes, forks, and `doctor` reports the loss |

use std::ops::Range;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, until_ok};
use operator::Machines;
use rustix::process::Signal;
use serde_json::Value;
use workloads::net;

use crate::scenario::await_replicas;
use crate::site::Site;

/// Every member has it.
pub const KEYSPACE: &str = "unsynced";
pub const PLACED_KEYSPACE: &str = "placed-unsynced";

/// A part of the finding that `doctor` rightly has for ten minutes.
pub const LOSS_REPORT: &str = "may have lost its writes";

/// Each round of writes fills many sectors, so that a power cut is all but sure to lose some.
const WRITES: usize = 40;
const VALUE_BYTES: usize = 600;

/// Several times what a shard needs to go on, once it may.
const WATCHED_FOR: Duration = Duration::from_secs(10);
const BACK_WITHIN: Duration = Duration::from_secs(30);

pub fn check(site: &mut Site, keyspace: &'static str) -> anyhow::Result<String> {
    set_durability(site, keyspace, "memory")?;
    let replicas = voters(site, keyspace)?.len();
    cut_one_at_a_time(site, keyspace)?;
    cut_all_and_keep_longest_down(site, keyspace)?;
    let kept = cut_all_after_writes(site, keyspace)?;
    until_ok("the shard has all its replicas again", || {
        sleep(WATCHED_FOR / 10);
        let found = voters(site, keyspace)?.len();
        ensure!(found == replicas, "it has {found} of {replicas}");
        Ok(())
    })?;
    set_durability(site, keyspace, "disk")?;
    Ok(format!("{keyspace} came back by itself, with {kept} of its last {WRITES} writes"))
}

fn cut_one_at_a_time(site: &mut Site, keyspace: &str) -> anyhow::Result<()> {
    let before = last_forks(site)?;
    let hosts = voters(site, keyspace)?;
    write(site, keyspace, hosts[0], 0..WRITES)?;
    for &node in &hosts {
        site.lose_power(node, Duration::ZERO)?;
        site.revive(node)?;
        await_votes(site, keyspace)?;
    }
    sleep(WATCHED_FOR / 4);
    let running = site.cluster.running();
    running.iter().try_for_each(|node| site.end(*node, Signal::KILL))?;
    running.iter().try_for_each(|node| site.revive(*node))?;
    await_votes(site, keyspace)?;
    ensure!(
        count_kept(site, keyspace, hosts[0], 0..WRITES)? == WRITES,
        "a minority's power cut has lost writes"
    );
    ensure!(last_forks(site)? == before, "the history has forked, although a quorum had its log");
    Ok(())
}

fn cut_all_and_keep_longest_down(site: &mut Site, keyspace: &str) -> anyhow::Result<()> {
    let before = last_forks(site)?;
    let mut hosts = voters(site, keyspace)?;
    let turn = site.setup.seed as usize % hosts.len();
    hosts.rotate_left(turn);
    let [longest, behind, other, ..] = hosts[..] else {
        anyhow::bail!("{keyspace} has fewer than three voters")
    };
    let name = site.cluster.name(longest).to_owned();
    eventually(|| site.admin().run(&format!("move-leader {name} --keyspace {keyspace}")))?;
    write(site, keyspace, longest, 0..WRITES)?;
    let running = site.cluster.running();
    site.end(behind, Signal::KILL)?;
    write(site, keyspace, longest, WRITES..2 * WRITES)?;
    // A planned stop syncs the log. It comes last, because an election would sync the others' logs.
    let others = Vec::from_iter(running.iter().copied().filter(|node| *node != longest));
    others.iter().try_for_each(|node| site.lose_power(*node, Duration::ZERO))?;
    site.end(longest, Signal::TERM)?;
    others.iter().try_for_each(|node| site.revive(*node))?;

    let waits = format!("it waits for {name}");
    let said = await_doctor(site, other, &waits)?;
    ensure!(
        said.contains(&format!("althing keyspace repair {keyspace}")),
        "doctor names no command:\n{said}"
    );
    sleep(WATCHED_FOR);
    ensure!(last_forks(site)? == before, "the shard has gone on without {name}, whose log is the longest");

    site.revive(longest)?;
    await_comeback(site, keyspace, other)?;
    let kept = count_kept(site, keyspace, other, 0..2 * WRITES)?;
    ensure!(kept == 2 * WRITES, "the shard has {kept} of the {} writes in the log of {name}", 2 * WRITES);
    ensure!(last_forks(site)? != before, "no fork is recorded");
    await_votes(site, keyspace)
}

/// Returns how many of the last writes were kept.
fn cut_all_after_writes(site: &mut Site, keyspace: &str) -> anyhow::Result<usize> {
    let before = last_forks(site)?;
    let node = voters(site, keyspace)?[0];
    write(site, keyspace, node, 2 * WRITES..3 * WRITES)?;
    cut_all(site)?;
    await_comeback(site, keyspace, node)?;
    let kept = count_kept(site, keyspace, node, 0..3 * WRITES)?;
    ensure!(kept >= 2 * WRITES, "only {kept} writes are left, although {} were synced", 2 * WRITES);
    ensure!(last_forks(site)? != before, "no fork is recorded");
    await_votes(site, keyspace)?;
    let said = await_doctor(site, node, &format!("keyspace {keyspace} {LOSS_REPORT} after 20"))?;
    ensure!(!said.contains("damaged"), "doctor takes a power cut for a faulty disk:\n{said}");
    Ok(kept - 2 * WRITES)
}

/// All machines lose power at once, and start again.
pub fn cut_all(site: &mut Site) -> anyhow::Result<()> {
    let running = site.cluster.running();
    running.iter().try_for_each(|node| site.lose_power(*node, Duration::ZERO))?;
    running.iter().try_for_each(|node| site.revive(*node))
}

pub fn set_durability(site: &Site, keyspace: &str, durability: &str) -> anyhow::Result<()> {
    eventually(|| site.admin().run(&format!("keyspace update {keyspace} --set durability={durability}")))?;
    // The replicas restart for it, once they have drained.
    sleep(WATCHED_FOR / 2);
    await_replicas(&site.admin())
}

fn await_comeback(site: &Site, keyspace: &str, node: usize) -> anyhow::Result<()> {
    let started = sim_env::now();
    until_ok("the keyspace comes back by itself", || {
        site.cluster.redis(keyspace, node)?.expect("set probe 1", "OK")
    })?;
    let took = sim_env::now() - started;
    ensure!(took < BACK_WITHIN, "the keyspace has taken {took:?} to come back");
    Ok(())
}

/// Waits until every member may stop, and so until every replica votes.
fn await_votes(site: &Site, keyspace: &str) -> anyhow::Result<()> {
    await_replicas(&site.admin())?;
    until_ok("every replica votes", || {
        sleep(WATCHED_FOR / 20);
        let hosts = voters(site, keyspace)?;
        ensure!(hosts.len() >= 3, "{keyspace} has {} voters", hosts.len());
        let can_stop =
            |node: &usize| site.admin().run(&format!("members can-stop {}", site.cluster.name(*node)));
        hosts.iter().try_for_each(|node| can_stop(node).map(drop))?;
        let said = site.admin().output("doctor")?;
        ensure!(!said.contains("cannot vote"), "doctor says:\n{said}");
        Ok(())
    })
}

fn await_doctor(site: &Site, node: usize, finding: &str) -> anyhow::Result<String> {
    until_ok("doctor tells of the power cut", || {
        sleep(WATCHED_FOR / 10);
        let said = site.cluster.althing(node).output("doctor")?;
        // The table wraps its cells.
        let said = Vec::from_iter(said.split_whitespace()).join(" ");
        ensure!(said.contains(finding), "{finding:?} is not in: {said}");
        Ok(said)
    })
}

fn voters(site: &Site, keyspace: &str) -> anyhow::Result<Vec<usize>> {
    let asked = *site.cluster.running().first().context("no member runs")?;
    Ok(eventually(|| site.cluster.voters(keyspace, asked))?.concat())
}

/// The ids of the last fork that concerns the services, and of a later one.
fn last_forks(site: &Site) -> anyhow::Result<[Value; 2]> {
    let member =
        site.cluster.addresses("default")[*site.cluster.running().first().context("no member runs")?];
    let status = eventually(|| net::json(member, "GET /althing/v1/fork", &Value::Null))?;
    Ok(["fork", "later_fork"].map(|field| status[field]["id"].clone()))
}

fn write(site: &Site, keyspace: &str, node: usize, mut numbers: Range<usize>) -> anyhow::Result<()> {
    let value = "v".repeat(VALUE_BYTES);
    numbers.try_for_each(|number| {
        eventually(|| site.cluster.redis(keyspace, node)?.expect(&format!("set cut{number} {value}"), "OK"))
    })
}

/// How many of these writes are there. They must be the first ones.
fn count_kept(site: &Site, keyspace: &str, node: usize, numbers: Range<usize>) -> anyhow::Result<usize> {
    let exists = |number| {
        eventually(|| site.cluster.redis(keyspace, node)?.call(&format!("exists cut{number}")))
            .map(|it| it == "1")
    };
    let found = numbers.map(exists).collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(found.is_sorted_by(|earlier, later| earlier >= later), "a write is kept without an earlier one");
    Ok(found.iter().filter(|is_kept| **is_kept).count())
}
