//! Patroni keeps its PostgreSQL primary while every member is killed and restarted.
//!
//! ```text
//!   members   ███████ SIGKILL ░░ n1 alone ░░░░░░░░ all three ██████████
//!   primary   ───────── the same postmaster, never demoted ────────────
//! ```
//!
//! Patroni rides out an outage that is shorter than its `retry_timeout`. It does not ride out wrong answers, such as a list of
//! members without client URLs from a member that has just restarted.

pub(crate) mod consul;
mod node;
pub(crate) mod partition;

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::until;
use rustix::process::Signal;

use node::{Installation, Node};

/// How long one member runs without the others: long enough for Patroni to ask it several times.
const ALONE_FOR: Duration = Duration::from_secs(8);

/// Runs the scenario once.
///
/// # Errors
/// If the primary is demoted, or something could not be run.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let installation = Installation::new()?;
    let mut cluster = Cluster::plan(althing, althing.nodes())?.started()?;
    let primary = Node::start(&installation, "pg1", &cluster.endpoints())?;
    wait_until(&primary, "becomes the primary", || primary.is("primary"))?;
    let replica = Node::start(&installation, "pg2", &cluster.endpoints())?;
    wait_until(&replica, "becomes a replica", || replica.is("replica"))?;
    primary.sql("create table t (n int); insert into t values (1)")?;
    let started = primary.sql("select pg_postmaster_start_time()")?;
    println!("pg1 is the primary, and pg2 its replica");

    let members = cluster.nodes.len();
    for index in 0..members {
        cluster.stop(index, Signal::KILL)?;
    }
    cluster.spawn(0)?;
    std::thread::sleep(ALONE_FOR);
    (1..members).try_for_each(|index| cluster.spawn(index))?;
    (0..members).try_for_each(|index| cluster.wait_until_serving(index))?;
    println!("killed all {members} members; one ran alone for {} s, then all", ALONE_FOR.as_secs());

    for node in [&primary, &replica] {
        // The first of these may end a cycle that began during the outage.
        for _ in 0..2 {
            let seen = node.dcs_last_seen();
            wait_until(node, "reaches the cluster again", || node.dcs_last_seen() > seen)?;
        }
    }
    let log = primary.log();
    if let Some(line) = log.lines().find(|line| line.to_lowercase().contains("demot")) {
        bail!("the primary was demoted: {line}\n{}", primary.log_tail());
    }
    ensure!(primary.is("primary") && replica.is("replica"), "the roles changed:\n{}", primary.log_tail());
    ensure!(primary.sql("select pg_postmaster_start_time()")? == started, "the primary was restarted");
    primary.sql("insert into t values (2)")?;
    let has_both_rows = || replica.sql("select count(*) from t").is_ok_and(|count| count == "2");
    wait_until(&replica, "replicates a new row", has_both_rows)?;
    println!("pg1 stayed the primary, and pg2 still replicates from it");
    Ok(())
}

fn wait_until(node: &Node<'_>, what: &str, holds: impl Fn() -> bool) -> anyhow::Result<()> {
    until(what, || Ok(holds())).with_context(|| format!("{} never {what}:\n{}", node.name, node.log_tail()))
}
