//! `--narrow`: large writes over links that have a rate.
//!
//! ```text
//!   a burst through a follower ──▶ that follower is cut off under load ──▶ it catches up under load ──▶ usual checks
//! ```
//!
//! - `SentOnce`: no link carries much more than its receiver needs.
//! - `BacklogDrains`: a backlog shrinks at the rate that the load leaves free.
//!
//! The timeouts are the server's. Rates and sizes are about a tenth of a real cluster's, which makes a run cheap. In odd seeds the follower
//! needs a checkpoint. Two seeds in four lose a large message in each stage, which must then be sent again.

use std::time::Duration;

use checker::{Call, ClientId, Level};
use consensus::{Consensus, FaultModel};
use sim_kernel::network::{Disturbance, NetworkProfile};
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::{Shape, Target};
use sim_kernel::{Scenario as _, Violation};
use types::{NodeId, Rng, Time};

use crate::bandwidth::{Bandwidth, time_for};
use crate::cluster::Cluster;
use crate::setup::Setup;
use crate::workload::ClientRequest;

const SENT_ONCE: &str = "SentOnce";
const BACKLOG_DRAINS: &str = "BacklogDrains";

/// By then the group has a leader.
const SETTLED: Duration = Duration::from_secs(5);
const BURST_WRITES: u64 = 16;
/// The load's share of a link.
const LOAD_PERCENT: u64 = 40;
/// For a returning follower to be noticed, and for the last round trips.
const GRACE: Duration = Duration::from_secs(2);
/// Above the clients of the final checks.
const FIRST_CLIENT: u64 = 10_000;

/// The keys of the network's disturbances.
const FIXED_DELAY: u64 = 0;
const OUTAGE: u64 = 1;

/// Adapts the baseline's cluster.
pub(crate) fn setup(seed: u64, mut setup: Setup) -> Setup {
    setup.workload.clients = 0;
    setup.workload.keys = 1;
    setup.workload.timeout = Duration::from_secs(20);
    setup.pace.segment_bytes = 1 << 20;
    setup.tuning.batch_bytes = 32 << 10;
    setup.tuning.message_bytes = 128 << 10;
    setup.tuning.chunk_bytes = 96 << 10;
    if needs_checkpoint(seed) {
        setup.tuning.checkpoint_entries = 2 * BURST_WRITES;
        setup.tuning.keep_entries = 2;
    }
    setup
}

/// Takes the place of the fault phase.
pub(crate) fn run<P: Consensus>(cluster: &mut Cluster<P>) -> Result<(), Violation> {
    let mut rng = random::rng(cluster.shared.seed, Purpose::Link, [0; 3]);
    // A fixed delay keeps a lane in order, as TCP does.
    let delay = random::millis_between(&mut rng, 1, 20);
    let net = NetworkProfile { delay_min: delay, delay_max: delay, ..NetworkProfile::RELIABLE };
    cluster.disturb(FIXED_DELAY, &Shape::All, Disturbance::Storm(net));
    cluster.run_until(Time(0) + SETTLED, |_| false)?;
    let Some((leader, follower)) = cluster.leader().zip(cluster.resolve(Target::Follower).pop()) else {
        return Err(Violation { check: "the group forms", detail: format!("not within {SETTLED:?}") });
    };
    let rate = rng.between(120_000, 180_000);
    let value_bytes = rng.between(17_000, 24_000);
    cluster.shared.bandwidth = Some(Bandwidth::new(rate));
    let mut run = Run { cluster, rng, rate, value_bytes, writes: 0 };
    run.burst(follower)?;
    run.outage(leader, follower)?;
    cluster.shared.setup.fault_phase = cluster.shared.now().since(Time(0));
    cluster.shared.bandwidth = None;
    Ok(())
}

struct Run<'a, P: Consensus> {
    cluster: &'a mut Cluster<P>,
    rng: Rng,
    /// Of every link, in bytes a second.
    rate: u64,
    value_bytes: u64,
    /// How many were submitted.
    writes: u64,
}

