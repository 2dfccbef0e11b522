//! Tests that slow disks delay every protocol, and stop none. The timeouts are the server's.
//!
//! Each run ends its faults as soon as it has its result, because waiting clients make simulated time expensive.

use std::time::Duration;

use checker::{Call, ClientId, Level};
use consensus::Consensus;
use event_schema::{OpId, Recorder};
use sim_kernel::schedule::Target;
use sim_kernel::{Scenario as _, Violation};
use types::{NodeId, Time};

use crate::cluster::Cluster;
use crate::planted::Bug;
use crate::workload::ClientRequest;
use crate::{Options, ProtocolName};

const WITH_TRANSFERS: [ProtocolName; 4] =
    [ProtocolName::Raft, ProtocolName::MultiPaxos, ProtocolName::Zab, ProtocolName::Vsr];

const ALL_SLOW: &str = "at 3s for 90s slowdisk all extra=1500ms";
const LEADER_DIES: &str = "at 12s for 90s crash leader";

/// Above the clients of the final checks.
const FIRST_CLIENT: u64 = 10_000;

const FAILOVER: Scenario = Scenario {
    faults: &[ALL_SLOW, LEADER_DIES],
    event: Duration::from_secs(12),
    limit: Duration::from_secs(20),
    clients: 0,
    bug: None,
};

#[test]
fn a_dead_leader_is_replaced() {
    for protocol in ProtocolName::ALL {
        FAILOVER.assert_served(*protocol);
    }
    for protocol in WITH_TRANSFERS {
        Scenario { clients: 1, ..FAILOVER }.assert_served(protocol);
    }
    assert!(!FAILOVER.with("Replica(ElectionIgnoresDisks)").run(ProtocolName::Raft).is_served);
    // ZAB's followers write the meta record again once they have the new leader's log.
    assert!(!FAILOVER.with("Replica(HeartbeatsWaitForDisk)").run(ProtocolName::Zab).is_served);
}

#[test]
fn a_new_group_elects_a_leader() {
    let faults = &["at 0s for 90s slowdisk all extra=1500ms"];
    for protocol in ProtocolName::ALL {
        Scenario { faults, event: Duration::from_millis(50), ..FAILOVER }.assert_served(*protocol);
    }
}

/// Every quorum needs the slow replica, and the fast ones cannot tell from their own disks.
#[test]
fn a_fast_replica_waits_for_a_slow_one() {
    let faults = &["at 12s for 90s slowdisk follower extra=2500ms", LEADER_DIES];
    let unequal = Scenario { faults, limit: Duration::from_secs(30), ..FAILOVER };
    for protocol in ProtocolName::ALL {
        unequal.assert_served(*protocol);
    }
    assert!(!unequal.with("Replica(ElectionNeverBacksOff)").run(ProtocolName::Vsr).is_served);
}

#[test]
fn a_leader_stays_among_equally_slow_disks() {
    let slow = Scenario { faults: &[ALL_SLOW], ..FAILOVER };
    for protocol in ProtocolName::ALL {
        assert_eq!(slow.assert_served(*protocol).new_epochs, 0, "{protocol}");
    }
    assert!(slow.with("Pbft(ViewTimerIgnoresDisks)").run(ProtocolName::Pbft).new_epochs > 0);
}

#[test]
fn a_leader_whose_disk_alone_is_slow_hands_over() {
    let faults = &["at 4s for 90s slowdisk leader extra=3s"];
    for protocol in WITH_TRANSFERS {
        let seen = Scenario { faults, event: Duration::from_secs(4), ..FAILOVER }.assert_served(protocol);
        assert_eq!(seen.new_epochs, 1, "{protocol}");
    }
}

#[test]
fn a_transfer_takes_one_election() {
    let transfer = Scenario { faults: &[ALL_SLOW, "at 12s for 1s transfer follower"], ..FAILOVER };
    for protocol in WITH_TRANSFERS {
        assert_eq!(transfer.assert_served(protocol).new_epochs, 1, "{protocol}");
    }
    // The leader gives the transfer up before the target has synced its entries.
    assert_eq!(transfer.with("Replica(TransferIgnoresDisks)").run(ProtocolName::Raft).new_epochs, 0);
}

