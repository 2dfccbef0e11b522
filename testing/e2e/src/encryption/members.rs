//! Members that open every port, and whose keys change.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::wait::{PATIENCE, eventually};
use cluster::{Client, Cluster, free_ports, http};
use rustix::process::Signal;

use super::key_flag;
use super::search::Files;

/// Where one member serves.
#[derive(Clone)]
pub struct Ports {
    pub althing: Client,
    pub http: u16,
    pub redis: u16,
    pub memcached: u16,
    pub zookeeper: u16,
    gateway: u16,
}

pub struct Members {
    pub cluster: Cluster,
    pub ports: Vec<Ports>,
    /// Whether they open more than etcd's port.
    has_services: bool,
    flags: Vec<String>,
}

impl Members {
    /// Lays out members without starting them.
    pub fn prepare(
        althing: &Althing,
        count: usize,
        has_services: bool,
        flags: &[&str],
    ) -> anyhow::Result<Members> {
        let free = free_ports(3 * count)?;
        let flags: Vec<_> = flags.iter().map(ToString::to_string).collect();
        let cluster = Cluster::plan_at(althing, &free[..count])?;
        let ports = |index: usize| {
            let [(http, _), (redis, memcached), (zookeeper, gateway)] =
                [0, 1, 2].map(|row| free[row * count + index]);
            let althing = cluster.althing(index);
            Ports { althing, http, redis, memcached, zookeeper, gateway }
        };
        let ports = (0..count).map(ports).collect();
        Ok(Members { cluster, ports, has_services, flags })
    }

    /// From their next start on, they open every port.
    pub fn open_services(&mut self) {
        self.has_services = true;
    }

    pub fn data_dir(&self, member: usize) -> &Path {
        &self.cluster.nodes[member].data_dir
    }

    /// The flag for a key file with these keys.
    pub fn key_flag(&self, letters: &str) -> anyhow::Result<String> {
        key_flag(self.cluster.dir(), letters)
    }

    /// Starts a member with these keys, or without the flag if there are none.
    pub fn spawn(&mut self, member: usize, letters: &str) -> anyhow::Result<()> {
        self.set_keys(member, letters)?;
        self.cluster.spawn(member)
    }

    /// Starts all members, each with its keys, and waits until they serve and have converted everything.
    pub fn start(&mut self, keys: &[&str]) -> anyhow::Result<()> {
        keys.iter().enumerate().try_for_each(|(member, letters)| self.spawn(member, letters))?;
        keys.iter().enumerate().try_for_each(|(member, letters)| self.wait_until_converted(member, letters))
    }

    /// Waits as the manual tells an operator to: until the member serves, and its metrics name one key.
    pub fn wait_until_converted(&mut self, member: usize, letters: &str) -> anyhow::Result<()> {
        self.cluster.wait_until_serving_within(PATIENCE, member)?;
        eventually(|| {
            let series = self.key_series(member)?;
            ensure!(
                series.len() == usize::from(!letters.is_empty()),
                "with the keys {letters:?}: {series:?}"
            );
            Ok(())
        })
    }

    /// The lines of a member's metrics that count its directories by key.
    pub fn key_series(&self, member: usize) -> anyhow::Result<BTreeSet<String>> {
        let page = http::get(("127.0.0.1", self.ports[member].http), "/metrics")?;
        Ok(page
            .lines()
            .filter(|line| line.starts_with("althing_encryption_directories"))
            .map(str::to_owned)
            .collect())
    }

    pub fn stop_all(&mut self, signal: Signal) -> anyhow::Result<()> {
        (0..self.ports.len()).try_for_each(|member| self.cluster.signal(member, signal))?;
        (0..self.ports.len()).try_for_each(|member| self.cluster.wait_until_ended(member).map(drop))
    }

    /// Checks that `program` neither serves nor repairs a stopped member with these keys, says `reason`, and changes no file.
    pub fn is_refused(
        &mut self,
        program: &Path,
        member: usize,
        letters: &str,
        reason: &str,
    ) -> anyhow::Result<()> {
        let before = Files::read(self.data_dir(member))?;
        self.cluster.nodes[member].flags = Vec::from_iter(self.key_flags(letters)?);
        let mut repair = vec!["repair-quorum".to_owned(), "--i-accept-data-loss".to_owned()];
        repair.push(format!("--data-dir={}", self.data_dir(member).display()));
        repair.extend(self.key_flags(letters)?);
        for arguments in [self.cluster.flags(member), repair] {
            let what = format!("`{}` with the keys {letters:?}", arguments[0]);
            let ended = tools::run(Command::new("timeout").arg("60").arg(program).args(&arguments));
            let error = format!("{:#}", ended.err().with_context(|| format!("{what} was not refused"))?);
            ensure!(
                error.contains(reason) && !error.contains("damage"),
                "{what} does not say {reason:?}: {error}"
            );
            ensure!(Files::read(self.data_dir(member))? == before, "{what} changed the data directory");
        }
        Ok(())
    }

    fn key_flags(&self, letters: &str) -> anyhow::Result<Option<String>> {
        (!letters.is_empty()).then(|| self.key_flag(letters)).transpose()
    }

    fn set_keys(&mut self, member: usize, letters: &str) -> anyhow::Result<()> {
        let mut flags = self.flags.clone();
        flags.extend(self.key_flags(letters)?);
        if self.has_services {
            let Ports { redis, memcached, zookeeper, gateway, .. } = self.ports[member];
            let ports =
                [("redis", redis), ("memcached", memcached), ("zookeeper", zookeeper), ("gateway", gateway)];
            flags.extend(ports.map(|(name, port)| format!("--listen={name}=127.0.0.1:{port}")));
        }
        self.cluster.nodes[member].flags = flags;
        Ok(())
    }
}
