//! A healthy cluster: writes and reads through any node, events, leases, stopping and starting again.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::common::{TIMEOUT, TestCluster, WAIT_MAX, get, get_local, put, put_ok, until};
use etcd_store::{Next, ProposeError, ReadError, Storage};

#[sim_test::test(multi_thread)]
async fn a_single_node_in_memory_serves() {
    let mut cluster = TestCluster::new(1);
    cluster.configs[0].storage = Storage::Ephemeral;
    cluster.start(0);
    cluster.ready(0).await;
    let handle = cluster.handle(0);
    let applied = put_ok(&handle, "k", "v").await;
    assert_eq!(applied.revision, 2);
    assert_eq!(get(&handle, "k").await.as_deref(), Some("v"));
    cluster.stop(0).await;
}

#[sim_test::test(multi_thread)]
async fn any_node_writes_and_any_node_reads_what_was_acknowledged() {
    let cluster = TestCluster::started(3).await;
    for round in 0..20 {
        for writer in 0..3 {
            let value = format!("{round}-{writer}");
            put_ok(&cluster.handle(writer), "k", &value).await;
            for reader in 0..3 {
                assert_eq!(get(&cluster.handle(reader), "k").await, Some(value.clone()), "read at n{reader}");
            }
        }
    }
}

#[sim_test::test(multi_thread)]
async fn concurrent_writers_each_get_their_own_revision() {
    let cluster = TestCluster::started(3).await;
    let tasks: Vec<_> = (0..300)
        .map(|index| {
            let handle = cluster.handle(index % 3);
            tokio::spawn(async move { put_ok(&handle, &format!("k{index}"), "v").await.revision })
        })
        .collect();
    let mut revisions = Vec::new();
    for task in tasks {
        revisions.push(task.await.unwrap());
    }
    revisions.sort_unstable();
    assert_eq!(revisions, (2..302).collect::<Vec<i64>>());
    for index in 0..300 {
        assert_eq!(get(&cluster.handle((index + 1) % 3), &format!("k{index}")).await.as_deref(), Some("v"));
    }
}

/// A `Subscription` delivers events in order, without gaps, and never lags behind `Handle::revision`.
#[sim_test::test(multi_thread)]
async fn subscribers_see_every_revision_in_order() {
    let cluster = TestCluster::started(3).await;
    let mut subscription = cluster.handle(1).subscribe();
    let first = cluster.handle(1).revision() + 1;
    for index in 0..50 {
        put_ok(&cluster.handle(index % 3), "k", &index.to_string()).await;
    }
    let mut seen = Vec::new();
    while seen.len() < 50 {
        match tokio::time::timeout(WAIT_MAX, subscription.next()).await.unwrap() {
            Some(Next::Events(group)) => seen.extend(group.revisions.iter().map(|one| one.revision)),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(seen, (first..first + 50).collect::<Vec<i64>>());
    assert!(cluster.handle(1).revision() >= first + 49);
}

#[sim_test::test(multi_thread)]
async fn a_slow_subscriber_learns_that_it_missed_something() {
    let mut cluster = TestCluster::new(1);
    cluster.configs[0].storage = Storage::Ephemeral;
    cluster.start(0);
    cluster.ready(0).await;
    let mut subscription = cluster.handle(0).subscribe();
    for index in 0..1100 {
        put_ok(&cluster.handle(0), "k", &index.to_string()).await;
    }
    assert!(matches!(subscription.next().await, Some(Next::Missed)));
    assert!(matches!(subscription.next().await, Some(Next::Events(_))));
}

/// Any node accepts keep-alives, an unknown lease has no time to live, and an expired one is revoked.
#[sim_test::test(multi_thread)]
async fn leases_live_while_renewed_and_then_take_their_keys_with_them() {
    let cluster = TestCluster::started(3).await;
    let grant = etcd_machine::Command::LeaseGrant { id: 7, ttl_seconds: 1 };
    cluster.handle(0).propose(grant, TIMEOUT).await.unwrap().result.unwrap();
    let attach = etcd_machine::Command::Put(etcd_machine::PutRequest {
        key: "leased".into(),
        value: "v".into(),
        lease: 7,
        ..etcd_machine::PutRequest::default()
    });
    cluster.handle(1).propose(attach, TIMEOUT).await.unwrap().result.unwrap();

    let lives_until = Instant::now() + Duration::from_secs(2);
    let mut renewed = 0;
    while Instant::now() < lives_until {
        let times = cluster.handle(renewed % 3).lease_renew(7, TIMEOUT).await.unwrap();
        assert_eq!(times.map(|times| times.granted_seconds), Some(1), "renewal {renewed}");
        renewed += 1;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(get(&cluster.handle(2), "leased").await.as_deref(), Some("v"), "after {renewed} renewals");
    let times = cluster.handle(2).lease_times(7, TIMEOUT).await.unwrap().unwrap();
    assert!(times.remaining <= Duration::from_secs(1));
    assert_eq!(cluster.handle(0).lease_times(8, TIMEOUT).await.unwrap(), None);

    until("the lease is revoked", || get_local(&cluster.handle(2), "leased").is_none()).await;
    assert_eq!(cluster.handle(1).lease_renew(7, TIMEOUT).await.unwrap(), None);
}

/// More leases expire than one command revokes. The rest are revoked by later commands.
#[sim_test::test(multi_thread)]
async fn leases_that_run_out_together_all_go() {
    let cluster = TestCluster::started(1).await;
    let leases = 1..=500;
    for id in leases.clone() {
        let grant = etcd_machine::Command::LeaseGrant { id, ttl_seconds: 2 };
        cluster.handle(0).propose(grant, TIMEOUT).await.unwrap().result.unwrap();
    }
    let left = || cluster.handle(0).reader().leases().unwrap().len();
    assert!(left() > 0, "they live for a while");
    until("all are revoked", || left() == 0).await;
}

#[sim_test::test(multi_thread)]
async fn members_publish_their_names_and_client_urls() {
    let cluster = TestCluster::started(3).await;
    cluster.handle(0).read_barrier(TIMEOUT).await.unwrap();
    let members = cluster.handle(0).members();
    let names: BTreeSet<&str> = members.iter().map(|member| member.name.as_str()).collect();
    assert_eq!(names, BTreeSet::from(["n0", "n1", "n2"]));
    assert!(members.iter().all(|member| member.client_urls.len() == 1 && member.peer_urls.len() == 1));
}

/// A clean stop leaves a complete checkpoint: the next start replays little and loses nothing.
#[sim_test::test(multi_thread)]
async fn a_stopped_cluster_comes_back_with_everything() {
    let mut cluster = TestCluster::started(3).await;
    for index in 0..50 {
        put_ok(&cluster.handle(index % 3), &format!("k{index}"), "v").await;
    }
    for index in 0..3 {
        cluster.stop(index).await;
    }
    for index in 0..3 {
        cluster.start(index);
    }
    for index in 0..50 {
        assert_eq!(get(&cluster.handle(index % 3), &format!("k{index}")).await.as_deref(), Some("v"));
    }
}

#[sim_test::test(multi_thread)]
async fn requests_to_a_stopped_node_are_told_so() {
    let mut cluster = TestCluster::started(1).await;
    let handle = cluster.handle(0);
    cluster.stop(0).await;
    assert_eq!(handle.propose(put("k", "v"), TIMEOUT).await.unwrap_err(), ProposeError::Stopped);
    assert_eq!(handle.read_barrier(TIMEOUT).await.unwrap_err(), ReadError::Stopped);
}
