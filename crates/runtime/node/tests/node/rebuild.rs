//! A damaged state is found and rebuilt, from the log or from peers; the only copy is never given up.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::common::{TestCluster, WAIT_MAX, get, get_local, put, put_until_done, until};
use consensus_dispatch::ProtocolName;
use etcd_store::{Handle, Node, NodeError, StartError, StateFault};

const KEYS: usize = 40;

#[sim_test::test(multi_thread)]
async fn the_scrub_finds_damage_and_a_lone_member_rebuilds_from_its_log() {
    let mut cluster = filled(TestCluster::new(1)).await;
    cluster.stop(0).await;
    flip_a_value(&cluster, 0);
    cluster.start(0);
    restart_when_asked(&mut cluster, 0).await;
    assert_rebuilt(&cluster, 0).await;
}

#[sim_test::test(multi_thread)]
async fn a_state_that_does_not_open_is_rebuilt_from_peers_under_every_protocol() {
    for protocol in [ProtocolName::Raft, ProtocolName::MultiPaxos, ProtocolName::Vsr, ProtocolName::Zab] {
        let mut cluster = compacting(3);
        cluster.configs.iter_mut().for_each(|config| config.consensus = Some(protocol));
        let mut cluster = filled(cluster).await;
        cluster.stop(2).await;
        fs::write(&tables(&cluster, 2)[0], []).unwrap();
        cluster.start(2);
        assert_rebuilt(&cluster, 2).await;
        assert_eq!(cluster.handle(2).metrics().install.snapshot().count, 1, "{protocol}");
        cluster.kill(0);
        put_until_done(&cluster.handle(2), "it votes again", "v").await;
    }
}

/// No entry follows the failure, so the machine's driver never meets it.
#[sim_test::test(multi_thread)]
async fn an_idle_member_whose_engine_cannot_write_stops_and_needs_no_rebuild() {
    let mut cluster = TestCluster::new(1);
    cluster.configs[0].scrub_bytes_per_second = 0;
    let mut cluster = filled(cluster).await;
    let tables = state(&cluster, 0).join("keyspaces/1/tables");
    let moved = tables.with_extension("moved");
    fs::rename(&tables, &moved).unwrap();
    fs::write(&tables, "no table can be created below a file").unwrap();
    cluster.handle(0).defragment().await.unwrap_err();
    let error = failure(&cluster, 0).await;
    assert!(matches!(error, NodeError::State { .. }), "{error}");

    cluster.kill(0);
    fs::remove_file(&tables).unwrap();
    fs::rename(&moved, &tables).unwrap();
    cluster.start(0);
    assert_eq!(get(&cluster.handle(0), &key(KEYS - 1)).await, Some(value(KEYS - 1)));
    cluster.handle(0).defragment().await.unwrap();
}

/// Its initial membership has no other member.
#[sim_test::test(multi_thread)]
async fn the_founder_of_a_grown_cluster_rebuilds_from_those_who_joined() {
    let mut cluster = filled(compacting(1)).await;
    cluster.join(0, false).await;
    cluster.join(0, false).await;
    until("all vote", || cluster.handle(0).status().replication.membership.voters().count() == 3).await;
    fill(&cluster).await;
    cluster.stop(0).await;
    fs::remove_file(state(&cluster, 0).join("keyspaces/1/current")).unwrap();
    cluster.start(0);
    assert_rebuilt(&cluster, 0).await;
}

#[sim_test::test(multi_thread)]
async fn a_leader_whose_read_meets_damage_hands_over_and_rebuilds() {
    let mut cluster = damaged_unnoticed(3).await;
    let started = Instant::now();
    while cluster.leader().await != 0 {
        assert!(started.elapsed() < WAIT_MAX, "the damaged member never became the leader");
        let leader = cluster.handle(cluster.leader().await);
        leader.transfer_leadership(Some(cluster.id(0)), WAIT_MAX).await.ok();
    }
    assert!(read_all(&cluster.handle(0)).is_err());
    assert!(matches!(cluster.handle(0).state_fault(), Some(StateFault::Damaged(_))));
    restart_when_asked(&mut cluster, 0).await;
    assert_rebuilt(&cluster, 0).await;
}

