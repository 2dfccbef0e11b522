//! One Raft group over three regions: what a write costs, and how long the loss of the leader's region stops writes.
//!
//! ```text
//!   bootstrap the voters ──▶ add the learners ──▶ measure writes ──▶ crash region 0 ──▶ time the next commit ──▶ usual checks
//! ```
//!
//! Nodes take the regions in turn, so `n1`, which leads, is in region 0. Links have delays but no bandwidth, and a message costs its
//! sender no time, so a larger group shows in the counts of messages and not in latency.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use consensus::{AdminRequest, Change};
use event_schema::Recorder;
use raft::Raft;
use sim_kernel::network::NetworkProfile;
use sim_kernel::schedule::{CrashPoint, Fault, Schedule, Shape, Target, Timed};
use sim_kernel::{Scenario as _, Violation};
use types::{NodeId, Time};

use crate::cluster::Cluster;
use crate::meter::{Measured, Meter};
use crate::options::Options;
use crate::process::Incoming;
use crate::setup::Setup;

/// The number of regions.
pub const REGIONS: usize = 3;

/// Round trips between the regions in milliseconds: round figures for the east and the west of the United States, and western Europe.
pub const ROUND_TRIP_MS: [[u64; REGIONS]; REGIONS] = [[1, 66, 76], [66, 1, 140], [76, 140, 1]];

const LEADER: NodeId = NodeId(1);

/// The group must have its leader and its learners by then.
const FORMED_BY: Duration = Duration::from_secs(60);
/// How often that is checked.
const FORM_INTERVAL: Duration = Duration::from_millis(500);
/// For the learners to catch up, and for the clients to stop retrying.
const WARM_UP: Duration = Duration::from_secs(2);
/// How long writes are measured.
const WINDOW: Duration = Duration::from_secs(4);
/// How long an election may take before it is reported as failed.
pub const FAILOVER_MAX: Duration = Duration::from_secs(60);
/// Longer than any run.
const FOREVER: Duration = Duration::from_secs(3600);

/// The replicas of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// At least one for each region.
    pub voters: u64,
    /// Replicas that get the log and do not vote.
    pub learners: u64,
}

/// What one run showed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionsRun {
    /// Writes of three clients in each region, before the fault.
    pub steady: Measured,
    /// From the crash of the leader's region to the next commit; `None` beyond [`FAILOVER_MAX`].
    pub failover: Option<Duration>,
}

/// The region of a node.
pub fn region_of(node: NodeId) -> usize {
    (node.0 - 1) as usize % REGIONS
}

/// A schedule that only spreads `nodes` over the regions. Delays are fixed, so a link keeps its order as TCP does.
pub fn network(nodes: u64, loss_ppm: u32) -> Schedule {
    let members = |region| -> BTreeSet<NodeId> {
        (1..=nodes).map(NodeId).filter(|id| region_of(*id) == region).collect()
    };
    let profile = |from: usize, to: usize| {
        let delay = Duration::from_millis(ROUND_TRIP_MS[from][to]) / 2;
        NetworkProfile { loss_ppm, dup_ppm: 0, delay_min: delay, delay_max: delay }
    };
    let pairs = (0..REGIONS).flat_map(|from| (0..REGIONS).map(move |to| (from, to)));
    let faults = pairs.filter(|(from, to)| from != to).map(|(from, to)| {
        let shape = Shape::OneWay { from: members(from), to: members(to) };
        Timed { at: Time(0), lasts: FOREVER, fault: Fault::Storm { shape, net: profile(from, to) } }
    });
    Schedule { net: profile(0, 0), byzantine_nodes: Vec::new(), faults: faults.collect() }
}

/// A fault from which `node` does not return.
pub fn permanent_crash(node: NodeId, at: Duration) -> Timed {
    let fault = Fault::Crash { who: Target::Node(node), point: CrashPoint::Now, rot: 0 };
    Timed { at: Time(0) + at, lasts: FOREVER, fault }
}

