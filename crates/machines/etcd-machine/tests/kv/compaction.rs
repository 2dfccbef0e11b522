//! §4.4 "Compact": at once for readers, in steps for the engine.

use etcd_machine::*;
use types::Wire;

use crate::checkpoint::chunks;
use crate::generate::Generator;
use crate::harness::*;

#[test]
fn compaction_at_or_below_the_last_one_or_in_the_future_is_refused() {
    let mut store = Harness::new();
    for i in 0..5 {
        store.put("k", &i.to_string());
    }
    assert_eq!(store.compact(7), Err(KvError::FutureRevision));
    assert_eq!(store.compact(4), Ok(Response::Compact));
    assert_eq!(store.reader.compact_revision().unwrap(), 4);
    assert_eq!(store.compact(4), Err(KvError::Compacted));
    assert_eq!(store.compact(3), Err(KvError::Compacted));
    assert_eq!(store.compact(6), Ok(Response::Compact));
    assert_eq!(store.kv.revision(), 6);
}

/// As in etcd, whose floor is -1 at first: compaction at 0 is accepted once.
#[test]
fn a_fresh_store_can_be_compacted_at_zero_once() {
    let mut store = Harness::new();
    assert_eq!(store.reader.compact_revision().unwrap(), -1);
    assert_eq!(store.compact(-1), Err(KvError::Compacted));
    assert_eq!(store.compact(0), Ok(Response::Compact));
    assert_eq!(store.compact(0), Err(KvError::Compacted));
}

#[test]
fn everything_unreadable_is_removed_in_the_end_and_nothing_else() {
    let mut store = Harness::new();
    for round in 0..50 {
        for key in ["a", "b", "c"] {
            store.put(key, &round.to_string());
        }
    }
    store.delete("b", "");
    let last = store.kv.revision();
    store.compact(last - 1).unwrap();
    let at_floor = RangeRequest { revision: last - 1, ..range("a", "\0") };
    assert_eq!(store.show(at_floor.clone()), "a=49 b=49 c=49", "at once");
    store.sweep();
    assert_eq!(store.show(at_floor), "a=49 b=49 c=49", "and afterwards");
    // META, LATEST (a, c), VERSIONS (b), REVISIONS (the floor's and the last), no leases, the session, no members.
    assert_eq!(rows(&store.engine), [1, 2, 1, 2, 0, 0, 1, 0, 0, 0]);

    store.compact(last).unwrap();
    store.sweep();
    assert_eq!(rows(&store.engine), [1, 2, 0, 1, 0, 0, 1, 0, 0, 0], "only the floor's own change stays");
}

/// The work is cut into steps, so that nobody has to wait for all of it.
#[test]
fn each_step_removes_only_so_much() {
    let mut store = Harness::new();
    for i in 0..1000 {
        store.put("k", &i.to_string());
    }
    store.compact(store.kv.revision()).unwrap();
    let mut before = rows(&store.engine)[3];
    for _ in 0..5 {
        store.kv.sweep(32).unwrap();
        let now = rows(&store.engine)[3];
        assert_eq!(before - now, 32);
        before = now;
    }
}

/// One revision may hold more changes than a step takes, and a new compaction may come before the last one
/// is finished.
#[test]
fn steps_cut_through_revisions_and_compactions_overtake_each_other() {
    let mut store = Harness::new();
    for round in 0..3 {
        let puts = (0..100).map(|i| put_op(&format!("k{i}"), &round.to_string())).collect();
        store.txn(always(puts)).unwrap();
    }
    store.compact(2).unwrap();
    store.compact(3).unwrap();
    store.kv.sweep(32).unwrap();
    store.delete("k", "l");
    store.compact(store.kv.revision()).unwrap();
    store.sweep();
    let floor_changes = 100;
    assert_eq!(rows(&store.engine), [1, 0, 0, floor_changes, 0, 0, 1, 0, 0, 0]);
}

/// Each replica removes when it suits it: nothing that compares or copies states may tell.
#[test]
fn how_much_has_been_removed_shows_nowhere() {
    for seed in 0..20 {
        let mut generator = Generator::new(seed);
        let (mut swept, mut other) = (Harness::new(), Harness::new());
        let mut was_behind = false;
        for _ in 0..200 {
            let body = generator.command(other.kv.revision()).to_bytes();
            assert_eq!(swept.run_bytes(body.clone()), other.run_bytes(body));
            swept.kv.sweep(generator.rng.below(9) as usize).unwrap();
            was_behind |= rows(&swept.engine) != rows(&other.engine);
            assert_eq!(swept.kv.digest().unwrap(), other.kv.digest().unwrap(), "seed {seed}");
            assert_eq!(chunks(&swept.kv), chunks(&other.kv), "seed {seed}");
        }
        assert!(was_behind, "seed {seed}");
    }
}

/// So that whoever reads at a steady pace does, however much of it is passed over.
#[test]
fn a_digest_tells_of_all_that_it_reads() {
    let mut store = Harness::new();
    for _ in 0..50 {
        store.put("k", &"x".repeat(1_000));
    }
    store.compact(store.kv.revision()).unwrap();
    let mut read = 0;
    let count = |bytes| {
        read += bytes;
        true
    };
    store.kv.checkpoint().unwrap().digest(count).unwrap();
    assert!(read > 50_000, "{read} bytes");
}

#[test]
fn a_restart_goes_on_with_the_removal() {
    let mut store = Harness::new();
    for i in 0..300 {
        store.put("k", &i.to_string());
    }
    store.compact(301).unwrap();
    store.kv.sweep(100).unwrap();
    let left = rows(&store.engine);
    store.kv = open(&store.engine);
    store.kv.sweep(100).unwrap();
    assert_eq!(rows(&store.engine)[3], left[3] - 100);
    store.sweep();
    assert_eq!(rows(&store.engine)[2..4], [0, 1]);
}
