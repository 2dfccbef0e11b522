//! Keyspaces as participants, on real nodes.

mod histories;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_machine::Caller;
use futures_util::future::join_all;
use service_kit::ops;
use service_kit::testing::{OTHER, TestCluster};
use tokio::time::{Instant, timeout};
use transaction_contract::marker_table::Kept;
use transaction_contract::operation::{Concurrency, KeyAction, Output};
use transaction_contract::xid::Attempt;

use super::*;

const WAIT_MAX: Duration = Duration::from_secs(60);
/// Long enough for a request that does not wait to be answered, as a rule.
const A_WHILE: Duration = Duration::from_millis(200);

/// A transaction as the coordinator drives it.
struct Driven {
    keyspaces: Keyspaces,
    start: BranchStart,
    branches: BTreeMap<&'static str, KeyspaceBranch>,
}

impl Driven {
    fn begin(keyspaces: &Keyspaces, concurrency: Concurrency) -> Driven {
        static SEQUENCE: AtomicU64 = AtomicU64::new(1);
        let sequence = SEQUENCE.fetch_add(1, Ordering::Relaxed);
        let transaction = format!("t{sequence}").try_into().unwrap();
        let start = BranchStart {
            xid: Xid { transaction, attempt: Attempt { origin: 1, epoch: 1, sequence }, branch: 0 },
            caller: Caller::Server,
            protocol: Protocol::TwoPhase,
            concurrency,
            timestamp: sequence,
            deadline: Instant::now() + WAIT_MAX,
            class: 0,
            key_rows: Vec::new(),
            is_voting: false,
        };
        Driven { keyspaces: keyspaces.clone(), start, branches: BTreeMap::new() }
    }

    async fn run(&mut self, keyspace: &'static str, action: KeyAction) -> Result<Output, BranchError> {
        let Driven { keyspaces: Keyspaces { host, locks, .. }, start, branches } = self;
        let begin = || {
            KeyspaceBranch::new(
                Client::open(host, keyspace.into()).unwrap(),
                start.clone(),
                locks.join(start, keyspace.into()),
            )
        };
        branches.entry(keyspace).or_insert_with(begin).execute(&Action::Key(action)).await
    }

    async fn get(&mut self, keyspace: &'static str, key: &str) -> Result<Option<String>, BranchError> {
        let found = self.run(keyspace, KeyAction::Get { key: key.to_owned() }).await?;
        Ok(found.value.flatten())
    }

    async fn put(&mut self, keyspace: &'static str, key: &str, value: &str) -> Result<(), BranchError> {
        self.run(keyspace, KeyAction::Put { key: key.to_owned(), value: value.to_owned() }).await.map(drop)
    }

    async fn prepare(&mut self) -> Result<(), BranchError> {
        join_all(self.branches.values_mut().map(Branch::prepare)).await.into_iter().collect()
    }

    async fn finish(self, decision: Outcome) {
        for ending in
            join_all(self.branches.into_values().map(|branch| Box::new(branch).finish(decision))).await
        {
            assert_eq!(ending, Ok(decision.into()));
        }
    }

    async fn commit(mut self) -> Result<(), BranchError> {
        let votes = self.prepare().await;
        self.finish(if votes.is_ok() { Outcome::Commit } else { Outcome::Abort }).await;
        votes
    }
}

async fn start() -> (TestCluster, Keyspaces) {
    let cluster = TestCluster::start().await;
    let keyspaces = Keyspaces::new(cluster.host.clone());
    (cluster, keyspaces)
}

