//! A member that starts again is not ready before it has applied all that it had applied before.

use crate::common::{TestCluster, get, get_local, put_ok, until};
use consensus::{FaultModel, Waiting};
use consensus_dispatch::ProtocolName;

#[sim_test::test(multi_thread)]
async fn a_killed_member_waits_for_a_quorum_and_is_then_where_it_was() {
    for &protocol in ProtocolName::ALL {
        let fault = protocol.capabilities().fault;
        let size = fault.replicas(1) as usize;
        let mut cluster = TestCluster::new(size);
        cluster.configs.iter_mut().for_each(|config| config.consensus = Some(protocol));
        // Members that sign exchange their keys while they start.
        cluster.nodes = std::thread::scope(|scope| {
            let starts: Vec<_> =
                cluster.configs.iter().map(|it| scope.spawn(|| etcd_store::Node::start(it))).collect();
            starts.into_iter().map(|start| Some(start.join().unwrap().unwrap())).collect()
        });
        for index in 0..size {
            cluster.ready(index).await;
        }
        if fault == FaultModel::Crash {
            cluster.founded().await;
        }
        let revision = put_ok(&cluster.handle(0), "k", "v").await.revision;
        (0..size).for_each(|index| cluster.kill(index));

        cluster.start(0);
        let alone = cluster.handle(0);
        assert!(alone.read_barrier(cluster.configs[0].heartbeat_interval * 2).await.is_err());
        assert!(alone.waiting().is_some(), "{protocol}: there is no quorum");
        (1..size - 1).for_each(|index| cluster.start(index));
        cluster.ready(0).await;
        assert_eq!(
            (alone.revision(), get_local(&alone, "k").as_deref()),
            (revision, Some("v")),
            "{protocol}"
        );
        assert!(alone.members().iter().all(|member| !member.client_urls.is_empty()), "{protocol}");
    }
}

#[sim_test::test(multi_thread)]
async fn a_cluster_of_one_needs_nobody() {
    let mut cluster = TestCluster::started(1).await;
    put_ok(&cluster.handle(0), "k", "v").await;
    cluster.kill(0);
    cluster.start(0);
    cluster.ready(0).await;
    assert_eq!(get_local(&cluster.handle(0), "k").as_deref(), Some("v"));
}

/// Nothing on an empty disk says how far this member once was.
#[sim_test::test(multi_thread)]
async fn a_member_with_an_empty_disk_waits_too_and_one_that_served_goes_on_without_a_leader() {
    let mut cluster = TestCluster::started(3).await;
    put_ok(&cluster.handle(0), "k", "v").await;
    assert_eq!(get(&cluster.handle(1), "k").await.as_deref(), Some("v"));
    cluster.kill(0);
    cluster.kill(2);
    until("the survivor misses its leader", || cluster.handle(1).leader().is_none()).await;
    assert_eq!(cluster.handle(1).waiting(), None);

    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    cluster.start(1);
    assert!(cluster.handle(1).read_barrier(cluster.configs[1].heartbeat_interval * 2).await.is_err());
    assert_eq!(cluster.handle(1).waiting(), Some(Waiting::Leader));
}
