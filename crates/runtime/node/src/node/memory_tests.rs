//! A machine in memory on real nodes: checkpoint files, recovery, transfer, timers, lease reads and skipped syncs.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consensus::Role;
use types::{Slot, Wire};

use super::tests::configs;
use crate::applied_mark::AppliedMark;
use crate::toy::{self, RING, ToyNode, WAKE};
use crate::{Config, Durability, LeaseReads, NodeError, Version};

const WAIT_MAX: Duration = Duration::from_secs(60);

#[sim_test::test(multi_thread)]
async fn a_crashed_member_recovers_from_its_checkpoint_and_the_log_above_it() {
    let directory = tempfile::tempdir().unwrap();
    let config = compacting(directory.path(), 1).remove(0);
    let node = toy::start(&config).unwrap();
    append(&node, 0..50).await;
    until(|| node.1.replication().first > Slot(10)).await;
    let status = node.1.replication();
    assert!(
        status.checkpoint < status.applied,
        "the last checkpoint waits until the log outgrows the one before"
    );
    drop(node);

    let node = toy::start(&config).unwrap();
    assert!(node.1.wait_ready().await);
    assert_eq!(read(&node).await, items(0..50));
}

#[sim_test::test(multi_thread)]
async fn a_long_log_is_replayed_before_the_core_starts_unless_the_mark_is_not_its_own() {
    use consensus_dispatch::ProtocolName;
    let item = Bytes::from(vec![1; 1 << 20]);
    for &protocol in
        ProtocolName::ALL.iter().filter(|it| it.capabilities().fault == consensus::FaultModel::Crash)
    {
        let directory = tempfile::tempdir().unwrap();
        let config = Config { consensus: Some(protocol), ..configs(directory.path(), 1).remove(0) };
        let node = toy::start(&config).unwrap();
        for _ in 0..6 {
            node.1.propose(&item, WAIT_MAX).await.unwrap();
        }
        drop(node);
        let (member, checkpoint) = (directory.path().join("n0/member"), checkpoint_of(directory.path(), 0));
        let mark = AppliedMark::read(&member).unwrap();
        let other = AppliedMark { time: types::WallTime(mark.time.0 - 1), ..mark };
        for (given, is_replayed) in [(other, false), (mark, true)] {
            std::fs::remove_file(&checkpoint).ok(); // there is one only if applying took long
            given.write(&member);
            let node = toy::start(&config).unwrap();
            assert!(checkpoint.exists() || !is_replayed, "{protocol}");
            assert_eq!(node.1.replication().checkpoint >= mark.slot, is_replayed, "{protocol}");
            assert_eq!(read(&node).await.len(), 6, "{protocol}");
        }
    }
}

#[sim_test::test(multi_thread)]
async fn a_checkpoint_and_its_log_are_encrypted_rotated_and_refused_without_their_key() {
    let directory = tempfile::tempdir().unwrap();
    let config = compacting(directory.path(), 1).remove(0);
    let with_keys = |letters: &str| {
        let lines: Vec<_> =
            letters.chars().map(|letter| format!("{}A=", letter.to_string().repeat(42))).collect();
        Config { encryption: lines.join("\n").parse().ok(), ..config.clone() }
    };
    let node = toy::start(&config).unwrap();
    append(&node, 0..20).await;
    until(|| node.1.replication().first > Slot(3)).await;
    drop(node);

    let is_readable =
        || std::fs::read(checkpoint_of(directory.path(), 0)).unwrap().windows(100).any(|it| it == [1; 100]);
    assert!(is_readable());
    for letters in ["a", "ba", "b"] {
        let node = toy::start(&with_keys(letters)).unwrap();
        assert!(node.1.wait_ready().await);
        assert_eq!(read(&node).await, items(0..20));
        assert!(!is_readable());
    }
    for letters in ["", "a"] {
        assert!(matches!(toy::start(&with_keys(letters)), Err(crate::StartError::EncryptedLog { .. })));
    }
}

