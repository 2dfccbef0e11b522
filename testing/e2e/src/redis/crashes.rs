//! Kills the leader, and then all members, while clients use every member.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::{self, Althing};
use workloads::Running;
use workloads::redis::Structures;

use super::members;
use super::programs;
use crate::outages::{self, Outage, Phase, Suite};

/// Between two operations of a client.
const PACE: Duration = Duration::from_millis(10);

/// How many more operations of each client, through each member, are awaited between two faults.
const PROGRESS: u64 = 15;

const ROUND: [Outage; 2] = [Outage::Leader("redis"), Outage::All(Duration::ZERO)];

struct Crashes {
    cluster: Cluster,
    load: Running,
}

pub(super) fn run(althing: &Althing, rounds: u32) -> anyhow::Result<()> {
    let cluster = members::start(althing, 3)?;
    let ports = cluster.ports("redis");
    ensure!(redis_cli(ports[0], &["set", "greeting", "hello"])? == "OK");
    let load = Running::start("redis", Structures { keyspace: "redis", pause: PACE }, &cluster);
    let mut crashes = Crashes { cluster, load };
    outages::run(&mut crashes, (0..rounds).flat_map(|_| ROUND))?;
    let summary = crashes.load.finish()?;
    for port in ports {
        ensure!(redis_cli(port, &["get", "greeting"])? == "hello");
    }
    println!("{summary}, through {rounds} kills of the leader and of all members");
    Ok(())
}

fn redis_cli(port: u16, args: &[&str]) -> anyhow::Result<String> {
    Ok(tools::run(Command::new(programs::tool("redis-cli")?).args(["-p", &port.to_string()]).args(args))?
        .trim_end()
        .to_owned())
}

impl Suite for Crashes {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn check(&mut self, outage: Outage, phase: Phase) -> anyhow::Result<()> {
        match (outage, phase) {
            (Outage::Leader(_), Phase::Before | Phase::Down) | (_, Phase::Back) => {
                self.load.await_progress(&self.cluster.running(), PROGRESS)
            }
            _ => Ok(()),
        }
    }

    fn leader(&mut self, _keyspace: &str) -> anyhow::Result<usize> {
        members::leader(&self.cluster)
    }

    fn await_serving(&mut self, _members: &[usize]) -> anyhow::Result<()> {
        members::wait_until_serving(&self.cluster.ports("redis"))
    }
}