impl<P: Consensus> Run<'_, P> {
    fn burst(&mut self, follower: NodeId) -> Result<(), Violation> {
        self.begin_stage();
        for _ in 0..BURST_WRITES {
            self.write(follower)?;
            self.pass(Duration::from_millis(1))?;
        }
        // To the leader, and back.
        let allowed = time_for(self.with_margin(2 * BURST_WRITES), self.rate) + GRACE;
        self.pass(allowed)?;
        self.check("a burst", BURST_WRITES, self.lag(follower), allowed)
    }

    fn outage(&mut self, leader: NodeId, follower: NodeId) -> Result<(), Violation> {
        let kept = if needs_checkpoint(self.cluster.shared.seed) { 0 } else { self.writes };
        let around = Shape::Around { who: Target::Node(follower), says: true, hears: true };
        self.cluster.disturb(OUTAGE, &around, Disturbance::Cut);
        (0..self.rng.between(20, 40)).try_for_each(|_| self.load(leader))?;
        self.cluster.shared.net.clear(OUTAGE);
        self.begin_stage();
        let spare_rate = self.rate * (100 - LOAD_PERCENT) / 100;
        let allowed = time_for(self.with_margin(self.writes - kept), spare_rate) + GRACE;
        let deadline = self.cluster.shared.now() + allowed;
        while self.lag(follower) > 0 && self.cluster.shared.now() < deadline {
            self.load(leader)?;
        }
        self.check("an outage", self.writes - kept, self.lag(follower), allowed)
    }

    fn begin_stage(&mut self) {
        if let Some(bandwidth) = &mut self.cluster.shared.bandwidth {
            bandwidth.sent.clear();
            bandwidth.loses_after = is_lossy(self.cluster.shared.seed).then(|| self.rng.below(4));
        }
    }

    /// Judges a stage in which the follower needed `writes`, and still lacks `lag` of them.
    fn check(&self, stage: &str, writes: u64, lag: u64, allowed: Duration) -> Result<(), Violation> {
        let mut links = self.cluster.shared.bandwidth.iter().flat_map(|bandwidth| &bandwidth.sent);
        if let Some(((from, to), sent)) = links.find(|(_, sent)| **sent > self.with_margin(writes)) {
            let needed = writes * self.value_bytes;
            let detail =
                format!("after {stage}, n{} sent n{} {sent} bytes where {needed} suffice", from.0, to.0);
            return Err(Violation { check: SENT_ONCE, detail });
        }
        if lag > 0 {
            let detail = format!("{allowed:.1?} after {stage}, the follower lacks {lag} of {writes} writes");
            return Err(Violation { check: BACKLOG_DRAINS, detail });
        }
        Ok(())
    }

    /// The most bytes that one link may carry for `writes`.
    fn with_margin(&self, writes: u64) -> u64 {
        let percent = match P::CAPABILITIES.fault {
            FaultModel::Crash => 110,
            // A backup relays overdue requests, and fetches batches whose proposals are still on their way.
            FaultModel::Byzantine => 250,
        };
        // What follows a lost message is sent again with it.
        let for_loss = if is_lossy(self.cluster.shared.seed) { 100 } else { 0 };
        writes * self.value_bytes * (percent + for_loss) / 100
    }

    /// How many writes `node` has not applied. An empty store has revision 1.
    fn lag(&self, node: NodeId) -> u64 {
        let process = self.cluster.nodes.get(&node).and_then(|node| node.process.as_ref());
        self.writes + 1 - process.map_or(1, |process| process.kv.revision().unsigned_abs())
    }

    /// One write of the steady load, and the pause after it.
    fn load(&mut self, at: NodeId) -> Result<(), Violation> {
        self.write(at)?;
        self.pass(time_for(self.value_bytes, self.rate * LOAD_PERCENT / 100))
    }

    fn write(&mut self, at: NodeId) -> Result<(), Violation> {
        self.writes += 1;
        let key = format!("large{}", self.writes);
        let value = key.clone() + &".".repeat(self.value_bytes as usize - key.len());
        let request = ClientRequest { call: Call::put(key, value), level: Level::Linearizable };
        self.cluster.submit(ClientId(FIRST_CLIENT + self.writes), at, request).map(drop)
    }

    fn pass(&mut self, time: Duration) -> Result<(), Violation> {
        self.cluster.run_until(self.cluster.shared.now() + time, |_| false).map(drop)
    }
}

fn needs_checkpoint(seed: u64) -> bool {
    seed % 2 == 1
}

fn is_lossy(seed: u64) -> bool {
    seed % 4 >= 2
}
