//! `consul lock` at a member and through an agent: it is told when it may have lost its lock, and only then.

use std::process::Command;

use anyhow::ensure;
use cluster::Cluster;
use cluster::process::Logged;
use cluster::tools::Althing;
use cluster::wait::until_ok;
use rustix::process::Signal;

use super::servers::Server;
use super::setup::{conda_program, get};

/// What `consul lock -verbose` prints.
const HOLDS: &str = "Starting handler";
const IS_TOLD: &str = "Lock lost";

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = Cluster::plan(althing, 3)?.with_ports(&["gossip"])?.started()?;
    await_registry(&cluster)?;
    let agent = Server::agent(&cluster, &[])?;
    let leader = cluster.leader_of("system")?;
    let own = (leader + 1) % 3;
    // Without an agent, only its retries carry a holder over its member's restart.
    let mut holders = [
        hold("direct", cluster.port("default", own), &["-monitor-retry=60"])?,
        hold("agent", agent.http, &[])?,
    ];

    cluster.stop(leader, Signal::KILL)?;
    cluster.restart(&[leader])?;
    await_registry(&cluster)?;
    still_hold(&holders, "an election")?;

    for member in cluster.all() {
        cluster.stop(member, Signal::TERM)?;
        cluster.restart(&[member])?;
        await_registry(&cluster)?;
    }
    still_hold(&holders, "a rolling restart")?;

    for member in cluster.all().into_iter().filter(|member| *member != own) {
        cluster.signal(member, Signal::STOP)?;
    }
    for holder in &mut holders {
        holder.wait_for_line(IS_TOLD)?;
    }
    println!("ok   both holders are told when no quorum is left");
    Ok(())
}

fn hold(key: &str, port: u16, flags: &[&str]) -> anyhow::Result<Logged> {
    let mut command = Command::new(conda_program("consul")?);
    command.args(["lock", "-verbose", &format!("-http-addr=127.0.0.1:{port}")]).args(flags);
    // The child ends with its parent, however that ends.
    command.args([key, "while kill -0 $PPID; do sleep 1; done"]);
    let mut holder = Logged::start(&mut command)?;
    holder.wait_for_line(HOLDS)?;
    Ok(holder)
}

fn still_hold(holders: &[Logged], event: &str) -> anyhow::Result<()> {
    for said in holders.iter().map(Logged::said) {
        ensure!(!said.contains(IS_TOLD), "a holder gave up during {event}:\n{said}");
    }
    println!("ok   both holders keep their locks through {event}");
    Ok(())
}

fn await_registry(cluster: &Cluster) -> anyhow::Result<()> {
    for port in cluster.ports("default") {
        until_ok("the registry answers", || get(port, "/v1/catalog/nodes"))?;
    }
    Ok(())
}
