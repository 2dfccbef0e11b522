//! What must hold while a fault lasts.

use std::time::Duration;

use anyhow::{Context, ensure};
use operator::{Machines, doctor};
use serde_json::Value;

use super::KEYSPACES;
use crate::attrition::{FOR_GOOD, pass, until};
use crate::site::Site;
use crate::{damage, journal};

/// Far above a write with healthy disks, and below one sync of a slow one.
const USUAL_LATENCY: Duration = Duration::from_millis(200);

/// More than one packet holds.
const LARGE_BYTES: usize = 4096;

/// A client that has waited this long must show in `doctor`.
const STALLED_MS: u64 = 10_000;

/// Adds to a keyspace's counter through one member, and returns its value.
pub fn add(site: &Site, keyspace: &str, node: usize, amount: u64) -> anyhow::Result<u64> {
    let reply = site.cluster.redis(keyspace, node)?.call(&format!("incrby counter {amount}"))?;
    reply.parse().with_context(|| format!("{keyspace} answers {reply:?} at {}", site.cluster.name(node)))
}

/// Every keyspace takes a write through each of these members, each within `limit`.
fn write_through(site: &Site, nodes: &[usize], limit: Duration) -> anyhow::Result<()> {
    for &node in nodes {
        let name = site.cluster.name(node);
        for keyspace in KEYSPACES {
            let began = sim_env::now();
            add(site, keyspace, node, 1)?;
            let took = sim_env::now() - began;
            site.cluster
                .redis(keyspace, node)?
                .expect(&format!("set large {}", "v".repeat(LARGE_BYTES)), "OK")?;
            ensure!(took <= limit, "a write to {keyspace} takes {took:?} at {name}");
        }
        site.cluster.althing(node).run("put lasting 1").with_context(|| format!("default at {name}"))?;
    }
    Ok(())
}

/// The clients of these members get their progress and their usual latency back.
pub fn clients_recover(site: &mut Site, healthy: &[usize]) -> anyhow::Result<()> {
    until(site, "the clients of the healthy members recover", |site| {
        write_through(site, healthy, USUAL_LATENCY)
    })
}

/// `doctor` is clean while a client blocks on purpose, and is not while one is held up.
pub fn diagnosis_follows_the_clients(site: &mut Site) -> anyhow::Result<()> {
    let connect = || site.cluster.redis(KEYSPACES[0], 0);
    let mut blocked = connect()?;
    let mut held = connect()?;
    let mut operator = connect()?;
    blocked.send_lines(&["blpop nothing 0"])?;
    pass(site, STALLED_MS, STALLED_MS)?;
    doctor::finds_at_most(site, &damage::findings(site))?;

    operator.expect("client pause 600000 write", "OK")?;
    held.send_lines(&["set held 1"])?;
    pass(site, STALLED_MS, STALLED_MS)?;
    let said = site.admin().output("doctor")?;
    ensure!(
        said.contains("CLIENT PAUSE"),
        "a write has waited for {STALLED_MS} ms, and doctor says:\n{said}"
    );
    operator.expect("client unpause", "OK")
}

pub fn doctor_names(site: &mut Site, victim: usize) -> anyhow::Result<()> {
    until(site, "doctor names the member", |site| {
        let said = site.admin().output("doctor")?;
        let first = said.lines().nth(1).unwrap_or_default();
        ensure!(
            first.starts_with("wrong") && first.contains(site.cluster.name(victim)),
            "it begins with: {first}"
        );
        Ok(())
    })
}

pub fn every_member_may_stop(site: &mut Site) -> anyhow::Result<()> {
    until(site, "every member may stop", |site| {
        let ask = |node| site.admin().run(&format!("members can-stop {}", site.cluster.name(node))).map(drop);
        (0..site.setup.members).try_for_each(ask)
    })
}

/// Each replica of `victim` is replaced, or is said to wait for room.
pub fn repairs_end(site: &mut Site, victim: usize) -> anyhow::Result<()> {
    until(site, "every repair that fits has ended", |site| {
        let plan = site.admin().json("keyspace plan --json")?;
        let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
        let moves = items(&plan["moves"]);
        ensure!(moves.iter().all(|step| step["what"] != "replica"), "moves are left: {moves:?}");
        for shard in items(&plan["shards"]) {
            let is_held = items(&shard["hosts"]).iter().any(|host| host["name"] == site.cluster.name(victim));
            let is_this = |it: &Value| it["keyspace"] == shard["keyspace"] && it["shard"] == shard["shard"];
            ensure!(!is_held || items(&plan["waiting"]).iter().any(is_this), "not repaired: {shard}");
        }
        Ok(())
    })
}

/// If `can-stop` says yes, stopping the member stops no writes of the other `healthy` ones.
pub fn stop_if_allowed(site: &mut Site, node: usize, healthy: &[usize]) -> anyhow::Result<()> {
    let name = site.cluster.name(node).to_owned();
    if site.admin().run(&format!("members can-stop {name}")).is_err() {
        return Ok(());
    }
    journal::note(None, "lasting", format!("{name} may stop, and is stopped"));
    site.admin().run(&format!("members maintenance {name} --for 5m"))?;
    site.stop(node, FOR_GOOD)?;
    until(site, "it has stopped", |site| site.cluster.pid(node).is_none().then_some(()).context("it runs"))?;
    let others: Vec<_> = healthy.iter().copied().filter(|other| *other != node).collect();
    until(site, &format!("writes go on without {name}, which could stop"), |site| {
        write_through(site, &others, Duration::MAX)
    })?;
    site.release(node);
    clients_recover(site, healthy)?;
    site.admin().run(&format!("members maintenance {name} --for 0")).map(drop)
}
