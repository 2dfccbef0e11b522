//! A cluster with a port for each of several Redis keyspaces.

use std::fmt;

use cluster::Cluster;
use cluster::tools::Althing;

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
}

impl Deployment {
    /// Starts the members. The keyspaces do not exist yet.
    pub fn start(althing: &Althing, shape: Shape) -> anyhow::Result<Deployment> {
        let names: Vec<String> = (0..KEYSPACES).map(name).collect();
        Ok(Deployment {
            cluster: Cluster::plan(althing, shape.members)?.with_ports(&names)?.started()?,
            shape,
        })
    }

    pub fn create_keyspaces(&self) -> anyhow::Result<()> {
        let replicas =
            self.shape.placed_on.map(|replicas| format!(" --replicas={replicas}")).unwrap_or_default();
        let create =
            |name| self.cluster.admin().run(&format!("keyspace create {name} --model=redis{replicas}"));
        (0..KEYSPACES).map(name).try_for_each(|name| create(name).map(drop))
    }

    /// The port of the member that leads a keyspace now.
    pub fn leader_port(&self, keyspace: usize) -> anyhow::Result<u16> {
        Ok(self.cluster.port(&name(keyspace), self.cluster.leader_of(&name(keyspace))?))
    }

    pub fn pids(&self) -> Vec<u32> {
        (0..self.shape.members).filter_map(|member| self.cluster.pid(member)).collect()
    }
}

fn name(keyspace: usize) -> String {
    format!("bench{keyspace}")
}
