//! A planted consensus bug stops its replica by a named invariant, before any client gets a wrong answer. Each scenario also runs
//! without the bug, and then stops nothing.

use std::time::Instant;

use crate::common::{TIMEOUT, TestCluster, WAIT_MAX, get_local, put};
use etcd_store::{Handle, NodeError, ProposeError, ReadError};
use leader_log::Planted;

/// The member that gets the bug.
const SUSPECT: usize = 0;

/// How many keys a client writes and reads back in one scenario.
const ROUNDS: usize = 10;

#[sim_test::test(multi_thread)]
async fn a_leader_that_counts_its_unsynced_copy_stops_before_it_acknowledges() {
    let mut cluster = led_by_suspect(1, Some(Planted::CountsUnsynced));
    assert_eq!(run_client(&cluster, SUSPECT).await, Err(Stopped));
    assert_stopped_by(&mut cluster, "CommitByQuorum").await;
}

#[sim_test::test(multi_thread)]
async fn a_leader_that_skips_its_read_round_stops_before_it_answers() {
    let mut cluster = led_by_suspect(3, Some(Planted::ReadsWithoutRound));
    assert_eq!(run_client(&cluster, SUSPECT).await, Err(Stopped));
    assert_stopped_by(&mut cluster, "ReadIndexCoversCommit").await;
}

#[sim_test::test(multi_thread)]
async fn a_correct_leader_is_not_stopped() {
    for size in [1, 3] {
        assert_nothing_stops(&led_by_suspect(size, None), SUSPECT).await;
    }
}

#[sim_test::test(multi_thread)]
async fn a_follower_that_acknowledges_before_its_sync_stops_alone() {
    assert_follower_stops_alone(Planted::AcksBeforeDurable, "DurableBeforeReply").await;
}

#[sim_test::test(multi_thread)]
async fn a_follower_that_applies_before_its_sync_stops_alone() {
    assert_follower_stops_alone(Planted::EmitsEarly, "DurableBeforeApply").await;
}

/// The core's own state is consistent here. It is the machine's driver that notices the gap.
#[sim_test::test(multi_thread)]
async fn a_follower_that_skips_its_replay_stops_alone() {
    assert_follower_stops_alone(Planted::NeverReplays, "ApplyInOrder").await;
}

#[sim_test::test(multi_thread)]
async fn a_correct_follower_is_not_stopped() {
    assert_nothing_stops(&with_lagging_suspect(None).await, 1).await;
}

/// A replica told the client that it has stopped.
#[derive(Debug, PartialEq, Eq)]
struct Stopped;

/// Starts a new cluster in which only the suspect may lead.
fn led_by_suspect(size: usize, bug: Option<Planted>) -> TestCluster {
    let mut cluster = TestCluster::new(size);
    cluster.configs[SUSPECT].planted = bug.map(Planted::id);
    for index in 0..size {
        cluster.configs[index].leader_priority = u64::from(index == SUSPECT);
        cluster.start(index);
    }
    cluster
}

/// Starts a cluster of three in which the suspect never leads. It has just restarted, and must replay its log and fetch a committed entry.
async fn with_lagging_suspect(bug: Option<Planted>) -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.configs[SUSPECT].leader_priority = 0;
    (0..3).for_each(|index| cluster.start(index));
    write_and_read(&cluster.handle(1), &cluster.handle(SUSPECT), "replayed")
        .await
        .expect("nothing is planted yet");
    cluster.founded().await;

    cluster.kill(SUSPECT);
    // A crash may lose any of the state's recent writes. Removing it makes that certain.
    std::fs::remove_dir_all(cluster.data_dir(SUSPECT).join("member/state")).expect("the state exists");
    // Both have applied it then, so whichever leads sends it as committed.
    write_and_read(&cluster.handle(1), &cluster.handle(2), "missed").await.expect("nothing is planted yet");

    cluster.configs[SUSPECT].planted = bug.map(Planted::id);
    cluster.start(SUSPECT);
    cluster
}

async fn assert_follower_stops_alone(bug: Planted, invariant: &str) {
    let mut cluster = with_lagging_suspect(Some(bug)).await;
    assert_eq!(run_client(&cluster, 1).await, Err(Stopped));
    assert_eq!(write_and_read(&cluster.handle(1), &cluster.handle(2), "meanwhile").await, Ok(()));
    assert_stopped_by(&mut cluster, invariant).await;
    for key in ["replayed", "missed", "meanwhile"] {
        assert_eq!(get_local(&cluster.handle(SUSPECT), key).as_deref(), Some(key));
    }
}

/// Checks why the suspect has stopped. Then restarts the cluster without the bug: the suspect serves again, and still reports the invariant.
async fn assert_stopped_by(cluster: &mut TestCluster, invariant: &str) {
    let node = cluster.nodes[SUSPECT].as_ref().expect("it was started");
    let error = tokio::time::timeout(WAIT_MAX, node.failed()).await.expect("the suspect reports its failure");
    let NodeError::Invariant(broken) = &error else { panic!("it stopped for another reason: {error}") };
    assert_eq!(broken.name, invariant, "{error}");
    assert!(broken.detail.contains(|it: char| it.is_ascii_digit()), "it gives its numbers: {error}");

    // Every member may lead now: a stopped leader may have sent entries that it never wrote, and then cannot win an election.
    for index in 0..cluster.nodes.len() {
        cluster.kill(index);
        (cluster.configs[index].planted, cluster.configs[index].leader_priority) = (None, 1);
        cluster.start(index);
    }
    assert_eq!(run_client(cluster, SUSPECT).await, Ok(()));
    let cause = cluster.handle(SUSPECT).invariant_record().expect("it was recorded").cause("default");
    assert!(cause.ends_with(&broken.to_string()), "{cause}");
    assert!((0..cluster.nodes.len()).all(|index| !cluster.handle(index).has_failed()));
}

async fn assert_nothing_stops(cluster: &TestCluster, writer: usize) {
    assert_eq!(run_client(cluster, writer).await, Ok(()));
    for index in 0..cluster.nodes.len() {
        assert!(!cluster.handle(index).has_failed(), "n{index}");
        assert!(!cluster.data_dir(index).join("member/broken-invariant").exists(), "n{index}");
    }
}

/// Writes keys through the member `writer`, and reads each back through the suspect.
async fn run_client(cluster: &TestCluster, writer: usize) -> Result<(), Stopped> {
    for round in 0..ROUNDS {
        write_and_read(&cluster.handle(writer), &cluster.handle(SUSPECT), &format!("k{round}")).await?;
    }
    Ok(())
}

/// Puts a key and reads it back, retrying during elections. Panics if the read misses the acknowledged write.
async fn write_and_read(writer: &Handle, reader: &Handle, key: &str) -> Result<(), Stopped> {
    let start = Instant::now();
    while let Err(error) = writer.propose(put(key, key), TIMEOUT).await {
        if error == ProposeError::Stopped {
            return Err(Stopped);
        }
        assert!(start.elapsed() < WAIT_MAX, "putting {key}: {error}");
    }
    while let Err(error) = reader.read_barrier(TIMEOUT).await {
        if error == ReadError::Stopped {
            return Err(Stopped);
        }
        assert!(start.elapsed() < WAIT_MAX, "reading {key}: {error}");
    }
    assert_eq!(get_local(reader, key).as_deref(), Some(key), "a linearizable read");
    Ok(())
}
