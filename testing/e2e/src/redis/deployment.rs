//! A cluster whose members each have a Redis port.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::Signal;

use cluster::redis::Connection;
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};

const TIMEOUT: Duration = Duration::from_secs(90);

/// The keyspace that has a second port, and does not exist until a test creates it.
pub const SECOND: &str = "second";

/// Running members.
pub struct Deployment {
    /// Their processes.
    pub cluster: Cluster,
    /// Each member's port for the keyspace `redis`.
    pub ports: Vec<u16>,
    /// Each member's port for [`SECOND`].
    pub second_ports: Vec<u16>,
    althing: Althing,
}

impl Deployment {
    /// # Errors
    /// A member does not start; likewise below.
    pub fn start(althing: &Althing, members: usize) -> anyhow::Result<Deployment> {
        let free = free_ports(2 * members)?;
        let mut cluster = Cluster::plan_at(althing, &free[..members])?;
        for (node, (first, second)) in cluster.nodes.iter_mut().zip(&free[members..]) {
            node.flags = vec![
                format!("--listen=redis=127.0.0.1:{first}"),
                format!("--listen={SECOND}=127.0.0.1:{second}"),
            ];
        }
        let (ports, second_ports) = free[members..].iter().copied().unzip();
        let deployment =
            Deployment { cluster: cluster.started()?, ports, second_ports, althing: althing.clone() };
        wait_until_serving(&deployment.ports)?;
        Ok(deployment)
    }

    /// The `althing` command, with the members as its endpoints.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.althing.binary);
        command.env("ETCDCTL_COMMAND_TIMEOUT", "30s").args(["--endpoints", &self.cluster.endpoints()]);
        command
    }

    /// Runs an `althing` command whose arguments have no spaces.
    pub fn althing(&self, line: &str) -> anyhow::Result<String> {
        tools::run(self.command().args(line.split(' ')))
    }

    /// Creates [`SECOND`] with these flags.
    pub fn create_second(&self, flags: &str) -> anyhow::Result<()> {
        self.althing(&format!("keyspace create {SECOND} --model redis {flags}"))?;
        wait_until_serving(&self.second_ports)
    }

    /// Connects to a member.
    pub fn connect(&self, member: usize) -> anyhow::Result<Connection> {
        Connection::open(self.ports[member])
    }

    /// The member that leads the keyspace `redis`.
    pub fn leader(&self) -> anyhow::Result<usize> {
        let leads = |member: &usize| {
            self.connect(*member).and_then(|mut it| it.info("althing_leader")).is_ok_and(|flag| flag == "1")
        };
        eventually(|| (0..self.ports.len()).find(leads).context("no member leads"))
    }

    /// Ends members with SIGKILL, all at once.
    pub fn kill(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster.signal(*member, Signal::KILL))?;
        members.iter().try_for_each(|member| self.cluster.wait_until_ended(*member).map(drop))
    }

    /// Starts members again, and waits until all serve.
    pub fn restart(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster.spawn(*member))?;
        wait_until_serving(&self.ports)
    }
}

/// Waits until each port answers a read.
pub fn wait_until_serving(ports: &[u16]) -> anyhow::Result<()> {
    ports.iter().try_for_each(|port| eventually(|| Connection::open(*port)?.call("dbsize").map(drop)))
}

/// Repeats `attempt` until it succeeds, or for a long time.
pub fn eventually<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < TIMEOUT => std::thread::sleep(Duration::from_millis(50)),
            result => return result,
        }
    }
}
