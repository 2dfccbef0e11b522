//! A cluster whose members have zones, and a port for each of two keyspaces.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tls::testing::{Authority, Wish};

use crate::keyspaces::setup::{TIMEOUT, eventually, items};
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};

/// An etcd keyspace, and one of the model that a part chooses.
pub const EVENTS: &str = "events";
pub const SECOND: &str = "second";

pub struct Fleet {
    pub cluster: Cluster,
    program: PathBuf,
    etcdctl: PathBuf,
    /// By member: the ports of [`EVENTS`] and [`SECOND`].
    ports: Vec<(u16, u16)>,
    authority: Option<Arc<Authority>>,
}

/// A command-line client of one port.
pub struct Client {
    program: PathBuf,
    endpoint: String,
    variables: Vec<(&'static str, String)>,
}

impl Fleet {
    /// Starts a member in each of `zones`. With an authority every port uses TLS, and clients show certificates.
    pub fn start(
        althing: &Althing,
        zones: &[&str],
        flags: &[&str],
        authority: Option<Arc<Authority>>,
    ) -> anyhow::Result<Fleet> {
        let etcdctl = tools::etcd()?.join("etcdctl");
        let mut free = free_ports(2 * zones.len())?;
        let ports = free.split_off(zones.len());
        let flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
        let mut cluster = Cluster::plan_at(althing, &free)?.with_flags(&flags).secured(authority.clone());
        for ((node, zone), ports) in cluster.nodes.iter_mut().zip(zones).zip(&ports) {
            node.flags = own_flags(zone, *ports, authority.is_some());
        }
        let mut fleet = Fleet { cluster, program: althing.binary.clone(), etcdctl, ports, authority };
        fleet.restart(&fleet.all())?;
        Ok(fleet)
    }

    /// Adds a member and starts it.
    pub fn add(&mut self, zone: &str) -> anyhow::Result<usize> {
        let free = free_ports(2)?;
        let member = self.cluster.plan_joiner(free[0])?;
        self.cluster.nodes[member].flags = own_flags(zone, free[1], false);
        self.ports.push(free[1]);
        let add = format!("members add {} --peer-urls http://127.0.0.1:{}", self.name(member), free[0].1);
        eventually(|| match self.althing(0).run(&add) {
            Err(error) if !format!("{error:#}").contains("already exists") => Err(error),
            _ => Ok(()),
        })?;
        self.restart(&[member])?;
        Ok(member)
    }

    pub fn kill(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster.signal(*member, Signal::KILL))?;
        members.iter().try_for_each(|member| self.cluster.wait_until_ended(*member).map(drop))
    }

    pub fn restart(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster.spawn(*member))?;
        members.iter().try_for_each(|member| self.cluster.wait_until_serving_within(TIMEOUT, *member))
    }

    pub fn all(&self) -> Vec<usize> {
        (0..self.cluster.nodes.len()).collect()
    }

    pub fn name(&self, member: usize) -> &str {
        &self.cluster.nodes[member].name
    }

    /// Where a member serves a keyspace; for any other name, its client port.
    pub fn port(&self, keyspace: &str, member: usize) -> u16 {
        match keyspace {
            EVENTS => self.ports[member].0,
            SECOND => self.ports[member].1,
            _ => self.cluster.nodes[member].client_port,
        }
    }

    pub fn url(&self, keyspace: &str, member: usize) -> String {
        let scheme = if self.authority.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.port(keyspace, member))
    }

    /// The `althing` commands on a member's client port; under TLS, with the certificate of `root`.
    pub fn althing(&self, member: usize) -> Client {
        Client { program: self.program.clone(), ..self.etcdctl_as("root", "default", member) }
    }

    pub fn etcdctl(&self, keyspace: &str, member: usize) -> Client {
        self.etcdctl_as("root", keyspace, member)
    }

    pub fn etcdctl_as(&self, user: &str, keyspace: &str, member: usize) -> Client {
        let mut variables =
            vec![("ETCDCTL_COMMAND_TIMEOUT", "20s".to_owned()), ("ETCDCTL_DIAL_TIMEOUT", "20s".to_owned())];
        if let Some(authority) = &self.authority {
            variables.extend(tools::etcdctl_certificates(&authority.options(user, Wish::default())));
        }
        Client { program: self.etcdctl.clone(), endpoint: self.url(keyspace, member), variables }
    }

    /// The members that vote in each shard of a keyspace, as the member `asked` tells.
    pub fn voters(&self, keyspace: &str, asked: usize) -> anyhow::Result<Vec<Vec<usize>>> {
        let shown = self.althing(asked).json(&format!("keyspace show {keyspace} --json"))?;
        let of_group = |group: &Value| {
            let is_voter =
                |member: &usize| items(&group["voters"]).any(|voter| voter["name"] == self.name(*member));
            self.all().into_iter().filter(is_voter).collect()
        };
        Ok(items(&shown["groups"]).map(of_group).collect())
    }

    /// A member that has no replica of a keyspace with one shard.
    pub fn outsider(&self, keyspace: &str) -> anyhow::Result<usize> {
        let voters = self.voters(keyspace, 0)?.concat();
        self.all().into_iter().find(|member| !voters.contains(member)).context("every member has a replica")
    }

    /// The keyspaces of the groups in a member's data directory.
    pub fn stored(&self, member: usize) -> Vec<String> {
        let groups = std::fs::read_dir(self.cluster.nodes[member].data_dir.join("groups"));
        let label = |group: std::fs::DirEntry| std::fs::read_to_string(group.path().join("keyspace")).ok();
        let labels = groups.into_iter().flatten().flatten().filter_map(label);
        labels.filter_map(|label| label.lines().next().map(str::to_owned)).collect()
    }

    /// Adds the end of every member's log to a failure.
    pub fn explain(&self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        let tail = |member| format!("--- {}\n{}\n", self.name(member), self.cluster.log_tail(member));
        outcome.with_context(|| self.all().into_iter().map(tail).collect::<String>())
    }
}

impl Client {
    /// A command whose arguments have no spaces.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .envs(self.variables.iter().cloned())
            .args(["--endpoints", &self.endpoint])
            .args(line.split(' '));
        command
    }

    /// Its output without the last line break.
    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        Ok(tools::run(&mut self.command(line))?.trim_end().to_owned())
    }

    /// Its output, also if it ends with a failure.
    pub fn output(&self, line: &str) -> anyhow::Result<String> {
        Ok(String::from_utf8(self.command(line).output()?.stdout)?)
    }

    pub fn json(&self, line: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.run(line)?)?)
    }

    pub fn prints(&self, line: &str, expected: &str) -> anyhow::Result<()> {
        let found = self.run(line)?;
        ensure!(
            found.contains(expected),
            "`{line}` at {} printed {found:?}, without {expected:?}",
            self.endpoint
        );
        Ok(())
    }

    pub fn is_refused(&self, line: &str, reason: &str) -> anyhow::Result<()> {
        let output = self.command(line).output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success(), "`{line}` was not refused");
        ensure!(said.contains(reason), "`{line}` does not say {reason:?}: {said}");
        Ok(())
    }
}

fn own_flags(zone: &str, (events, second): (u16, u16), is_tls: bool) -> Vec<String> {
    let host = if is_tls { "tls://127.0.0.1" } else { "127.0.0.1" };
    vec![format!("--zone={zone}"), format!("--listen={EVENTS}={host}:{events},{SECOND}={host}:{second}")]
}