#[sim_test::test]
async fn plain_reads_and_writes_wait_between_prepare_and_outcome() {
    let (cluster, keyspaces) = start().await;
    let store = cluster.host.keyspace(OTHER).unwrap();
    let mut transaction = Driven::begin(&keyspaces, Concurrency::Optimistic);
    for key in ["read", "written"] {
        transaction.put(OTHER, key, "first").await.unwrap();
    }
    assert_eq!(transaction.get(OTHER, "read").await.unwrap().as_deref(), Some("first"));
    transaction.prepare().await.unwrap();

    let mut read = Box::pin(store.get("read"));
    let mut write = Box::pin(store.write(vec![ops::put("written", "second")]));
    assert!(timeout(A_WHILE, &mut read).await.is_err() && timeout(A_WHILE, &mut write).await.is_err());
    assert_eq!(store.get_local("read").unwrap(), None, "a serializable read does not wait");
    transaction.finish(Outcome::Commit).await;
    assert_eq!(read.await.unwrap().unwrap().value, "first");
    write.await.unwrap();
    assert_eq!(store.get("written").await.unwrap().unwrap().value, "second");
}

#[sim_test::test]
async fn the_values_that_a_branch_keeps_in_memory_are_limited() {
    let (cluster, keyspaces) = start().await;
    let store = cluster.host.keyspace(DEFAULT).unwrap();
    let mut transaction = Driven::begin(&keyspaces, Concurrency::Optimistic);
    for number in 0..=16 {
        let key = number.to_string();
        store.write(vec![ops::put(key.clone(), "v".repeat(1 << 20))]).await.unwrap();
        match transaction.get(DEFAULT, &key).await {
            Ok(_) => assert!(number < 16),
            Err(error) => assert!(number == 16 && error.message.contains("16 MiB"), "{number}: {error}"),
        }
    }
}

#[sim_test::test]
async fn a_plain_write_after_a_read_aborts_the_transaction_in_every_mode() {
    let (cluster, keyspaces) = start().await;
    let store = cluster.host.keyspace(DEFAULT).unwrap();
    for concurrency in histories::MODES {
        let mut transaction = Driven::begin(&keyspaces, concurrency);
        transaction.get(DEFAULT, "k").await.unwrap();
        transaction.put(OTHER, "copy", "stale").await.unwrap();
        store.write(vec![ops::put("k", "changed")]).await.unwrap();
        assert_eq!(transaction.commit().await.unwrap_err().kind, ErrorKind::Conflict);
    }
    assert_eq!(cluster.host.keyspace(OTHER).unwrap().get("copy").await.unwrap(), None);
}

#[sim_test::test]
async fn the_modes_differ_in_who_waits_and_who_aborts() {
    let (_cluster, keyspaces) = start().await;
    for concurrency in histories::MODES {
        let (mut old, mut young) =
            (Driven::begin(&keyspaces, concurrency), Driven::begin(&keyspaces, concurrency));
        young.get(DEFAULT, "k").await.unwrap();
        let written = timeout(A_WHILE, old.put(DEFAULT, "k", "old")).await;
        assert_eq!(written.is_err(), concurrency == Concurrency::Pessimistic, "{concurrency:?}");
        assert_eq!(young.commit().await.is_err(), concurrency == Concurrency::Timestamp, "{concurrency:?}");
        old.put(DEFAULT, "k", "old").await.unwrap();
        old.commit().await.unwrap();
    }
}

#[sim_test::test]
async fn a_new_leader_finds_an_orphan_and_learns_how_it_ended() {
    let (cluster, keyspaces) = start().await;
    let mut transaction = Driven::begin(&keyspaces, Concurrency::Pessimistic);
    transaction.put(OTHER, "k", "v").await.unwrap();
    transaction.prepare().await.unwrap();
    let in_doubt = InDoubt { xid: transaction.start.xid.clone(), receipt: None, was_prepared: true };
    drop(transaction);

    let successor = Keyspaces::new(cluster.host.clone());
    assert_eq!(successor.names(), [DEFAULT, OTHER]);
    let participant = successor.participant(OTHER).unwrap();
    assert_eq!(participant.prepared().await.unwrap()[0].xid, in_doubt.xid);
    for decision in [Outcome::Commit, Outcome::Abort] {
        assert_eq!(participant.finish(&in_doubt, decision).await, Ok(Ending::Committed));
    }
    assert!(participant.prepared().await.unwrap().is_empty());
    participant.clean_up(&AllSettled { epoch: 1 }).await.unwrap();
    assert_eq!(participant.finish(&in_doubt, Outcome::Commit).await, Ok(Ending::Unknown));
}

