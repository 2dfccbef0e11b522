//! Groups of one member share their syncs, and a copy of its files taken while it runs has every acknowledged write.

use std::fs;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use consensus::{FaultModel, Membership};
use consensus_dispatch::ProtocolName;
use journal::Journal;
use tempfile::TempDir;
use types::NodeId;

use crate::toy::{self, ToyBinding, ToyNode};
use crate::{Cluster, Config, GroupConfig, Keyring, OfflineMember, Storage};

const WAIT_MAX: Duration = Duration::from_secs(60);
const GROUPS: u64 = 3;
const ITEM: &[u8] = b"a secret item";

#[sim_test::test(multi_thread)]
async fn writes_that_are_only_in_the_journal_survive_a_kill_with_every_protocol() {
    for &protocol in ProtocolName::ALL.iter().filter(|it| it.capabilities().fault == FaultModel::Crash) {
        let (killed, written) = killed_member(protocol, None).await;
        for node in start(killed.path(), protocol, None) {
            assert_eq!(count(&node).await, written, "{protocol}");
        }
    }
}

#[sim_test::test(multi_thread)]
async fn the_journal_is_encrypted_and_is_replayed_before_a_key_is_rotated() {
    let (killed, written) = killed_member(ProtocolName::Raft, keys("a")).await;
    for entry in fs::read_dir(killed.path().join("journal")).unwrap() {
        assert!(!fs::read(entry.unwrap().path()).unwrap().windows(ITEM.len()).any(|bytes| bytes == ITEM));
    }
    let state =
        OfflineMember::replay(&killed.path().join("groups/1"), ToyBinding::default(), keys("a").as_ref());
    assert_eq!(state.unwrap().lock().unwrap().len(), written);
    for letters in ["ba", "b"] {
        for node in start(killed.path(), ProtocolName::Raft, keys(letters)) {
            assert_eq!(count(&node).await, written);
        }
    }
}

#[sim_test::test(multi_thread)]
async fn a_sole_replica_that_has_lost_the_journal_reports_damage_and_serves_after_a_repair() {
    let (killed, written) = killed_member(ProtocolName::Raft, None).await;
    fs::remove_dir_all(killed.path().join("journal")).unwrap();
    let mut damaged = 0;
    for group in 1..=GROUPS {
        let directory = killed.path().join(format!("groups/{group}"));
        let member = OfflineMember::open(&directory, ToyBinding::default(), None).unwrap();
        damaged += member.survey().damaged;
        member.go_on_alone().unwrap();
    }
    assert!(damaged > 0);
    for node in start(killed.path(), ProtocolName::Raft, None) {
        assert!(count(&node).await <= written);
    }
}

#[sim_test::test(multi_thread)]
async fn there_is_no_journal_for_a_lone_busy_group() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = Vec::new();
    // One at a time, because groups that start together are busy together.
    for config in configs(directory.path(), ProtocolName::Raft, None) {
        let node = toy::start(&config).unwrap();
        assert_eq!(count(&node).await, 0);
        nodes.push(node);
    }
    for _ in 0..100 {
        write_to_all(&nodes[..1]).await;
    }
    assert!(!directory.path().join("journal").exists());
}

/// The files of a member whose newest writes are only in its journal, and the number of items in each group.
async fn killed_member(protocol: ProtocolName, keys: Option<Keyring>) -> (TempDir, usize) {
    let (directory, killed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let nodes = start(directory.path(), protocol, keys);
    let (journal, mut written) = (Journal::of(directory.path()), 0);
    while journal.metrics().writes.get() < 10 * GROUPS {
        assert!(written < 5000, "{protocol} does not use the journal");
        write_to_all(&nodes).await;
        written += 1;
    }
    // The journal first: a log that is newer than it needs less of it.
    for name in ["journal", "groups"] {
        copy(&directory.path().join(name), &killed.path().join(name));
    }
    drop(nodes);
    assert_eq!(
        fs::read_dir(directory.path().join("journal")).unwrap().count(),
        1,
        "a stop leaves only the lock"
    );
    (killed, written)
}

fn start(data_dir: &Path, protocol: ProtocolName, keys: Option<Keyring>) -> Vec<ToyNode> {
    configs(data_dir, protocol, keys).iter().map(|config| toy::start(config).unwrap()).collect()
}

/// Groups of one replica each.
fn configs(data_dir: &Path, protocol: ProtocolName, keys: Option<Keyring>) -> Vec<Config> {
    let member =
        Config::new("a", Cluster::parse("a=http://127.0.0.1:1", "test").unwrap(), Storage::Ephemeral);
    let config = |cluster| Config {
        storage: Storage::Directory(data_dir.join(format!("groups/{cluster}"))),
        consensus: Some(protocol),
        encryption: keys.clone(),
        group: Some(GroupConfig {
            keyspace: "toy".to_owned(),
            cluster,
            member: NodeId(1),
            hosts: Default::default(),
            is_initial_member: true,
            known: Membership::of([NodeId(1)]),
        }),
        ..member.clone()
    };
    (1..=GROUPS).map(config).collect()
}

async fn write_to_all(nodes: &[ToyNode]) {
    let write = |(_, handle): &ToyNode| {
        let handle = handle.clone();
        tokio::spawn(async move { handle.propose(&Bytes::from_static(ITEM), WAIT_MAX).await.map(drop) })
    };
    for task in Vec::from_iter(nodes.iter().map(write)) {
        task.await.unwrap().unwrap();
    }
}

async fn count((_, handle): &ToyNode) -> usize {
    assert!(tokio::time::timeout(WAIT_MAX, handle.wait_ready()).await.unwrap());
    handle.read_barrier(WAIT_MAX).await.unwrap();
    handle.reader().lock().unwrap().len()
}

/// A key for each letter. The first is the current one.
fn keys(letters: &str) -> Option<Keyring> {
    let lines: Vec<_> =
        letters.chars().map(|letter| format!("{}A=", letter.to_string().repeat(42))).collect();
    lines.join("\n").parse().ok()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name()))),
        }
    }
}
