use std::fs;

use bytes::Bytes;
use storage::{Engine, MemEngine, WriteBatch};
use types::Rng;

use super::*;
use crate::conversion::tests::{files, holds, keyring};
use crate::room::used_bytes;
use crate::{StateEngine, is_damage};

const KEYS: u64 = 300;

fn key(number: u64) -> Bytes {
    format!("secret key {number:03}").into()
}

/// Puts and removes in three spaces, which fill several blocks.
fn random_batch(rng: &mut Rng) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for _ in 0..rng.between(1, 20) {
        let (space, key) = (Space([0, 1, u8::MAX][rng.below(3) as usize]), key(rng.below(KEYS)));
        match rng.below(4) {
            0 => batch.remove(space, key),
            _ => batch.put(
                space,
                key,
                format!("secret value {}", rng.next_u64()).repeat(rng.below(60) as usize).into(),
            ),
        }
    }
    batch
}

fn load(tree: &EncryptedTree, batch: WriteBatch) {
    let layer = Layer::default();
    layer.write(1, batch);
    tree.load(&layer).unwrap();
}

fn assert_same(rng: &mut Rng, found: &impl View, expected: &impl View) {
    for space in [0, 1, 2, u8::MAX].map(Space) {
        let [low, high] = [(); 2].map(|()| match rng.below(3) {
            0 => Bound::Unbounded,
            1 => Bound::Included(key(rng.below(KEYS))),
            _ => Bound::Excluded(key(rng.below(KEYS))),
        });
        let scan = Scan { space, low, high, descending: rng.below(2) == 0 };
        let rows = found.scan(scan.clone()).map(Result::unwrap);
        assert!(rows.eq(expected.scan(scan.clone()).map(Result::unwrap)), "{scan:?}");
        for key in (0..10).map(|_| key(rng.below(KEYS))) {
            assert_eq!(found.get(space, &key).unwrap(), expected.get(space, &key).unwrap());
        }
    }
}

#[test]
fn views_show_what_the_memory_engine_does_through_merges_clears_and_restarts() {
    let (directory, keys) = (tempfile::tempdir().unwrap(), keyring("a"));
    let open = || EncryptedTree::open(directory.path(), keys.current()).unwrap();
    let (mut tree, memory, mut rng, mut views) = (open(), MemEngine::default(), Rng::new(1), Vec::new());
    let mut run_counts = Vec::new();
    for number in 1..=110 {
        // One large run, above which merges must keep their tombstones.
        let batches = (0..if number == 5 { 200 } else { 1 }).flat_map(|_| random_batch(&mut rng).changes);
        let batch = WriteBatch { changes: batches.collect() };
        load(&tree, batch.clone());
        memory.write(batch).unwrap();
        tree.pace.set_urgent(true);
        if tree.merge().unwrap() {
            run_counts.push(tree.runs().len());
        }
        match number {
            4 => tree.clear().and(memory.clear()).unwrap(),
            50 | 90 => {
                // No view outlives a restart: the next tree would free its files.
                for (found, expected) in views.drain(..) {
                    assert_same(&mut rng, &found, &expected);
                }
                tree = open();
            }
            110 => tree.merge_fully().unwrap(),
            _ if number % 15 == 0 => views.push((tree.view(), memory.view())),
            _ => {}
        }
        if number % 3 == 0 {
            assert_same(&mut rng, &tree.view(), &memory.view());
        }
    }
    assert!(run_counts.contains(&1) && run_counts.contains(&2), "{run_counts:?}");
    assert_eq!(fs::read_dir(directory.path().join(run::RUNS)).unwrap().count(), 1);
    assert!(tree.replaced_tables() > 0);
    for (found, expected) in views {
        assert_same(&mut rng, &found, &expected);
    }
    assert_eq!(tree.replaced_tables(), 0);
}