#[sim_test::test]
async fn a_branch_in_a_deleted_keyspace_ends_and_is_never_reported_as_committed() {
    let (_cluster, keyspaces) = start().await;
    let xid = Driven::begin(&keyspaces, Concurrency::Optimistic).start.xid;
    let in_doubt = InDoubt { xid, receipt: None, was_prepared: true };
    let deleted = keyspaces.named("deleted");
    assert_eq!(deleted.finish(&in_doubt, Outcome::Abort).await, Ok(Ending::RolledBack));
    assert_eq!(deleted.finish(&in_doubt, Outcome::Commit).await, Ok(Ending::Unknown));
}

#[sim_test::test]
async fn what_a_user_may_not_do_or_is_too_large_is_refused_before_it_locks() {
    let (cluster, keyspaces) = start().await;
    cluster.enable_authentication("ada", "ada/").await;
    for (key, value_len, refusal) in [
        ("ada/k", 1, None),
        ("k", 1, Some(ErrorKind::Forbidden)),
        ("ada/k", 2 << 20, Some(ErrorKind::Invalid)),
    ] {
        let mut transaction = Driven::begin(&keyspaces, Concurrency::Pessimistic);
        transaction.start.caller = Caller::User { name: "ada".into(), revision: u64::MAX };
        let written = transaction.put(DEFAULT, key, &"x".repeat(value_len)).await;
        assert_eq!(written.err().map(|error| error.kind), refusal);
        transaction.commit().await.unwrap();
    }
    assert_eq!(cluster.host.keyspace(DEFAULT).unwrap().list("").await.unwrap().1.len(), 1);
    for (name, code) in [("system", "permission_denied"), ("missing", "not_found")] {
        assert_eq!(keyspaces.participant(name).err().map(|error| error.code), Some(code));
    }
}

#[sim_test::test]
async fn a_commit_in_one_phase_that_arrives_after_its_rollback_never_takes_effect() {
    for epoch in [1, 2] {
        let (cluster, keyspaces) = start().await;
        let mut transaction = Driven::begin(&keyspaces, Concurrency::Optimistic);
        transaction.put(OTHER, "k", "late").await.unwrap();
        let mut late = Box::new(transaction.branches.remove(OTHER).unwrap());
        assert_eq!(late.ready_for_one_phase().await, Ok(true));

        let in_doubt = InDoubt { xid: transaction.start.xid, receipt: late.receipt(), was_prepared: false };
        assert_eq!(keyspaces.named(OTHER).finish(&in_doubt, Outcome::Abort).await, Ok(Ending::RolledBack));
        keyspaces.named(OTHER).clean_up(&AllSettled { epoch }).await.unwrap();

        assert!(late.commit_in_one_phase().await.is_err());
        let branches = cluster.host.branches(OTHER).unwrap();
        assert_eq!(branches.store().get("k").await.unwrap(), None);
        assert_eq!(branches.ended().await.unwrap().is_empty(), epoch == 2);
    }
}

struct AllSettled {
    epoch: u64,
}

impl Ledger for AllSettled {
    fn origin(&self) -> u64 {
        1
    }

    fn is_settled(&self, _: &Xid) -> bool {
        true
    }

    fn epoch(&self) -> u64 {
        self.epoch
    }

    fn rows_to_keep(&self, _: &[Xid]) -> Vec<String> {
        unreachable!("a keyspace has no markers")
    }

    fn expired(&self, _: Vec<Kept>) -> Vec<Kept> {
        unreachable!("a keyspace has no markers")
    }

    fn newest_end(&self) -> Result<transaction_recovery::End, BranchError> {
        unreachable!("a keyspace needs no audit")
    }

    fn committed_since(&self, _: transaction_recovery::End) -> Answer<'_, Vec<InDoubt>> {
        unreachable!("a keyspace needs no audit")
    }

    fn report_lost(&self, _: Vec<Xid>) -> Answer<'_, ()> {
        unreachable!("a keyspace needs no audit")
    }
}