/// Runs one seed with the server's default settings.
///
/// # Errors
/// A check of the simulator fails, or the group does not form.
pub fn measure(layout: Layout, seed: u64) -> Result<RegionsRun, Violation> {
    let options = Options { nodes: Some(layout.voters), baseline: true, ..Options::default() };
    let mut setup = Setup::draw(seed, &options);
    setup.spares = layout.learners;
    // The run's own end of the fault phase comes as soon as `observe` returns.
    setup.fault_phase = FOREVER;
    let schedule = network(layout.voters + layout.learners, 0);
    let mut run = None;
    let observe = |cluster: &mut Cluster<Raft>| {
        form(cluster, layout)?;
        run = Some(RegionsRun { steady: measure_writes(cluster)?, failover: lose_leaders_region(cluster)? });
        cluster.shared.setup.fault_phase = cluster.shared.now().since(Time(0));
        Ok(())
    };
    sim_kernel::run((options, setup), seed, schedule, Recorder::off(), observe).1?;
    Ok(run.expect("a run without a violation has been observed to its end"))
}

/// Makes `n1` the leader, and has it add the learners. A leader that has just taken over refuses, so this asks again.
///
/// A priority would not do: it moves leadership only to a voter that lacks nothing, and a distant one always lacks the latest writes.
fn form(cluster: &mut Cluster<Raft>, layout: Layout) -> Result<(), Violation> {
    let learners = (1..=layout.learners).map(|number| NodeId(layout.voters + number));
    let changes: Vec<_> = learners.map(|node| Change::AddLearner { node, context: Bytes::new() }).collect();
    while cluster.shared.now() < Time(0) + FORMED_BY {
        cluster.run_until(cluster.shared.now() + FORM_INTERVAL, |_| false)?;
        let memberships = &cluster.shared.oracle.memberships;
        let Some(leader) = cluster.leader().filter(|_| memberships.is_bootstrapped()) else { continue };
        let request = if leader != LEADER {
            AdminRequest::TransferLeadership(Some(LEADER))
        } else if (memberships.members().len() as u64) < layout.voters + layout.learners {
            AdminRequest::Reconfigure(changes.clone())
        } else {
            return Ok(());
        };
        cluster.with_process(leader, |process, shared| {
            process.take(Incoming::AdminRequest(request), shared);
            Ok(())
        })?;
    }
    Err(Violation { check: "the group forms", detail: format!("not within {FORMED_BY:?}") })
}

fn measure_writes(cluster: &mut Cluster<Raft>) -> Result<Measured, Violation> {
    let from = cluster.shared.now() + WARM_UP;
    cluster.run_until(from, |_| false)?;
    // A client moves when a request fails. The same load for every layout needs them back at one member of each region.
    for (index, client) in cluster.shared.clients.values_mut().enumerate() {
        client.at = NodeId((index % REGIONS) as u64 + 1);
    }
    let until = from + WINDOW;
    cluster.shared.meter = Some(Meter::new(from, until));
    cluster.run_until(until, |_| false)?;
    let meter = cluster.shared.meter.take().unwrap_or_default();
    Ok(meter.measured(&cluster.shared.history, None, until, None))
}

fn lose_leaders_region(cluster: &mut Cluster<Raft>) -> Result<Option<Duration>, Violation> {
    let (crashed_at, committed) = (cluster.shared.now(), cluster.shared.oracle.committed_last());
    for node in cluster.nodes.values_mut().filter(|node| region_of(node.id) == region_of(LEADER)) {
        node.down_for = FAILOVER_MAX;
        node.crash("its region is lost", &mut cluster.shared);
    }
    let has_committed = |cluster: &mut Cluster<Raft>| cluster.shared.oracle.committed_last() > committed;
    let has_recovered = cluster.run_until(crashed_at + FAILOVER_MAX, has_committed)?;
    Ok(has_recovered.then(|| cluster.shared.now().since(crashed_at)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_waits_for_the_nearest_region_and_learners_only_add_messages() {
        let [alone, with_learners] =
            [0, 2].map(|learners| measure(Layout { voters: 3, learners }, 0).expect("no violation"));
        for run in [&alone, &with_learners] {
            let fastest = run.steady.at_leader.iter().min().expect("writes at the leader");
            assert!((66..70).contains(&fastest.as_millis()), "{fastest:?}");
            assert!(run.failover.is_some_and(|time| time > Duration::from_millis(900)), "{:?}", run.failover);
        }
        assert!(with_learners.steady.messages > alone.steady.messages * 3 / 2);
    }
}