#[sim_test::test(multi_thread)]
async fn a_lagging_or_damaged_member_gets_the_state_from_the_leader_and_keeps_it() {
    crate::planted::tests::plant_if_asked();
    let directory = tempfile::tempdir().unwrap();
    let configs = compacting(directory.path(), 3);
    let mut nodes: Vec<_> = configs.iter().map(|config| toy::start(config).unwrap()).collect();
    append(&nodes[2], 0..1).await;
    until_bootstrapped(&nodes).await;
    drop(nodes.pop());
    let mut count = 1;
    while count < 40 || nodes.iter().any(|node| node.1.replication().first < Slot(20)) {
        append(&nodes[0], count..count + 1).await;
        count += 1;
    }

    for (is_damaged, installs) in [(false, 1), (false, 0), (true, 1)] {
        if is_damaged {
            let mut bytes = std::fs::read(checkpoint_of(directory.path(), 2)).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            std::fs::write(checkpoint_of(directory.path(), 2), bytes).unwrap();
        }
        let node = toy::start(&configs[2]).unwrap();
        assert_eq!(read(&node).await, items(0..count));
        assert_eq!(node.1.metrics().install.snapshot().count, installs, "damaged: {is_damaged}");
    }
}

#[sim_test::test(multi_thread)]
async fn the_leaders_timers_propose_and_answer_for_every_member() {
    let directory = tempfile::tempdir().unwrap();
    let mut configs = configs(directory.path(), 3);
    configs.iter_mut().for_each(|config| config.audit_entries = 4);
    let nodes: Vec<_> = configs.iter().map(|config| toy::start(config).unwrap()).collect();
    append(&nodes[0], 0..4).await;
    nodes[0].1.propose(&WAKE.into(), WAIT_MAX).await.unwrap();
    for (_, handle) in &nodes {
        until(|| handle.reader().lock().unwrap().last().is_some_and(|last| *last == RING)).await;
        let length = handle.ask_leader("abc".into(), WAIT_MAX, |answer| u64::from_bytes(answer).ok());
        assert_eq!(length.await, Ok(3));
        until(|| handle.metrics().state_audits.get() > 0).await;
    }
    let digests =
        |(node, _): &ToyNode| crate::digests::decode_digests(node.shared.digests.answer()).pop_first();
    assert!(nodes.iter().all(|node| digests(node) == digests(&nodes[0])));
}

#[sim_test::test(multi_thread)]
async fn an_audit_hurries_under_writes_and_finds_a_diverged_state_in_memory() {
    let directory = tempfile::tempdir().unwrap();
    // At this pace, no digest of more than one piece would end.
    let slow = |config| Config { audit_entries: 40, scrub_bytes_per_second: 1, ..config };
    let configs: Vec<_> = configs(directory.path(), 3).into_iter().map(slow).collect();
    let nodes = [0, 1].map(|index| toy::start(&configs[index]).unwrap());
    let diverged = crate::Node::start(&configs[2], toy::ToyBinding { initial: items(0..1) }).unwrap();
    append(&nodes[0], 0..60).await;
    let error = tokio::time::timeout(WAIT_MAX, diverged.0.failed()).await.unwrap();
    assert!(matches!(error, NodeError::Diverged { .. }), "{error}");
    assert!(nodes.iter().all(|(_, handle)| !handle.has_failed()));
}

#[sim_test::test(multi_thread)]
async fn only_a_leader_with_a_quorum_reads_by_its_lease_and_sees_every_acknowledged_write() {
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path(), 3)
        .into_iter()
        .map(|config| Config { lease_reads: LeaseReads::On, ..config });
    let mut nodes: Vec<_> = configs.map(|config| toy::start(&config).unwrap()).collect();
    for round in 0..3 {
        let holder = lease_holder(&nodes).await;
        for number in round * 10..round * 10 + 10 {
            append(&nodes[(holder + 1) % 3], number..number + 1).await;
            assert_eq!(read(&nodes[holder]).await.len(), usize::from(number) + 1);
        }
        let (old, successor) = (&nodes[holder].1, &nodes[(holder + 2) % 3].1);
        if old.transfer_leadership(Some(successor.id()), WAIT_MAX).await.is_ok() {
            assert!(!old.is_read_local());
        }
    }
    let last = nodes.swap_remove(lease_holder(&nodes).await);
    drop(nodes);
    until(|| !last.1.is_read_local()).await;
    assert!(last.1.read_barrier(Duration::from_millis(300)).await.is_err());
}

