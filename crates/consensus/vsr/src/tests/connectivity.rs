//! Links that fail one by one, so that not everybody who is reached reaches everybody (Ng, Haridi and Carbone, "Omni-Paxos:
//! Breaking the Barriers of Partial Connectivity", EuroSys'23): a group goes on as long as one replica reaches a quorum.

use std::time::Duration;

use consensus::conformance::Cluster;

use super::stage::{leave_links, led, vsr};
use crate::Vsr;

/// Time-outs until a group goes on whose primary was lost, if one replica reaches a quorum.
const WITHIN_TIMEOUTS: u32 = 3;

/// How long it takes until something new is committed at `hub`.
fn outage(cluster: &mut Cluster<Vsr>, hub: u64) -> Duration {
    let begin = cluster.now;
    for attempt in 0..1000 {
        cluster.propose(hub, &format!("attempt {attempt}"));
        cluster.run_for(Duration::from_millis(50));
        if cluster.applied(hub).iter().any(|text| text.starts_with("attempt")) {
            return cluster.now.since(begin);
        }
    }
    Duration::MAX
}

/// Five replicas, of which `links` are left when node 1 leads and each of the others is the hub in turn.
fn assert_recovers(links: impl Fn(u64) -> Vec<(u64, u64)>, prepare: impl Fn(&mut Cluster<Vsr>, u64)) {
    for (hub, moment) in (2..=5).flat_map(|hub| (0..10).map(move |moment| (hub, moment))) {
        let mut cluster = led(5, |_| {});
        prepare(&mut cluster, hub);
        cluster.run_for(Duration::from_millis(moment * 73));
        leave_links(&mut cluster, &links(hub));
        let outage = outage(&mut cluster, hub);
        let timeout = vsr(&cluster, hub).config.election_timeout;
        assert!(outage <= timeout * WITHIN_TIMEOUTS, "{outage:?} with hub {hub}\n{}", cluster.describe());
        cluster.heal();
        cluster.await_agreement();
    }
}

/// Quorum loss: everybody reaches only the hub, also the primary, which is alive and must make room.
#[test]
fn a_hub_replaces_a_primary_that_lost_its_quorum() {
    assert_recovers(|hub| (1..=5).map(|id| (hub, id)).collect(), |_, _| {});
}

/// Constrained election: the primary is gone, and the only one who reaches a quorum lacks what the others have.
#[test]
fn a_hub_with_an_old_log_leads_all_the_same() {
    let links = |hub| (2..=5).map(|id| (hub, id)).collect();
    assert_recovers(links, |cluster, hub| {
        cluster.isolate(hub);
        (0..10).for_each(|number| cluster.commit(&format!("{number}")));
        cluster.run_for(Duration::from_millis(200));
        cluster.heal();
        cluster.in_flight.clear();
    });
}

/// Chain: the ends do not reach each other. Somebody leads, and nobody keeps deposing it.
#[test]
fn a_chain_settles_on_a_primary() {
    for (a, b) in [(1, 2), (1, 3), (2, 3)] {
        let mut cluster = led(3, |_| {});
        cluster.cut(a, b);
        cluster.run_for(Duration::from_secs(10));
        let settled = cluster.status(cluster.leader().expect("a leader")).epoch;
        for number in 0..60 {
            cluster.commit(&format!("{number}"));
            cluster.run_for(Duration::from_secs(1));
        }
        let leader = cluster.leader().expect("a leader");
        assert_eq!(cluster.status(leader).epoch, settled, "without {a}-{b}\n{}", cluster.describe());
    }
}

/// A link that works in one direction only: whoever hears nobody gives up, and the others do not follow it back.
#[test]
fn half_a_link_is_none() {
    for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
        let mut cluster = led(3, |_| {});
        cluster.cut_one_way(from, to);
        cluster.run_for(Duration::from_secs(10));
        let settled = cluster.status(cluster.leader().expect("a leader")).epoch;
        (0..30).for_each(|number| {
            cluster.commit(&format!("{number}"));
            cluster.run_for(Duration::from_secs(1));
        });
        let leader = cluster.leader().expect("a leader");
        assert_eq!(cluster.status(leader).epoch, settled, "without {from}->{to}\n{}", cluster.describe());
    }
}