#[sim_test::test(multi_thread)]
async fn a_member_that_the_quorum_needs_keeps_its_state_until_the_others_are_back() {
    let mut cluster = damaged_unnoticed(3).await;
    cluster.kill(2);
    put_until_done(&cluster.handle(1), "two of three", "v").await;
    let connected = || {
        let peers = cluster.handle(0).metrics().peers();
        peers.iter().filter(|(_, peer)| peer.lanes_connected.get() > 0).count()
    };
    until("it sees that one is gone", || connected() == 1).await;
    assert!(read_all(&cluster.handle(0)).is_err());
    assert_keeps_running(&cluster, 0).await;
    cluster.start(2);
    restart_when_asked(&mut cluster, 0).await;
    assert_rebuilt(&cluster, 0).await;
}

/// Nobody can send a whole state, so the first rebuild never ends. A second one would stop all writes.
#[sim_test::test(multi_thread)]
async fn when_every_state_is_damaged_a_quorum_keeps_theirs() {
    let mut cluster = damaged_unnoticed(3).await;
    for index in 1..3 {
        damage_unnoticed(&mut cluster, index).await;
    }
    assert!(read_all(&cluster.handle(0)).is_err());
    restart_when_asked(&mut cluster, 0).await;
    for index in 1..3 {
        assert!(read_all(&cluster.handle(index)).is_err());
    }
    tokio::join!(assert_keeps_running(&cluster, 1), assert_keeps_running(&cluster, 2));
    put_until_done(&cluster.handle(1), "still written", "v").await;
}

#[sim_test::test(multi_thread)]
async fn damage_that_stops_an_entry_from_being_applied_is_rebuilt() {
    let mut cluster = damaged_unnoticed(3).await;
    fill_through(&cluster.handle(1)).await;
    restart_when_asked(&mut cluster, 0).await;
    assert_rebuilt(&cluster, 0).await;
}

#[sim_test::test(multi_thread)]
async fn the_only_copy_is_served_as_far_as_it_can_be_and_never_removed() {
    let mut cluster = damaged_unnoticed(1).await;
    assert!(read_all(&cluster.handle(0)).is_err());
    assert_keeps_running(&cluster, 0).await;
    assert_eq!(get_local(&cluster.handle(0), &key(0)), Some(value(0)));

    cluster.handle(0).propose(put(&key(KEYS / 2), "v"), WAIT_MAX).await.ok();
    let error = failure(&cluster, 0).await;
    assert!(matches!(error, NodeError::StateDamaged { .. }), "{error}");
    assert!(error.to_string().contains("restore a backup"), "{error}");
    cluster.kill(0);

    let kept = tables(&cluster, 0).len();
    fs::write(state(&cluster, 0).join("keyspaces/1/current"), "damaged").unwrap();
    for _ in 0..2 {
        cluster.start(0);
        assert_keeps_running(&cluster, 0).await;
        assert_eq!(cluster.handle(0).state_fault(), Some(StateFault::Rebuilding));
        assert!(cluster.handle(0).waiting().is_some(), "an empty state is not served");
        cluster.kill(0);
    }
    assert_eq!(files(&cluster.data_dir(0).join("member/damaged-state/1/keyspaces/1/tables")).len(), kept);
}

#[sim_test::test(multi_thread)]
async fn a_disk_that_keeps_damaging_the_state_is_given_up_on() {
    let mut cluster = filled(TestCluster::new(1)).await;
    for _ in 0..3 {
        cluster.stop(0).await;
        fs::remove_file(&tables(&cluster, 0)[0]).unwrap();
        cluster.start(0);
        assert_rebuilt(&cluster, 0).await;
    }
    cluster.stop(0).await;
    flip_a_value(&cluster, 0);
    cluster.start(0);
    until("the scrub finds it", || cluster.handle(0).state_fault().is_some()).await;
    assert_keeps_running(&cluster, 0).await;
    cluster.kill(0);
    fs::remove_file(&tables(&cluster, 0)[0]).unwrap();
    assert!(refusal(&cluster).contains("Replace the disk"));
}

#[sim_test::test(multi_thread)]
async fn a_member_without_log_and_state_does_not_come_up_empty() {
    let mut cluster = filled(TestCluster::new(1)).await;
    cluster.stop(0).await;
    fs::write(&tables(&cluster, 0)[0], []).unwrap();
    fs::remove_dir_all(cluster.data_dir(0).join("member/log")).unwrap();
    for _ in 0..2 {
        assert!(refusal(&cluster).contains("the log is gone too"));
    }
}

/// Members that soon drop the start of their logs.
fn compacting(size: usize) -> TestCluster {
    let mut cluster = TestCluster::new(size);
    for config in &mut cluster.configs {
        (config.checkpoint_entries, config.retained_entries) = (30, 5);
        config.stall_grace = Duration::ZERO;
    }
    cluster
}

