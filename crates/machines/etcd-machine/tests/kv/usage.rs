//! The size that a quota counts.

use etcd_machine::*;
use state_machine::Version;
use storage::Engine;

use crate::checkpoint::chunks;
use crate::generate::Generator;
use crate::harness::*;
use crate::observed::Replica;

const VALUE_BYTES: u64 = 100_000;

/// How many values the store is charged for.
fn values(store: &Harness) -> u64 {
    store.reader.usage().bytes / VALUE_BYTES
}

fn put_values(store: &mut Harness, keys: &[&str]) {
    for key in keys {
        store.put(key, &"v".repeat(VALUE_BYTES as usize));
    }
}

fn reopen(store: &mut Harness) {
    store.kv = open(&store.engine);
    store.reader = store.kv.reader();
}

#[test]
fn a_version_is_charged_from_its_put_until_compaction_passes_its_end() {
    let mut store = Harness::new();
    put_values(&mut store, &["a", "a", "a", "b"]); // revisions 2 to 5
    let full = store.reader.usage();
    assert_eq!((values(&store), full.is_counted), (4, true));
    store.delete("b", ""); // 6
    assert_eq!(store.reader.usage(), full);
    let after = [2, 3, 5, 6].map(|revision| {
        store.compact(revision).unwrap();
        values(&store)
    });
    assert_eq!(after, [4, 3, 2, 1], "nothing was swept");
}

/// Only puts and lease grants raise the size, and the running total equals a count from scratch.
#[test]
fn only_what_takes_space_raises_the_size_and_the_account_never_drifts() {
    for seed in 0..20 {
        let (mut generator, mut store) = (Generator::new(seed), Harness::new());
        for step in 0..150 {
            let command = generator.command(store.kv.revision());
            let before = store.reader.usage().bytes;
            drop(store.run(command.clone()));
            store.kv.sweep(generator.rng.below(9) as usize).unwrap();
            let after = store.reader.usage().bytes;
            assert!(takes_space(&command) || after <= before, "seed {seed} step {step}: {command:?}");
        }
        store.compact(store.kv.revision()).ok();
        let running = store.reader.usage();
        store.reader.count_usage(|| true).unwrap();
        assert_eq!(store.reader.usage(), running, "seed {seed}");
    }
}

#[test]
fn after_a_restart_a_count_finds_what_is_used_and_when_it_is_released() {
    let mut store = Harness::new();
    put_values(&mut store, &["a", "a", "a", "a"]);
    store.compact(3).unwrap();
    reopen(&mut store);
    assert_eq!((values(&store), store.reader.usage().is_counted), (4, false));
    store.reader.count_usage(|| false).unwrap();
    assert!(!store.reader.usage().is_counted, "it was interrupted");
    store.reader.count_usage(|| true).unwrap();
    assert_eq!((values(&store), store.reader.usage().is_counted), (3, true));
    store.compact(4).unwrap();
    assert_eq!(values(&store), 2);
}

#[test]
fn from_version_3_a_restart_finds_the_same_account_without_a_count() {
    for seed in 0..4 {
        let mut rng = Generator::new(seed).rng;
        let mut restarted = Replica::new(Version::SUPPORTED);
        let mut running = Replica::new(Version::SUPPORTED);
        for step in 0..100 {
            let key = rng.below(4).to_string();
            let command = match rng.below(8) {
                0 => Command::Compact { revision: running.kv.revision() - rng.below(12) as Revision },
                1 => Command::DeleteRange(delete(&key, "")),
                _ => Command::Put(put(&key, &"v".repeat(rng.below(80_000) as usize))),
            };
            assert_eq!(restarted.run(command.clone()), running.run(command));
            if rng.below(3) == 0 {
                restarted.reopen();
            }
            assert_eq!(restarted.kv.reader().usage(), running.kv.reader().usage(), "seed {seed} step {step}");
        }
        restarted.kv.reader().count_usage(|| true).unwrap();
        restarted.run(Command::Compact { revision: restarted.kv.revision() }).ok();
        assert_eq!(restarted.row_sizes(11).len(), 1, "only the total is left");
    }
}

#[test]
fn an_account_that_has_missed_a_batch_is_void() {
    let mut replica = Replica::new(Version::SUPPORTED);
    replica.run(Command::Put(put("a", "1"))).unwrap();
    replica.kv.reader().count_usage(|| false).unwrap();
    replica.run(Command::Put(put("b", "1"))).unwrap();
    replica.reopen();
    assert!(!replica.kv.reader().usage().is_counted);
}

#[test]
fn writes_and_compactions_during_a_count_are_counted_once() {
    let mut store = Harness::new();
    put_values(&mut store, &["a", "a", "b"]);
    reopen(&mut store);
    let (reader, mut is_first) = (store.reader.clone(), true);
    let meanwhile = || {
        if std::mem::take(&mut is_first) {
            put_values(&mut store, &["b", "c", "c"]); // revisions 5 to 7
            store.compact(5).unwrap();
        }
        true
    };
    reader.count_usage(meanwhile).unwrap();
    assert_eq!(values(&store), 4, "a, b, and c twice");
}

#[test]
fn a_count_of_a_state_that_a_checkpoint_has_replaced_is_dropped() {
    let (mut source, mut store) = (Harness::new(), Harness::new());
    put_values(&mut source, &["a", "b", "c"]);
    store.put("k", "v");
    let (reader, chunks) = (store.reader.clone(), chunks(&source.kv));
    let install =
        || store.kv.install(source.kv.applied(), |index| chunks.get(index as usize).cloned()).is_ok();
    reader.count_usage(install).unwrap();
    assert_eq!((values(&store), reader.usage().is_counted), (3, false));
}

/// Here short rows take less space than they are charged, as compressed ones do on a disk.
#[test]
fn no_more_is_charged_than_the_engine_takes() {
    let mut store = Harness::new();
    let empty = store.reader.usage().bytes;
    for number in 0..100 {
        store.put(&number.to_string(), "");
    }
    assert!(store.reader.usage().bytes - empty > store.engine.size_bytes());
    let measured = store.reader.measure_usage().bytes;
    assert_eq!(measured - empty, store.engine.size_bytes());
    store.delete("\0", "\0");
    assert_eq!(store.reader.measure_usage().bytes, measured, "although the engine has grown");
}
