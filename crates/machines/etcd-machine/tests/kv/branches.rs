//! The store as a participant in two-phase commit.

use etcd_machine::BranchState::{Committed, Fenced, Prepared, RolledBack, StaleRead, Unknown};
use etcd_machine::*;

use crate::checkpoint::chunks;
use crate::harness::*;

/// A branch of epoch 1. An empty value stands for a delete.
fn branch(id: &str, reads: &[(&str, Revision)], writes: &[(&str, &str)]) -> Prepare {
    let read = |(key, revision): &(&str, Revision)| BranchRead { key: bytes(key), revision: *revision };
    let write = |(key, value): &(&str, &str)| BranchWrite {
        key: bytes(key),
        value: (!value.is_empty()).then(|| bytes(value)),
    };
    let (reads, writes) = (reads.iter().map(read).collect(), writes.iter().map(write).collect());
    Prepare { id: bytes(id), coordinator: 7, epoch: 1, reads, writes }
}

impl Harness {
    fn branch(&mut self, command: BranchCommand) -> Result<BranchState, KvError> {
        self.run(Command::Branch(command)).map(|response| match response {
            Response::Branch(state) => state,
            other => panic!("{other:?}"),
        })
    }

    fn prepare(&mut self, prepare: Prepare) -> Result<BranchState, KvError> {
        self.branch(BranchCommand::Prepare(prepare))
    }

    fn finish(&mut self, id: &str, commits: bool) -> BranchState {
        self.branch(BranchCommand::Finish { id: bytes(id), commits }).unwrap()
    }
}

#[test]
fn a_branch_changes_nothing_until_it_commits_in_one_revision() {
    let mut store = Harness::new();
    let before = store.put("a", "old");
    assert_eq!(
        store.prepare(branch("t", &[("a", before)], &[("a", ""), ("b", "new"), ("c", "")])),
        Ok(Prepared)
    );
    assert_eq!((store.show(range("a", "z")), store.kv.revision()), ("a=old".to_owned(), before));
    assert_eq!(store.finish("t", true), Committed);
    assert_eq!((store.show(range("a", "z")), store.kv.revision()), ("b=new".to_owned(), before + 1));
    assert_eq!(store.events.last().unwrap().events.len(), 2);
}

#[test]
fn others_are_kept_from_the_keys_of_a_prepared_branch() {
    let mut store = Harness::new();
    store.prepare(branch("t", &[("r", 0)], &[("w", "1")])).unwrap();
    let reads = |key| Command::Txn(always(vec![range_op(key, "")]));
    let blocked = [
        Command::Put(put("r", "x")),
        Command::Put(put("w", "x")),
        Command::DeleteRange(delete("a", "s")),
        reads("w"),
        Command::Branch(BranchCommand::Prepare(branch("u", &[], &[("r", "x")]))),
    ];
    for command in &blocked {
        assert_eq!(store.run(command.clone()), Err(KvError::Locked), "{command:?}");
    }
    for command in [reads("r"), Command::Put(put("other", "x"))] {
        store.run(command).unwrap();
    }
    assert_eq!(store.prepare(branch("reader", &[("r", 0)], &[])), Ok(Prepared));
    assert_eq!(store.reader.blockers(|| vec![Need::Read(b"a", b"z")]), [bytes("t")].into());

    assert_eq!([store.finish("t", false), store.finish("reader", true)], [RolledBack, Committed]);
    assert_eq!(store.get("w"), None);
    for command in blocked {
        store.run(command).unwrap();
    }
}

#[test]
fn a_stale_read_or_an_old_epoch_votes_no() {
    let mut store = Harness::new();
    let first = store.put("k", "1");
    store.put("k", "2");
    assert_eq!(store.prepare(branch("t", &[("k", first)], &[])), Ok(StaleRead(bytes("k"))));
    assert_eq!(store.prepare(Prepare { epoch: 2, ..branch("u", &[], &[]) }), Ok(Prepared));
    assert_eq!(store.prepare(branch("v", &[], &[])), Ok(Fenced));
    assert_eq!(store.prepare(Prepare { coordinator: 8, ..branch("v", &[], &[]) }), Ok(Prepared));
    assert_eq!(store.prepare(branch("w", &[], &[("k", "1"), ("k", "2")])), Err(KvError::DuplicateKey));
}