async fn filled(mut cluster: TestCluster) -> TestCluster {
    (0..cluster.configs.len()).for_each(|index| cluster.start(index));
    cluster.founded().await;
    fill(&cluster).await;
    cluster
}

/// Waits until every member has all keys, and has compacted its log if it is going to.
async fn fill(cluster: &TestCluster) {
    fill_through(&cluster.handle(0)).await;
    for (index, config) in cluster.configs.iter().enumerate() {
        let handle = cluster.handle(index);
        assert!(get(&handle, &key(KEYS - 1)).await.is_some());
        let compacts = config.checkpoint_entries < KEYS as u64;
        until("the log is compacted", || !compacts || handle.status().replication.first.0 > 10).await;
    }
}

async fn fill_through(handle: &Handle) {
    for index in 0..KEYS {
        put_until_done(handle, &key(index), &value(index)).await;
    }
}

/// A running cluster with compacted logs, whose first member has a damaged value and no scrub to find it.
async fn damaged_unnoticed(size: usize) -> TestCluster {
    let mut cluster = filled(compacting(size)).await;
    damage_unnoticed(&mut cluster, 0).await;
    cluster
}

async fn damage_unnoticed(cluster: &mut TestCluster, index: usize) {
    cluster.stop(index).await;
    flip_a_value(cluster, index);
    cluster.configs[index].scrub_bytes_per_second = 0;
    cluster.start(index);
    cluster.ready(index).await;
    assert_eq!(cluster.handle(index).state_fault(), None);
}

/// Does what `althing serve` does.
async fn restart_when_asked(cluster: &mut TestCluster, index: usize) {
    let error = failure(cluster, index).await;
    assert!(matches!(error, NodeError::Rebuild { .. }), "{error}");
    cluster.kill(index);
    cluster.start(index);
}

async fn failure(cluster: &TestCluster, index: usize) -> NodeError {
    let node = cluster.nodes[index].as_ref().expect("it runs");
    tokio::time::timeout(WAIT_MAX, node.failed()).await.expect("it ends")
}

/// For longer than any member waits before it requests a rebuild.
async fn assert_keeps_running(cluster: &TestCluster, index: usize) {
    let node = cluster.nodes[index].as_ref().expect("it runs");
    let ended = tokio::time::timeout(Duration::from_millis(1500), node.failed()).await;
    assert!(ended.is_err(), "{ended:?}");
}

fn refusal(cluster: &TestCluster) -> String {
    let error = Node::start(&cluster.configs[0]).expect_err("it is refused");
    assert!(matches!(error, StartError::StateDamaged { .. }), "{error}");
    error.to_string()
}

async fn assert_rebuilt(cluster: &TestCluster, index: usize) {
    cluster.ready(index).await;
    let handle = cluster.handle(index);
    assert!((0..KEYS).all(|index| get_local(&handle, &key(index)) == Some(value(index))));
    until("the damaged files are gone", || !cluster.data_dir(index).join("member/damaged-state").exists())
        .await;
    assert_eq!((handle.state_fault(), handle.metrics().state_rebuilds.get()), (None, 1));
}

fn read_all(handle: &Handle) -> Result<(), etcd_machine::ReadError> {
    let request = etcd_machine::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    handle.reader().range(&request).map(drop)
}

/// Flips a bit in every stored copy of the middle value.
fn flip_a_value(cluster: &TestCluster, index: usize) {
    let (needle, mut flips) = (format!("<{}>", KEYS / 2).into_bytes(), 0);
    for table in tables(cluster, index) {
        let mut bytes = fs::read(&table).expect("a table");
        while let Some(at) = bytes.windows(needle.len()).position(|window| window == needle) {
            bytes[at] ^= 1;
            flips += 1;
        }
        fs::write(&table, bytes).expect("it is writable");
    }
    assert!(flips > 0);
}

fn key(index: usize) -> String {
    format!("k{index:02}")
}

/// Large enough for a block of its own.
fn value(index: usize) -> String {
    format!("<{index}>{}", "v".repeat(5000))
}

fn state(cluster: &TestCluster, index: usize) -> PathBuf {
    cluster.data_dir(index).join("member/state")
}

fn tables(cluster: &TestCluster, index: usize) -> Vec<PathBuf> {
    files(&state(cluster, index).join("keyspaces/1/tables"))
}

fn files(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path()).collect()
}
