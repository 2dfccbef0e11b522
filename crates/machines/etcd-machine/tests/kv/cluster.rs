//! The catalog in group 0, and the copy of its users in other stores.

use etcd_machine::*;
use state_machine::mirror::{Action, Bump, MirrorCommand, StepNumber};
use types::Wire;

use crate::harness::*;

fn set_catalog(generation: u64, text: &str) -> Command {
    Command::Cluster(ClusterChange::SetCatalog {
        version: 1,
        catalog: StoredCatalog { generation, bytes: bytes(text) },
    })
}

fn set_rows(generation: u64, rows: &[(&str, Option<&str>)]) -> Command {
    let rows =
        rows.iter().map(|(key, value)| CatalogRow { key: bytes(key), value: value.map(bytes) }).collect();
    Command::Cluster(ClusterChange::SetCatalogRows {
        head: StoredCatalog { generation, bytes: bytes("h") },
        rows,
    })
}

/// Runs a command as the server, and returns whether it changed anything.
fn is_changed(store: &mut Harness, command: Command) -> bool {
    store.run_bytes(command.by(Caller::Server).to_bytes()).unwrap() != Response::Cluster { is_changed: false }
}

fn copy(from: &Harness, administrators_only: bool) -> Command {
    Command::Cluster(ClusterChange::CopyAuth(from.reader.auth_table(administrators_only).unwrap()))
}

/// Authentication is on; `ann` may write `a`.
fn with_users() -> Harness {
    let mut store = Harness::new();
    let permission = Permission { kind: PermissionKind::Write, key: bytes("a"), range_end: bytes("") };
    for name in [ROOT, "ann"].map(str::to_owned) {
        store.run(Command::Auth(AuthChange::UserAdd { name: name.clone(), password: None })).unwrap();
        store.run(Command::Auth(AuthChange::RoleAdd { name: name.clone() })).unwrap();
        store.run(Command::Auth(AuthChange::UserGrantRole { user: name.clone(), role: name })).unwrap();
    }
    store.run(Command::Auth(AuthChange::RoleGrantPermission { role: "ann".into(), permission })).unwrap();
    store.run(Command::Auth(AuthChange::Enable { token_secret: Secret(bytes("secret")) })).unwrap();
    store
}

fn may_put(store: &mut Harness, name: &str, key: &str) -> bool {
    let caller = Caller::User { name: name.into(), revision: u64::MAX };
    store.run_bytes(Command::Put(put(key, "v")).by(caller).to_bytes()).is_ok()
}

#[test]
fn the_catalog_is_replaced_only_by_its_next_generation_and_takes_no_revision() {
    let mut store = Harness::new();
    assert!(!is_changed(&mut store, set_catalog(2, "early")));
    assert_eq!(store.reader.cluster_version().unwrap(), 0);
    assert!(is_changed(&mut store, set_catalog(1, "first")));
    assert!(!is_changed(&mut store, set_catalog(1, "late")));
    assert_eq!(store.reader.catalog().unwrap(), StoredCatalog { generation: 1, bytes: bytes("first") });
    assert_eq!((store.reader.cluster_version().unwrap(), store.reader.revision().unwrap()), (1, 1));
    assert_eq!(store.show(range("\0", "\0")), "");
}

#[test]
fn rows_of_the_catalog_change_together_with_its_head_and_only_after_the_upgrade() {
    let mut store = Harness::new();
    let stored = |store: &Harness| {
        let (head, rows) = store.reader.catalog_with_rows().unwrap();
        (head.generation, Vec::from_iter(rows))
    };
    assert!(is_changed(&mut store, set_catalog(1, "whole")));
    let conversion = set_rows(2, &[("a", Some("1")), ("b", Some("2"))]);
    assert_eq!(store.run_bytes(conversion.clone().by(Caller::Server).to_bytes()), Err(KvError::Undecodable));
    assert_eq!(stored(&store), (1, vec![]));

    store.upgrade();
    assert!(is_changed(&mut store, conversion));
    assert!(!is_changed(&mut store, set_rows(2, &[("a", None), ("c", Some("late"))])));
    assert_eq!(stored(&store), (2, vec![(bytes("a"), bytes("1")), (bytes("b"), bytes("2"))]));
    assert!(is_changed(&mut store, set_rows(3, &[("a", None)])));
    assert_eq!(stored(&store), (3, vec![(bytes("b"), bytes("2"))]));
    assert_eq!(store.show(range("\0", "\0")), "");
}

