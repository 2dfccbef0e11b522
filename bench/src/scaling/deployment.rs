//! A cluster with a port for each of several Redis keyspaces.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use cluster::redis::Connection;
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};
use e2e::redis::deployment::eventually;

/// The number of keyspaces beside `default`.
pub const KEYSPACES: usize = 5;

/// The size of a cluster, and of each keyspace's group.
#[derive(Clone, Copy)]
pub struct Shape {
    pub members: usize,
    /// `--replicas`; without it every member has a replica, and at most five vote.
    pub placed_on: Option<usize>,
}

impl Shape {
    pub fn replicas(self) -> usize {
        self.placed_on.unwrap_or(self.members)
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} members, keyspaces with {} replicas", self.members, self.replicas())
    }
}

pub struct Deployment {
    cluster: Cluster,
    shape: Shape,
    /// For each keyspace, each member's port.
    ports: Vec<Vec<u16>>,
    binary: PathBuf,
}

impl Deployment {
    /// Starts the members. The keyspaces do not exist yet.
    pub fn start(althing: &Althing, shape: Shape) -> anyhow::Result<Deployment> {
        let free = free_ports((1 + KEYSPACES) * shape.members)?;
        let (own, further) = free.split_at(shape.members);
        let ports: Vec<Vec<u16>> = further
            .chunks(shape.members)
            .map(|pairs| pairs.iter().map(|(port, _)| *port).collect())
            .collect();
        let mut cluster = Cluster::plan_at(althing, own)?;
        for (keyspace, ports) in ports.iter().enumerate() {
            for (node, port) in cluster.nodes.iter_mut().zip(ports) {
                node.flags.push(format!("--listen={}=127.0.0.1:{port}", name(keyspace)));
            }
        }
        Ok(Deployment { cluster: cluster.started()?, shape, ports, binary: althing.binary.clone() })
    }

    pub fn create_keyspaces(&self) -> anyhow::Result<()> {
        for keyspace in 0..KEYSPACES {
            tools::run(
                Command::new(&self.binary)
                    .env("ETCDCTL_COMMAND_TIMEOUT", "30s")
                    .args(["--endpoints", &self.cluster.endpoints()])
                    .args(["keyspace", "create", &name(keyspace), "--model=redis"])
                    .args(self.shape.placed_on.map(|replicas| format!("--replicas={replicas}"))),
            )?;
        }
        Ok(())
    }

    /// The port of the member that leads a keyspace now.
    pub fn leader_port(&self, keyspace: usize) -> anyhow::Result<u16> {
        let leads = |port: &u16| {
            Connection::open(*port).and_then(|mut it| it.info("althing_leader")).is_ok_and(|flag| flag == "1")
        };
        eventually(|| self.ports[keyspace].iter().copied().find(leads).context("no member leads"))
    }

    pub fn pids(&self) -> Vec<u32> {
        (0..self.shape.members).filter_map(|member| self.cluster.pid(member)).collect()
    }
}

fn name(keyspace: usize) -> String {
    format!("bench{keyspace}")
}
