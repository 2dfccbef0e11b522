//! Pulling plugs: who is killed when, and how long writes stand still.

use std::iter::repeat_n;
use std::time::Duration;

use cluster::Cluster;
use indicatif::{ProgressBar, ProgressStyle};
use types::Rng;

use super::PlugOptions;
use crate::outages::{self, EtcdLoad, Outage, Phase, Suite};

/// Writes must resume within this time of a kill (for a whole cluster: of its restart).
const RESUME_LIMIT: Duration = Duration::from_secs(30);

/// Nodes must agree on a leader within this time.
const LEADER_LIMIT: Duration = Duration::from_secs(10);

struct Plugs<'a> {
    cluster: &'a mut Cluster,
    load: &'a EtcdLoad,
    progress: ProgressBar,
    /// For each kill, the time until a write that began after it was acknowledged.
    times: Vec<Duration>,
}

/// Kills as the options say, and returns a line for each kind of kill.
///
/// # Errors
/// If writes do not resume, or a node does not come back.
pub fn pull_plugs(
    cluster: &mut Cluster,
    load: &EtcdLoad,
    options: &PlugOptions,
) -> anyhow::Result<Vec<String>> {
    let (mut rng, followers) = (Rng::keyed(options.seed, &[0x6b69_6c6c]), cluster.nodes.len() as u64 - 1);
    let follower = |_| Outage::Follower { keyspace: "default", offset: rng.between(1, followers) as usize };
    let schedules: [(_, Vec<_>); 3] = [
        ("leader", repeat_n(Outage::Leader("default"), options.leader_kills).collect()),
        ("follower", (0..options.follower_kills).map(follower).collect()),
        ("whole cluster", repeat_n(Outage::All(Duration::ZERO), options.cluster_kills).collect()),
    ];
    let total = options.leader_kills + options.follower_kills + options.cluster_kills;
    let style = ProgressStyle::with_template("{msg:<16} {bar:40} {pos}/{len} kills, {elapsed}")?;
    let progress = ProgressBar::new(total as u64).with_style(style);
    let (mut plugs, mut lines) = (Plugs { cluster, load, progress, times: Vec::new() }, Vec::new());
    for (kind, schedule) in schedules {
        plugs.progress.set_message(kind);
        outages::run(&mut plugs, schedule)?;
        lines.push(summary(kind, std::mem::take(&mut plugs.times)));
    }
    plugs.progress.finish();
    Ok(lines)
}

impl Suite for Plugs<'_> {
    fn cluster(&mut self) -> &mut Cluster {
        self.cluster
    }

    fn check(&mut self, outage: Outage, phase: Phase) -> anyhow::Result<()> {
        match (outage, phase) {
            (Outage::All(_), Phase::Before) => drop(self.leader("default")?),
            (Outage::Leader(_) | Outage::Follower { .. }, Phase::Down)
            | (Outage::All(_), Phase::Starting) => {
                self.times.push(self.load.next_write(RESUME_LIMIT)?);
            }
            (_, Phase::Back) => self.progress.inc(1),
            _ => {}
        }
        Ok(())
    }

    fn leader(&mut self, _keyspace: &str) -> anyhow::Result<usize> {
        self.load.leader(LEADER_LIMIT)
    }
}

/// One line: how often, median and worst time without writes.
fn summary(kind: &str, mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let Some(worst) = times.last() else { return format!("{kind}: no kill") };
    let median = times[times.len() / 2];
    format!("{kind}: {} kills, writes resumed after {median:.2?} (median), {worst:.2?} (worst)", times.len())
}