#[test]
fn the_true_ending_is_reported_until_it_is_forgotten() {
    let mut store = Harness::new();
    store.prepare(branch("t", &[], &[("k", "1")])).unwrap();
    assert_eq!([store.finish("t", true), store.finish("t", false)], [Committed, Committed]);
    assert_eq!(store.finish("late", false), Unknown);
    assert_eq!(store.prepare(branch("late", &[], &[("k", "2")])), Ok(RolledBack), "its abort overtook it");

    let ended = store.reader.ended_branches().unwrap();
    assert_eq!(ended, ["late", "t"]);
    store.branch(BranchCommand::Forget(ended)).unwrap();
    assert_eq!(store.finish("t", true), Unknown);
    assert!(store.reader.ended_branches().unwrap().is_empty());
}

#[test]
fn a_prepared_branch_survives_a_restart_and_a_checkpoint() {
    let mut store = Harness::new();
    store.prepare(branch("t", &[], &[("k", "1")])).unwrap();
    let (chunks, mut copy) = (chunks(&store.kv), Harness::new());
    copy.kv.install(store.kv.applied(), |index| chunks.get(index as usize).cloned()).unwrap();
    for kv in [open(&store.engine), copy.kv] {
        (store.reader, store.kv) = (kv.reader(), kv);
        assert!(store.reader.is_prepared(&bytes("t")));
        assert_eq!(store.put_with(put("k", "x")), Err(KvError::Locked));
        assert_eq!(store.finish("t", true), Committed);
        assert_eq!(store.show(range("k", "")), "k=1");
    }
}

#[test]
fn a_lease_outlives_the_branch_that_holds_its_key() {
    let mut store = Harness::new();
    store.grant(3);
    store.put_with(PutRequest { lease: 3, ..put("lock", "") }).unwrap();
    store.prepare(branch("t", &[("lock", store.kv.revision())], &[])).unwrap();
    assert_eq!(store.run(Command::LeaseRevoke { id: 3 }), Err(KvError::Locked));
    store.run(Command::LeaseExpire { ids: vec![3] }).unwrap();
    assert!(store.get("lock").is_some());
    store.finish("t", true);
    store.run(Command::LeaseExpire { ids: vec![3] }).unwrap();
    assert_eq!(store.get("lock"), None);
}

#[test]
fn a_full_store_commits_what_it_prepared_and_prepares_no_more() {
    let mut store = Harness::new();
    store.prepare(branch("t", &[], &[("k", "1")])).unwrap();
    store
        .run(Command::Alarm { alarm: Alarm { kind: AlarmKind::NoSpace, member: 1 }, is_raised: true })
        .unwrap();
    assert_eq!(store.prepare(branch("u", &[], &[("j", "1")])), Err(KvError::NoSpace));
    assert_eq!(store.finish("t", true), Committed);
}

#[test]
fn a_commit_in_one_phase_happens_once_or_is_prevented() {
    let mut store = Harness::new();
    let commit = |id| BranchCommand::Commit(branch(id, &[("a", 0)], &[("a", id)]));
    assert_eq!(store.branch(commit("early")), Err(KvError::Undecodable));
    store.upgrade();
    assert_eq!(store.finish("late", false), Unknown);
    let answers = ["late", "t", "t", "u"].map(|id| store.branch(commit(id)).unwrap());
    assert_eq!(answers, [RolledBack, Committed, Committed, StaleRead(bytes("a"))]);
    assert_eq!((store.finish("t", false), store.get("a").unwrap().version), (Committed, 1));
}

#[test]
fn a_refused_write_is_ahead_of_new_readers_until_it_runs_or_gives_up() {
    let (now, much_later) = (types::WallTime(0), types::WallTime(i64::MAX));
    for (write, deletes) in [
        (Command::Put(put("r", "x")), false),
        (Command::DeleteRange(delete("a", "s")), true),
        (Command::LeaseRevoke { id: 7 }, true),
        (Command::LeaseExpire { ids: vec![7] }, true),
    ] {
        let mut store = Harness::new();
        store.grant(7);
        store.put_with(PutRequest { lease: 7, ..put("r", "") }).unwrap();
        let revision = store.kv.revision();
        let [first, next] = ["t", "u"].map(|id| branch(id, &[("r", revision)], &[]));
        store.prepare(first.clone()).unwrap();
        store.run(write.clone()).ok();
        let unrelated = branch("v", &[("z", 0)], &[]);
        let ahead = [&next, &first, &unrelated].map(|branch| store.reader.ahead_of(branch, now));
        assert_eq!(ahead, [Some(Ahead::Blocked), None, None], "{write:?}");
        assert_eq!(store.reader.awaits_deletion(b"r", now), deletes, "{write:?}");
        assert_eq!(store.reader.ahead_of(&next, much_later), None);
        store.finish("t", true);
        assert_eq!(store.reader.ahead_of(&next, now), Some(Ahead::Unblocked));
        store.run(write).unwrap();
        assert_eq!(store.reader.ahead_of(&next, now), None);
    }
}
