//! A watched cluster, and waiting for its alerts.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cluster::wait::{eventually_within, within};
use cluster::{Cluster, tools};
use tls::Options;
use tokio::runtime::Runtime;

use super::prometheus::Prometheus;
use super::traffic::Access;

/// A cluster that is watched, and who uses it.
pub struct Stage {
    pub binary: PathBuf,
    pub cluster: Cluster,
    pub prometheus: Prometheus,
    pub runtime: Runtime,
    pub access: Access,
    /// What the operator's commands show and believe.
    pub shown: Options,
    /// What has been caused so far.
    pub fired: Vec<Alert>,
}

/// An alert and its severity.
pub type Alert = (&'static str, &'static str);

/// Alerts must fire within this time of their cause, and stop when it is gone.
pub const LIMIT: Duration = Duration::from_secs(60);

const LOOK_EVERY: Duration = Duration::from_millis(200);

impl Stage {
    /// Waits until nothing fires that the next harm is to cause.
    pub fn calm(&self, alerts: &[Alert]) -> anyhow::Result<()> {
        eventually_within(LIMIT, || {
            match self.prometheus.firing()?.iter().find(|fires| is_among(fires, alerts)) {
                Some(alert) => bail!("{alert:?} fires without a cause"),
                None => Ok(()),
            }
        })
    }

    /// Does `harm` again and again until all `alerts` have fired, and prints a row for each.
    pub fn until_fired(
        &mut self,
        how: &str,
        alerts: &[Alert],
        harm: impl FnMut(&mut Stage) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.until_fired_within(LIMIT, how, alerts, harm)
    }

    pub fn until_fired_within(
        &mut self,
        limit: Duration,
        how: &str,
        alerts: &[Alert],
        mut harm: impl FnMut(&mut Stage) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let started = Instant::now();
        let mut left = alerts.to_vec();
        while !left.is_empty() {
            ensure!(started.elapsed() < limit, "after {limit:?} of this, {left:?} did not fire: {how}");
            harm(self)?;
            let firing = self.prometheus.firing()?;
            left.retain(|alert| {
                let fires = firing.iter().any(|fires| is_among(fires, &[*alert]));
                if fires {
                    println!(
                        "| {} | {} | {how} | {:.0} s |",
                        alert.0,
                        alert.1,
                        started.elapsed().as_secs_f64()
                    );
                }
                !fires
            });
            std::thread::sleep(LOOK_EVERY);
        }
        self.fired.extend(alerts);
        Ok(())
    }

    pub fn leader(&self) -> anyhow::Result<usize> {
        let port = within(LIMIT, "there is one leader", || {
            let leaders = self.prometheus.query("etcd_server_is_leader == 1")?;
            let [(labels, _)] = &leaders[..] else { return Ok(None) };
            Ok(labels["instance"].as_str().and_then(|it| it.rsplit(':').next()?.parse::<u16>().ok()))
        })?;
        self.access.ports.iter().position(|known| *known == port).context("an unknown member leads")
    }

    /// Somebody who does not lead.
    pub fn follower(&self) -> anyhow::Result<usize> {
        Ok((self.leader()? + 1) % self.access.ports.len())
    }

    /// Runs a client command.
    pub fn althing(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let file = |file: &Option<PathBuf>| file.clone().unwrap_or_default();
        let mut command = Command::new(&self.binary);
        command.args(arguments).args(["--endpoints", &self.cluster.endpoints()]);
        command.arg("--cacert").arg(file(&self.shown.trusted_ca_file));
        command.arg("--cert").arg(file(&self.shown.cert_file));
        command.arg("--key").arg(file(&self.shown.key_file));
        tools::run(&mut command).map(drop)
    }

    pub fn ensure_system(&self) -> anyhow::Result<()> {
        self.althing(&["keyspace", "show", "system"])
            .or_else(|_| self.althing(&["keyspace", "create", "system"]))
    }

    pub fn restart(&mut self, member: usize) -> anyhow::Result<()> {
        self.cluster.spawn(member)?;
        self.cluster.wait_until_serving(member)
    }

    pub fn pid(&self, member: usize) -> anyhow::Result<u32> {
        self.cluster.pid(member).context("the member does not run")
    }
}

pub fn is_among((name, severity): &(String, String), alerts: &[Alert]) -> bool {
    alerts.iter().any(|alert| alert.0 == name && alert.1 == severity)
}
