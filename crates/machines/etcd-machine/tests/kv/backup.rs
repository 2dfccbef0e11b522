//! A backup, imported elsewhere, is the same store.

use etcd_machine::*;

use crate::generate::Generator;
use crate::harness::{Harness, range};

/// As a request to another store.
fn everything(store: &Harness) -> ImportRequest {
    let backup = store.reader.backup().unwrap();
    let changes = backup.changes().unwrap().map(|change| change.unwrap().1).collect();
    ImportRequest { changes, revision: backup.revision(), compacted: 0 }
}

#[test]
fn what_a_backup_tells_makes_the_same_store() {
    for seed in 0..40 {
        let mut generator = Generator::new(seed);
        let mut store = Harness::new();
        for _ in 0..200 {
            store.run(generator.command(store.kv.revision())).ok();
        }
        let mut copy = Harness::new();
        if store.kv.revision() > 1 {
            copy.run(Command::Import(everything(&store))).unwrap();
        }
        let floor = store.reader.compact_revision().unwrap();
        if floor > 0 {
            copy.compact(floor).unwrap();
        }
        for revision in floor.max(1)..=store.kv.revision() {
            let all = || RangeRequest { revision, ..range("\0", "\0") };
            assert_eq!(copy.range(all()), store.range(all()), "seed {seed} revision {revision}");
        }
        let told = |store: &Harness| {
            store.reader.events(b"\0", b"\0", floor.max(1), Revision::MAX, usize::MAX).unwrap().events
        };
        assert_eq!(told(&copy), told(&store), "seed {seed}");
    }
}

/// A watch may start at the compacted revision, and must not miss a delete there.
#[test]
fn a_delete_at_the_compacted_revision_is_kept() {
    let mut store = Harness::new();
    store.put("a", "1");
    store.run(Command::DeleteRange(DeleteRangeRequest { key: "a".into(), ..Default::default() })).unwrap();
    store.compact(3).unwrap();
    store.sweep();
    let changes: Vec<_> = everything(&store).changes.iter().map(|c| (c.kind, c.kv.mod_revision)).collect();
    assert_eq!(changes, [(EventKind::Delete, 3)]);
}

#[test]
fn a_backup_stands_still() {
    let mut store = Harness::new();
    store.put("a", "before");
    let backup = store.reader.backup().unwrap();
    store.put("a", "after");
    store.compact(3).unwrap();
    store.sweep();
    let values: Vec<_> = backup.changes().unwrap().map(|change| change.unwrap().1.kv.value).collect();
    assert_eq!((values, backup.revision()), (vec!["before".into()], 2));
}