#[sim_test::test(multi_thread)]
async fn a_stopped_replica_has_no_lease() {
    let directory = tempfile::tempdir().unwrap();
    let start = |config| toy::start(&Config { lease_reads: LeaseReads::On, ..config }).unwrap();
    let mut nodes: Vec<_> = configs(directory.path(), 3).into_iter().map(start).collect();
    let (node, handle) = nodes.swap_remove(lease_holder(&nodes).await);
    drop(node);
    assert!(!handle.is_read_local());
}

#[sim_test::test(multi_thread)]
async fn replicas_with_lease_reads_off_elect_nobody_while_a_lease_may_run() {
    let (directory, election_timeout) = (tempfile::tempdir().unwrap(), Duration::from_secs(2));
    let start =
        |config| toy::start(&Config { lease_reads: LeaseReads::Off, election_timeout, ..config }).unwrap();
    let mut nodes: Vec<_> = configs(directory.path(), 3).into_iter().map(start).collect();
    let leads = |(_, handle): &ToyNode| handle.replication().role == Role::Leader;
    until_bootstrapped(&nodes).await;
    let before_last_contact = Instant::now();
    read(&nodes[0]).await;
    nodes.retain(|node| !leads(node));
    until(|| nodes.iter().any(leads)).await;
    assert!(before_last_contact.elapsed() >= election_timeout);
}

#[sim_test::test(multi_thread)]
async fn a_member_that_skipped_syncs_before_a_reboot_votes_only_after_its_repair() {
    let directory = tempfile::tempdir().unwrap();
    let unsynced = |config| Config { durability: Durability::Memory, ..config };
    let configs: Vec<_> = configs(directory.path(), 3).into_iter().map(unsynced).collect();
    let start = |index: usize| toy::start(&configs[index]).unwrap();
    let marker = directory.path().join("n0/member/unsynced");
    let nodes = [0, 1, 2].map(start);
    assert!(nodes[0].1.wait_ready().await);
    append(&nodes[0], 0..5).await;
    assert!(marker.exists());
    drop(nodes);
    assert!(!marker.exists(), "a stop syncs");

    std::fs::write(&marker, "an earlier boot").unwrap();
    let rebooted = start(0);
    assert_eq!(rebooted.1.replication().role, Role::Recovering);
    let _others = [1, 2].map(start);
    until(|| rebooted.1.replication().role != Role::Recovering).await;
    assert_eq!(read(&rebooted).await, items(0..5));
}

#[sim_test::test(multi_thread)]
async fn a_clean_stop_leaves_nothing_to_replay() {
    let directory = tempfile::tempdir().unwrap();
    let config = configs(directory.path(), 1).remove(0);
    let node = toy::start(&config).unwrap();
    append(&node, 0..3).await;
    assert!(!checkpoint_of(directory.path(), 0).exists());
    node.0.stop().await;

    let (_, contents) =
        crate::OfflineMember::inspect(&directory.path().join("n0"), toy::ToyBinding::default(), None)
            .unwrap();
    assert_eq!((contents.state.lock().unwrap().clone(), contents.unapplied), (items(0..3), Vec::new()));
}

#[sim_test::test(multi_thread)]
async fn a_stop_that_cannot_write_its_checkpoint_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let config = configs(directory.path(), 1).remove(0);
    let node = toy::start(&config).unwrap();
    append(&node, 0..3).await;
    let unfinished = checkpoint_of(directory.path(), 0).with_extension("new");
    std::fs::create_dir(&unfinished).unwrap();
    node.0.stop().await;

    assert!(!node.1.has_failed() && !checkpoint_of(directory.path(), 0).exists());
    assert_eq!(read(&toy::start(&config).unwrap()).await, items(0..3));
}

