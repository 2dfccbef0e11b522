//! History from elsewhere: written as it was there, or not at all.

use etcd_machine::*;
use state_machine::Version;
use types::Wire;

use crate::harness::{Harness, bytes, range};
use crate::observed::Replica;

fn put(key: &str, value: &str, (create, modified, version): (Revision, Revision, i64)) -> ImportedChange {
    let kv = KeyValue {
        key: bytes(key),
        value: bytes(value),
        create_revision: create,
        mod_revision: modified,
        version,
        lease: 0,
    };
    ImportedChange { kind: EventKind::Put, kv }
}

fn delete(key: &str, mod_revision: Revision) -> ImportedChange {
    let kv = KeyValue { key: bytes(key), mod_revision, ..KeyValue::default() };
    ImportedChange { kind: EventKind::Delete, kv }
}

fn import(changes: Vec<ImportedChange>, revision: Revision) -> Command {
    Command::Import(ImportRequest { changes, revision, compacted: 0 })
}

#[test]
fn the_past_can_be_read_as_if_it_had_happened_here() {
    let mut store = Harness::new();
    let changes = vec![put("a", "old", (3, 40, 9)), put("a", "new", (3, 50, 10)), delete("b", 60)];
    store.run(import(changes, 70)).unwrap();
    assert_eq!(store.kv.revision(), 70);
    let pair = store.get("a").unwrap();
    assert_eq!((pair.create_revision, pair.mod_revision, pair.version), (3, 50, 10));
    assert_eq!(store.show(RangeRequest { revision: 49, ..range("a", "") }), "a=old");
    let told: Vec<_> = store.events.iter().map(|told| (told.revision, told.events.len())).collect();
    assert_eq!(told, [(40, 1), (50, 1), (60, 1), (70, 0)]);
    assert_eq!(store.put("a", "ours"), 71);
    assert_eq!(store.get("a").unwrap().version, 11);
}

#[test]
fn an_import_that_compacts_shows_no_watcher_the_history_below() {
    let changes = vec![put("a", "old", (3, 40, 9)), put("a", "new", (3, 50, 10))];
    let compacting =
        |compacted| Command::Import(ImportRequest { changes: changes.clone(), revision: 70, compacted });
    assert_eq!(Replica::new(Version(7)).run(compacting(45)), Err(KvError::Undecodable));

    let mut replica = Replica::new(Version::SUPPORTED);
    for senseless in [-1, 71] {
        assert_eq!(replica.run(compacting(senseless)), Err(KvError::SenselessHistory));
    }
    let output = replica.append(vec![compacting(45).to_bytes()]).unwrap();
    assert_eq!((output.events.len(), output.events_omitted, output.compacted), (0, true, Some(45)));
    let events_from = |from| replica.kv.reader().events(b"a", b"", from, 70, usize::MAX);
    assert!(matches!(events_from(44), Err(EventsError::Compacted { compacted: 45, .. })));
    assert_eq!(events_from(45).unwrap().events.len(), 1);
}

#[test]
fn keys_find_their_leases_when_these_come_later() {
    let mut store = Harness::new();
    let mut change = put("a", "1", (5, 5, 1));
    change.kv.lease = 7;
    store.run(import(vec![change], 5)).unwrap();
    store.grant(7);
    assert_eq!(store.reader.lease(7).unwrap().unwrap().keys, ["a"]);
    store.run(Command::LeaseRevoke { id: 7 }).unwrap();
    assert_eq!(store.get("a"), None);
}

#[test]
fn what_was_written_here_is_not_overwritten() {
    let mut store = Harness::new();
    store.put("a", "ours");
    let theirs = || vec![put("a", "theirs", (2, 2, 1)), put("b", "theirs", (3, 3, 1))];
    assert_eq!(store.run(import(theirs(), 3)), Err(KvError::RevisionExists));
    assert_eq!(store.run(import(Vec::new(), 2)), Err(KvError::RevisionExists));
    assert_eq!(store.show(range("\0", "\0")), "a=ours");
}

#[test]
fn senseless_history_is_refused_whole() {
    let mut store = Harness::new();
    let good = || put("a", "1", (5, 5, 1));
    for (changes, revision) in [
        (vec![good(), put("b", "1", (4, 4, 1))], 5),
        (vec![good(), good()], 5),
        (vec![put("a", "1", (6, 5, 1))], 5),
        (vec![put("a", "1", (0, 5, 1))], 5),
        (vec![put("a", "1", (5, 5, 0))], 5),
        (vec![good()], 4),
        (vec![good()], Revision::MAX),
    ] {
        let refused = store.run(import(changes.clone(), revision));
        assert_eq!(refused, Err(KvError::SenselessHistory), "{changes:?} up to {revision}");
    }
    assert_eq!(store.run(import(vec![put("", "1", (5, 5, 1))], 5)), Err(KvError::EmptyKey));
    assert_eq!(store.kv.revision(), 1);
}
