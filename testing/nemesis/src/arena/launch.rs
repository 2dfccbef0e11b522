//! How a member is started in the arena: in its network namespace, and on clocks that can be set.

use std::fs;
use std::path::{Path, PathBuf};

use cluster::Cluster;
use cluster::tools::LIBFAKETIME;

use super::Building;
use super::net::{HOST, address, host_name, namespace};

/// Where clients reach every node.
pub const CLIENT_PORT: u16 = 2379;
pub(super) const PEER_PORT: u16 = 2380;

/// What a node's clocks say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    /// The wall clock is wrong by so much.
    Offset {
        /// Ahead, or if negative behind.
        seconds: i64,
    },
    /// All clocks run at another rate; takes effect when the process starts.
    Rate {
        /// Of the true rate.
        percent: u64,
    },
}

/// What the arena keeps about a node, beside the cluster.
pub(super) struct Launch {
    /// Whether it is no member, so that nothing may start it.
    pub(super) is_out: bool,
    pub(super) binary: PathBuf,
    namespace: String,
    /// The file that libfaketime reads its clock from, if clocks can be set.
    clock_file: Option<PathBuf>,
    clock: Clock,
}

/// The members' `--backup-to` in a run with services. An earlier release has no continuous archive.
pub fn archive(directory: &Path) -> String {
    directory.join("archive").display().to_string()
}

/// Lays out `count` nodes, each at its own address. Those beyond the initial members join later.
pub(super) fn plan(building: &Building<'_>, count: usize) -> anyhow::Result<Cluster> {
    let ports = vec![(CLIENT_PORT, PEER_PORT); building.nodes];
    let mut cluster = Cluster::plan_at(building.althing, &ports)?.with_flags(&["--log-format", "console"]);
    if building.needs.services {
        // Frequent checkpoints, so that members which were away are sent one in every group.
        let flags =
            ["--snapshot-count=500", "--snapshot-catchup-entries=100", &format!("--allow-outbound={HOST}")];
        cluster = cluster.with_flags(&flags).with_ports(&workloads::services::ports())?;
        cluster.open_ports(&workloads::services::redis_ports());
    }
    if building.needs.services && building.upgrade_from.is_none() {
        cluster = cluster.with_flags(&workloads::ladder::flags(&archive(building.directory)));
    }
    for _ in building.nodes..count {
        cluster.plan_joiner(ports[0])?;
    }
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        (node.ip, node.peer_host) = (address(index), host_name(index));
        node.log = building.directory.join(format!("{}.log", node.name));
    }
    Ok(cluster)
}

impl Launch {
    pub(super) fn new(node: usize, building: &Building<'_>) -> anyhow::Result<Launch> {
        let clock_file =
            building.needs.clocks.then(|| building.directory.join(format!("n{}.clock", node + 1)));
        let clock = Clock::Offset { seconds: 0 };
        let is_out = node >= building.nodes;
        let binary = building.upgrade_from.filter(|_| !is_out).unwrap_or(&building.althing.binary).to_owned();
        let mut launch = Launch { is_out, binary, namespace: namespace(node), clock_file, clock };
        launch.set_clock(clock).map(|()| launch)
    }

    pub(super) fn set_clock(&mut self, clock: Clock) -> anyhow::Result<()> {
        self.clock = clock;
        match (&self.clock_file, clock) {
            (Some(file), Clock::Offset { seconds }) => Ok(fs::write(file, format!("{seconds:+}"))?),
            _ => Ok(()),
        }
    }

    /// With a session of its own, because Ctrl-C in a terminal is for the run alone, which has to end in order.
    pub(super) fn launcher(&self) -> Vec<String> {
        let words = ["setsid", "ip", "netns", "exec", &self.namespace, "env"].map(str::to_owned);
        words.into_iter().chain(self.clock_variables()).collect()
    }

    /// A rate is for the whole life of a process, because the monotonic clock must never jump.
    fn clock_variables(&self) -> Vec<String> {
        let Some(file) = &self.clock_file else { return Vec::new() };
        let preload = format!("LD_PRELOAD={LIBFAKETIME}");
        match self.clock {
            Clock::Offset { .. } => vec![
                preload,
                format!("FAKETIME_TIMESTAMP_FILE={}", file.display()),
                "FAKETIME_CACHE_DURATION=1".to_owned(),
                "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            ],
            Clock::Rate { percent } => {
                vec![preload, format!("FAKETIME=+0 x{}.{:02}", percent / 100, percent % 100)]
            }
        }
    }
}
