//! A cluster whose members each have a ZooKeeper port.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use rustix::process::Signal;

use crate::redis::deployment::eventually;
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};

/// The keyspace that has a second port, and does not exist until a test creates it.
const SECOND: &str = "second";

/// Running members.
pub struct Deployment {
    /// Their processes.
    pub cluster: Cluster,
    /// Each member's port for the keyspace `zookeeper`.
    pub ports: Vec<u16>,
    /// Each member's port for the keyspace `second`.
    pub(super) second_ports: Vec<u16>,
    pub(super) program: Althing,
}

impl Deployment {
    /// # Errors
    /// A member does not start; likewise below.
    pub fn start(althing: &Althing, members: usize) -> anyhow::Result<Deployment> {
        let free = free_ports(2 * members)?;
        let mut cluster = Cluster::plan_at(althing, &free[..members])?;
        for (node, (first, second)) in cluster.nodes.iter_mut().zip(&free[members..]) {
            node.flags = vec![
                format!("--listen=zookeeper=127.0.0.1:{first}"),
                format!("--listen={SECOND}=127.0.0.1:{second}"),
            ];
        }
        let (ports, second_ports) = free[members..].iter().copied().unzip();
        let deployment =
            Deployment { cluster: cluster.started()?, ports, second_ports, program: althing.clone() };
        deployment.wait_until_serving(&(0..members).collect::<Vec<_>>())?;
        Ok(deployment)
    }

    /// A connection string.
    pub fn hosts(&self) -> String {
        hosts(&self.ports)
    }

    /// Runs an `althing` command whose arguments have no spaces.
    pub fn althing(&self, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(&self.program.binary);
        command.env("ETCDCTL_COMMAND_TIMEOUT", "30s").args(["--endpoints", &self.cluster.endpoints()]);
        tools::run(command.args(line.split(' ')))
    }

    /// The member that leads the keyspace `zookeeper`.
    pub fn leader(&self) -> anyhow::Result<usize> {
        let leads = |port: &u16| mode(*port).is_ok_and(|mode| mode != "follower");
        eventually(|| self.ports.iter().position(leads).context("no member leads"))
    }

    /// Ends members with SIGKILL, all at once.
    pub fn kill(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster.signal(*member, Signal::KILL))?;
        members.iter().try_for_each(|member| self.cluster.wait_until_ended(*member).map(drop))
    }

    /// Starts members again, and waits until they serve.
    pub fn restart(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster.spawn(*member))?;
        self.wait_until_serving(members)
    }

    fn wait_until_serving(&self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| {
            eventually(|| mode(self.ports[*member])).map(drop).with_context(|| self.cluster.log_tail(*member))
        })
    }
}

/// The connection string for these ports.
pub(super) fn hosts(ports: &[u16]) -> String {
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}

/// What `srvr` says that a server is, such as `leader`. It fails unless the server serves.
pub(super) fn mode(port: u16) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"srvr")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let mode = answer.lines().find_map(|line| line.strip_prefix("Mode: "));
    Ok(mode.with_context(|| format!("port {port} does not serve: {answer}"))?.to_owned())
}