#[test]
fn a_mirror_changes_its_catalog_before_it_has_reached_its_sources_upgrade() {
    let mut store = Harness::new();
    store.upgrade();
    for (generation, action) in [(1, Action::Clear), (2, Action::ClearAndFollow)] {
        let step = MirrorCommand::Step(StepNumber { generation, sequence: 0 }, action);
        store.run_bytes(step.to_command()).ok(); // a step has no reply
        assert!(is_changed(&mut store, set_rows(generation, &[("a", Some("1"))])));
    }
}

#[test]
fn a_fork_raises_the_revision_only_after_the_upgrade_and_only_in_a_writable_group() {
    let fork = Bump { by: 100, at_least: 1000 }.to_command();
    let step =
        |generation, action| MirrorCommand::Step(StepNumber { generation, sequence: 0 }, action).to_command();
    let mut store = Harness::new();
    store.apply_without_reply(fork.clone());
    assert_eq!(store.put("a", "1"), 2);

    store.upgrade();
    for command in [step(1, Action::Freeze), fork.clone(), step(2, Action::Thaw)] {
        store.apply_without_reply(command);
    }
    assert_eq!(store.put("a", "2"), 3);
    for revision in [1001, 1102] {
        store.apply_without_reply(fork.clone());
        assert_eq!(store.put("b", "1"), revision);
    }
    assert_eq!(store.get("a").unwrap().mod_revision, 3);
}

#[test]
fn a_cluster_record_is_replaced_only_by_its_next_generation_and_only_after_the_upgrade() {
    let record = |generation, text| ClusterRecord { generation, bytes: bytes(text) };
    let set = |name: &str, record| Command::Cluster(ClusterChange::SetRecord { name: name.into(), record });
    let mut store = Harness::new();
    let early = set("a", record(1, "early")).by(Caller::Server).to_bytes();
    assert_eq!(store.run_bytes(early), Err(KvError::Undecodable));

    store.upgrade();
    assert!(!is_changed(&mut store, set("a", record(2, "ahead"))));
    assert!(is_changed(&mut store, set("a", record(1, "first"))));
    assert!(!is_changed(&mut store, set("a", record(1, "late"))));
    assert_eq!(store.reader.cluster_record("a").unwrap(), record(1, "first"));
    assert_eq!(store.reader.cluster_record("b").unwrap(), ClusterRecord::default());
    assert_eq!((store.reader.cluster_version().unwrap(), store.reader.revision().unwrap()), (0, 1));
}

#[test]
fn a_copy_of_the_users_is_enforced_and_never_replaced_by_an_older_one() {
    let (mut original, mut other) = (with_users(), Harness::new());
    let older = copy(&original, false);
    assert!(is_changed(&mut other, older.clone()));
    assert!(may_put(&mut other, "ann", "a") && !may_put(&mut other, "ann", "b"));

    assert!(is_changed(&mut original, Command::Auth(AuthChange::UserDelete { name: "ann".into() })));
    assert!(is_changed(&mut other, copy(&original, false)));
    assert!(!is_changed(&mut other, older));
    assert!(!may_put(&mut other, "ann", "a"));
}

#[test]
fn a_copy_for_administrators_admits_nobody_else() {
    let mut system = Harness::new();
    assert!(is_changed(&mut system, copy(&with_users(), true)));
    assert!(may_put(&mut system, ROOT, "a") && !may_put(&mut system, "ann", "a"));
}

/// `docs/internals/state-format.md`.
#[test]
fn the_bytes_of_cluster_changes_are_the_specified_ones() {
    let mut store = Harness::new();
    store.run(Command::Auth(AuthChange::RoleAdd { name: "x".into() })).unwrap();
    for (command, expected) in [
        (set_catalog(2, "c"), &b"\x0d\x01\x01\x02\0\0\0\0\0\0\0\x01\0\0\0c"[..]),
        (
            set_rows(2, &[("a", None), ("b", Some("v"))]),
            b"\x0d\x03\x02\0\0\0\0\0\0\0\x01\0\0\0h\x02\0\0\0\x01\0\0\0a\0\x01\0\0\0b\x01\x01\0\0\0v",
        ),
        (copy(&store, false), b"\x0d\x02\0\x02\0\0\0\0\0\0\0\x01\0\0\0\x02\0\0\0rx\x04\0\0\0\0\0\0\0"),
    ] {
        assert_eq!(command.to_bytes(), expected);
        assert_eq!(Command::from_bytes(command.to_bytes()), Ok(command));
    }
}