#[test]
fn healthy_disks_fail_over_within_the_election_timer() {
    let (event, limit) = (Duration::from_secs(4), Duration::from_millis(2_200));
    for protocol in ProtocolName::ALL {
        Scenario { faults: &["at 4s for 90s crash leader"], event, limit, ..FAILOVER }
            .assert_served(*protocol);
    }
}

/// Faults, and a write at a follower just after the main one.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    faults: &'static [&'static str],
    /// When the write is sent.
    event: Duration,
    /// How long it may take.
    limit: Duration,
    /// Other clients, which keep the disks busy.
    clients: u64,
    bug: Option<&'static str>,
}

/// What followed the event of a scenario.
struct Seen {
    is_served: bool,
    new_epochs: u64,
}

impl Scenario {
    fn with(self, bug: &'static str) -> Scenario {
        Scenario { bug: Some(bug), ..self }
    }

    #[track_caller]
    fn assert_served(self, protocol: ProtocolName) -> Seen {
        let seen = self.run(protocol);
        assert!(seen.is_served, "{protocol} served no write in time: {self:?}");
        seen
    }

    fn run(self, protocol: ProtocolName) -> Seen {
        let faults = self.faults.join("\n");
        let schedule = format!("# althing weather 1\nnet loss=0% dup=0% delay=0.1ms..0.5ms\n{faults}\n");
        let options = Options {
            protocol,
            baseline: true,
            clients: Some(self.clients),
            schedule: Some(schedule.parse().unwrap()),
            planted: self.bug.map(|name| Bug::named(name).unwrap()),
            ..Options::default()
        };
        let (report, seen) = consensus_dispatch::dispatch!(protocol, P => {
            crate::run::play::<P, _>(&options, 0, Recorder::off(), |cluster, _| self.watch(cluster))
        });
        assert!(report.is_ok(), "{report}");
        seen.unwrap()
    }

    fn watch<P: Consensus>(self, cluster: &mut Cluster<P>) -> Result<Seen, Violation> {
        let usual_timeout = std::mem::replace(&mut cluster.shared.setup.workload.timeout, 2 * self.limit);
        cluster.shared.setup.workload.think = Duration::from_secs(1);
        let event = Time(0) + self.event;
        // One write beforehand, so that the replicas have met their slow disks.
        if self.faults.contains(&ALL_SLOW) {
            cluster.run_until(Time(0) + Duration::from_millis(3_100), |_| false)?;
            submit(cluster, NodeId(1))?;
        }
        cluster.run_until(Time(event.0 - 1), |_| false)?;
        let follower = cluster.resolve(Target::Follower).pop().unwrap_or(NodeId(1));
        let epoch = latest_epoch(cluster);
        cluster.run_until(event + Duration::from_millis(1), |_| false)?;
        let op = submit(cluster, follower)?;
        let is_served = cluster.run_until(event + self.limit, |cluster| {
            cluster.shared.history.get(op).is_some_and(|it| it.outcome.answer().is_some())
        })?;
        // A leader that hands over for its disk does so only after the write, which the followers commit.
        cluster.run_until(event + Duration::from_secs(6), |_| false)?;
        cluster.shared.setup.fault_phase = cluster.shared.now().since(Time(0));
        cluster.shared.setup.workload.timeout = usual_timeout;
        Ok(Seen { is_served, new_epochs: latest_epoch(cluster).saturating_sub(epoch) })
    }
}

fn submit<P: Consensus>(cluster: &mut Cluster<P>, at: NodeId) -> Result<OpId, Violation> {
    let number = cluster.shared.counters.asked;
    let request =
        ClientRequest { call: Call::put("probe", format!("probe {number}")), level: Level::Linearizable };
    cluster.submit(ClientId(FIRST_CLIENT + number), at, request)
}

fn latest_epoch<P: Consensus>(cluster: &Cluster<P>) -> u64 {
    let processes = cluster.nodes.values().filter_map(|node| node.process.as_ref());
    processes.map(|process| process.core.status().epoch.number).max().unwrap_or(0)
}