#[sim_test::test(multi_thread)]
async fn a_raised_version_is_checkpointed_and_reaches_a_member_with_the_leaders_state() {
    let directory = tempfile::tempdir().unwrap();
    let configs = compacting(directory.path(), 3);
    let mut nodes: Vec<_> = configs.iter().map(|config| toy::start(config).unwrap()).collect();
    append(&nodes[2], 0..1).await;
    until_bootstrapped(&nodes).await;
    drop(nodes.pop());
    nodes[0].1.raise_version(Version::SUPPORTED, WAIT_MAX).await.unwrap();
    assert_eq!(nodes[0].1.version(), Version::SUPPORTED);
    let (mut count, raised_at) = (1, nodes[0].1.replication().applied.plus(3));
    while nodes.iter().any(|node| node.1.replication().first < raised_at) {
        append(&nodes[0], count..count + 1).await;
        count += 1;
    }

    let late = toy::start(&configs[2]).unwrap();
    assert_eq!(read(&late).await, items(0..count));
    assert_eq!((late.1.version(), late.1.metrics().install.snapshot().count), (Version::SUPPORTED, 1));
    for config in &configs {
        let member = &config.port.version;
        until(|| member.report().replicas.iter().map(|it| it.version).eq([Version::SUPPORTED])).await;
        assert_eq!(member.get(), Version::SUPPORTED);
    }
    drop((late, nodes));
    assert_eq!(toy::start(&configs[2]).unwrap().1.version(), Version::SUPPORTED);
}

#[sim_test::test(multi_thread)]
async fn a_node_ends_at_a_version_that_it_does_not_support() {
    let directory = tempfile::tempdir().unwrap();
    let (node, handle) = toy::start(&configs(directory.path(), 1)[0]).unwrap();
    assert!(handle.raise_version(Version(Version::SUPPORTED.0 + 1), WAIT_MAX).await.is_err());
    assert!(matches!(node.failed().await, NodeError::UnknownEntry { .. }));
}

async fn lease_holder(nodes: &[ToyNode]) -> usize {
    let holder = Cell::new(None);
    until(|| {
        holder.set(nodes.iter().position(|(_, handle)| handle.is_read_local()));
        holder.get().is_some()
    })
    .await;
    holder.get().unwrap()
}

/// Members that take a checkpoint as early as they can, and keep little of the log.
fn compacting(directory: &Path, count: usize) -> Vec<Config> {
    let compacting =
        |config| Config { checkpoint_entries: 5, retained_entries: 1, stall_grace: Duration::ZERO, ..config };
    configs(directory, count).into_iter().map(compacting).collect()
}

fn checkpoint_of(directory: &Path, index: usize) -> PathBuf {
    directory.join(format!("n{index}/member/state/checkpoint"))
}

/// Large enough for a checkpoint of several chunks.
fn items(numbers: std::ops::Range<u8>) -> Vec<Bytes> {
    numbers.map(|number| vec![number; 20_000].into()).collect()
}

async fn append((_, handle): &ToyNode, numbers: std::ops::Range<u8>) {
    for (item, number) in items(numbers.clone()).iter().zip(numbers) {
        assert_eq!(handle.propose(item, WAIT_MAX).await.unwrap().1, usize::from(number) + 1);
    }
}

async fn read((_, handle): &ToyNode) -> Vec<Bytes> {
    handle.read_barrier(WAIT_MAX).await.unwrap();
    handle.reader().lock().unwrap().clone()
}

/// Waits until every member has applied the entry that ends the bootstrap. Before that, an election needs all of them.
async fn until_bootstrapped(nodes: &[ToyNode]) {
    let has_applied_it = |(node, _): &ToyNode| {
        let applied = node.shared.members.borrow().clone().unwrap_or_default();
        !applied.membership.members.is_empty() && applied.membership.is_pinned()
    };
    until(|| nodes.iter().all(has_applied_it)).await;
}

async fn until(holds: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_MAX;
    while !holds() {
        assert!(Instant::now() < deadline, "the condition never held");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