#[test]
fn a_merge_that_a_clear_overtakes_brings_nothing_back() {
    let directory = tempfile::tempdir().unwrap();
    let tree = EncryptedTree::open(directory.path(), keyring("a").current()).unwrap();
    let mut batch = WriteBatch::default();
    batch.put(Space(1), key(1), key(1));
    load(&tree, batch);
    let planned = tree.runs();
    tree.clear().unwrap();
    tree.merge_newest(&planned, 1, tree.writer().unwrap()).unwrap();
    assert_eq!(tree.view().get(Space(1), &key(1)).unwrap(), None);
}

/// A tree whose merge is due, with a row of 10 kB in each run, on a disk that has room for half of them once more.
fn on_small_disk(directory: &Path, distinct_keys: u64) -> EncryptedTree {
    let tree = EncryptedTree::open(directory, keyring("a").current()).unwrap();
    tree.pace.set_urgent(true);
    for number in 0..RUNS_MERGED_AT as u64 {
        let mut batch = WriteBatch::default();
        batch.put(Space(1), key(number % distinct_keys), vec![1; 10_000].into());
        load(&tree, batch);
    }
    EncryptedTree { spare_bytes: |directory| 480_000_u64.saturating_sub(used_bytes(directory)), ..tree }
}

#[test]
fn a_merge_that_would_fill_the_disk_gives_way_to_a_smaller_one() {
    let directory = tempfile::tempdir().unwrap();
    let tree = on_small_disk(directory.path(), KEYS);
    assert!(tree.merge().unwrap());
    let run_count = tree.runs().len();
    assert!((16..24).contains(&run_count), "{run_count}");
    assert_eq!(fs::read_dir(directory.path().join(run::RUNS)).unwrap().count(), run_count);
    assert!(
        (0..RUNS_MERGED_AT as u64).all(|number| tree.view().get(Space(1), &key(number)).unwrap().is_some())
    );
}

#[test]
fn a_merge_of_replaced_rows_needs_room_only_for_its_result() {
    let directory = tempfile::tempdir().unwrap();
    let tree = on_small_disk(directory.path(), 3);
    assert!(tree.merge().unwrap());
    assert_eq!(tree.runs().len(), 1);
}

#[test]
fn a_small_tree_with_ever_new_keys_stays_small_unless_the_disk_lacks_room_for_a_merge() {
    let after_churn = |spare_bytes: SpareBytes| {
        let directory = tempfile::tempdir().unwrap();
        let tree = EncryptedTree::open(directory.path(), keyring("a").current()).unwrap();
        let tree = EncryptedTree { spare_bytes, ..tree };
        for number in 1..=20 {
            let mut batch = WriteBatch::default();
            batch.remove(Space(1), key(number - 1));
            batch.put(Space(1), key(number), vec![1; 10_000].into());
            load(&tree, batch);
            tree.merge().unwrap();
        }
        tree.runs().iter().map(|run| run.info.bytes).collect::<Vec<_>>()
    };
    let sizes = after_churn(|_| u64::MAX);
    assert!(sizes.len() <= 3 && sizes.iter().sum::<u64>() < 40_000, "{sizes:?}");
    assert_eq!(after_churn(|_| 0).len(), 20);
}

#[test]
fn a_run_is_merged_once_the_newer_ones_are_as_large() {
    assert_eq!(runs_to_merge(&[1, 1, 1, 4]), 3);
    assert_eq!(runs_to_merge(&[1, 1, 3, 5]), 4);
    assert_eq!(runs_to_merge(&[1, 2, 4, 8]), 2);
}

/// `letters` names the keys; there is no key file if it is empty.
fn open_engine(root: &Path, letters: &str) -> Result<StateEngine, EngineError> {
    StateEngine::open_with_keys(&root.join("state"), (!letters.is_empty()).then(|| keyring(letters)).as_ref())
}

