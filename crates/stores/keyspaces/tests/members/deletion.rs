//! What outlives a deleted keyspace.

use std::time::Duration;

use api_types::fork::Restored;
use etcd_machine::{BranchCommand, Command, KvError, Prepare, PutRequest};
use keyspaces::{ETCD, Keyspaces, SYSTEM};
use node::Version;

use crate::harness::{Members, until};

const TIMEOUT: Duration = Duration::from_secs(30);

#[sim_test::test(multi_thread)]
async fn a_deletion_waits_for_prepared_branches_and_a_later_keyspace_repeats_no_fence() {
    let members = Members::existing(1).await;
    let keyspaces = members.at(0);
    until(async || keyspaces.finalize().await.is_ok()).await;
    until(async || keyspaces.default_store().version() == Version::SUPPORTED).await;
    let old = create(&keyspaces).await;
    assert_eq!((old.pass_fence_floor(TIMEOUT).await.unwrap(), old.revision()), (Ok(()), 1));

    let branch = Prepare { id: "t".into(), ..Prepare::default() };
    old.propose(Command::Branch(BranchCommand::Prepare(branch.clone())), TIMEOUT).await.unwrap();
    assert_eq!((keyspaces.drain_branches("events").await, old.admit_branch(&branch).await), (1, Ok(())));
    old.propose(Command::Branch(BranchCommand::Finish { id: "t".into(), commits: true }), TIMEOUT)
        .await
        .unwrap();
    assert_eq!(keyspaces.drain_branches("events").await, 0);
    assert_eq!(old.admit_branch(&branch).await, Err(KvError::Locked));
    drop(old);
    keyspaces.delete("events").await.unwrap();

    let new = create(&keyspaces).await;
    assert_eq!(new.revision(), 1, "an import is still possible");
    new.pass_fence_floor(TIMEOUT).await.unwrap().unwrap();
    assert!(new.revision() > 1 << 32);
}

#[sim_test::test(multi_thread)]
async fn a_keyspace_that_a_backup_lacks_goes_on_above_the_lost_one() {
    for is_system_early in [false, true] {
        let members = Members::existing(1).await;
        let keyspaces = members.at(0);
        until(async || keyspaces.finalize().await.is_ok()).await;
        until(async || keyspaces.default_store().version() == Version::SUPPORTED).await;
        if is_system_early {
            keyspaces.ensure(SYSTEM, ETCD).await.unwrap();
        }
        keyspaces.finish_restore(&Restored::default()).await.unwrap();

        keyspaces.ensure(SYSTEM, ETCD).await.unwrap();
        let system = keyspaces.groups().into_iter().find(|group| group.keyspace == SYSTEM).unwrap();
        for store in [system.kv().unwrap().clone(), create(&keyspaces).await] {
            store.pass_fence_floor(TIMEOUT).await.unwrap().unwrap();
            assert!(store.revision() > 1 << 32, "{is_system_early}");
        }
    }
}

#[sim_test::test(multi_thread)]
async fn a_replica_that_starts_while_group_0_installs_a_checkpoint_raises_no_revision() {
    let mut members = Members::start_with(3, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 2;
        config.stall_grace = Duration::ZERO;
    })
    .await;
    let keyspaces = members.at(0);
    until(async || keyspaces.default_store().version() == Version::SUPPORTED).await;
    for number in 0..8 {
        keyspaces.ensure(&format!("k{number}"), ETCD).await.unwrap();
    }
    for _ in 0..12 {
        members.stop(2).await;
        for _ in 0..25 {
            let put = PutRequest { key: "k".into(), ..PutRequest::default() };
            keyspaces.default_store().propose(Command::Put(put), TIMEOUT).await.unwrap();
        }
        members.spawn(2);
        until(async || members.at(2).groups().len() == 9).await;
        for store in members.at(2).groups().iter().filter_map(|group| group.kv()) {
            store.pass_fence_floor(TIMEOUT).await.unwrap().unwrap();
            assert!(store.revision() < 1 << 32);
        }
    }
}

async fn create(keyspaces: &Keyspaces) -> etcd_store::Handle {
    keyspaces.create(&keyspaces.default_spec("events", ETCD)).await.expect("a keyspace");
    let group = keyspaces.groups().into_iter().find(|group| group.keyspace == "events");
    group.and_then(|group| group.kv().cloned()).expect("a replica")
}