#[test]
fn turning_on_and_rotating_keep_every_row_and_leave_nothing_readable() {
    let (root, memory, mut rng) = (tempfile::tempdir().unwrap(), MemEngine::default(), Rng::new(2));
    for letters in ["", "", "a", "a", "ba", "b"] {
        let (engine, batch) = (open_engine(root.path(), letters).unwrap(), random_batch(&mut rng));
        engine.write(batch.clone()).and(memory.write(batch)).and(engine.persist()).unwrap();
        (0..5).for_each(|_| assert_same(&mut rng, &engine.view(), &memory.view()));
        drop(engine);
        assert_eq!(holds(root.path(), "secret"), letters.is_empty());
    }
    let before = files(root.path());
    for letters in ["", "a"] {
        let error = open_engine(root.path(), letters).err().unwrap();
        assert!(!is_damage(&error) && error.reason.contains("--encryption-key-file"), "{error}");
    }
    assert_eq!(files(root.path()), before);
}

#[test]
fn damage_to_any_file_is_found_and_deletes_nothing() {
    let (root, mut rng) = (tempfile::tempdir().unwrap(), Rng::new(3));
    let engine = open_engine(root.path(), "a").unwrap();
    (0..2).for_each(|_| engine.write(random_batch(&mut rng)).and(engine.persist()).unwrap());
    drop(engine);
    let intact = files(root.path());
    let is_run = |path: &Path| path.parent().unwrap().ends_with(run::RUNS);
    for (path, bytes) in &intact {
        let mut harms = vec![None];
        if is_run(path) || path.ends_with("manifest") {
            let flipped = |at: usize| [&bytes[..at], &[bytes[at] ^ 1], &bytes[at + 1..]].concat();
            let other_run =
                intact.iter().find(|(other, _)| is_run(other) && *other != path).unwrap().1.clone();
            harms.extend(
                [flipped(0), flipped(bytes.len() - 1), bytes[..bytes.len() / 2].to_vec(), other_run]
                    .map(Some),
            );
        }
        for harm in harms {
            harm.map_or_else(|| fs::remove_file(path), |harmed| fs::write(path, harmed)).unwrap();
            match open_engine(root.path(), "a") {
                Err(error) => assert!(is_damage(&error), "{}: {error}", path.display()),
                Ok(engine) => {
                    engine.scrub(|_| true);
                    assert!(engine.damage().is_some(), "{}", path.display());
                }
            }
            fs::write(path, bytes).unwrap();
            assert_eq!(files(root.path()), intact);
        }
    }
}

#[test]
fn a_damaged_state_is_not_converted_and_still_opens() {
    let root = tempfile::tempdir().unwrap();
    let engine = open_engine(root.path(), "a").unwrap();
    engine.write(random_batch(&mut Rng::new(4))).and(engine.persist()).unwrap();
    drop(engine);
    let (run, mut bytes) = files(&root.path().join("state").join(run::RUNS)).pop_first().unwrap();
    bytes[0] ^= 1;
    fs::write(run, bytes).unwrap();
    let before = files(root.path());
    let engine = open_engine(root.path(), "ba").unwrap();
    engine.scrub(|_| true);
    assert!(engine.damage().is_some());
    assert_eq!(files(root.path()), before);
}

#[test]
fn an_unlisted_run_and_an_unfinished_manifest_are_removed() {
    let (directory, keys) = (tempfile::tempdir().unwrap(), keyring("a"));
    let open = || EncryptedTree::open(directory.path(), keys.current()).unwrap();
    let tree = open();
    let before = files(directory.path());
    RunWriter::create(&tree.files).unwrap().finish().unwrap();
    fs::write(directory.path().join("manifest.new"), "half").unwrap();
    assert!(open().runs().is_empty());
    assert_eq!(files(directory.path()), before);
}

#[test]
fn the_blocks_of_a_merged_run_leave_the_cache() {
    let (directory, keys) = (tempfile::tempdir().unwrap(), keyring("a"));
    let tree = EncryptedTree::open(directory.path(), keys.current()).unwrap();
    load(&tree, random_batch(&mut Rng::new(1)));
    tree.runs()[0].cached_block(0).unwrap();
    assert_eq!(tree.files.cache.len(), 1);
    tree.merge_fully().unwrap();
    assert_eq!(tree.files.cache.len(), 0);
}
