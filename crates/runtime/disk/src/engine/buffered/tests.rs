//! Merges: that they keep up, what happens while they do not, and what views see of them.

use std::ops::Bound;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use storage::{MemEngine, Scan, Space, View};
use types::Rng;

use super::super::lsm::Lsm;
use super::*;

const ROWS: Space = Space(1);
const KEYS: u64 = 6000;

fn key(number: u64) -> Bytes {
    Bytes::from(format!("{number:05}"))
}

/// One load, of one row that all have.
fn load(engine: &Buffered, number: usize) -> Result<(), EngineError> {
    let mut batch = WriteBatch::default();
    batch.put(ROWS, key(0), Bytes::from(number.to_string()));
    engine.write(batch)?;
    engine.persist()
}

/// An engine that only merges when the test does, with so many loads.
fn behind(path: &Path, loads: usize) -> Buffered {
    let engine = Buffered::new(Lsm::tiny(path));
    engine.shared.merger.stop();
    (0..loads).for_each(|number| load(&engine, number).unwrap());
    engine
}

/// Some 40 KB of changes all over the keys, which cannot be compressed.
fn scattered(rng: &mut Rng) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for number in (rng.below(50)..KEYS).step_by(50) {
        match rng.below(5) {
            0 => batch.remove(ROWS, key(number)),
            _ => batch.put(ROWS, key(number), (0..50).flat_map(|_| rng.next_u64().to_le_bytes()).collect()),
        }
    }
    batch
}

fn until(what: &str, is_so: impl Fn() -> bool) {
    // Merges run at a low priority, so other tests can hold them up for minutes.
    let deadline = Instant::now() + Duration::from_secs(600);
    while !is_so() {
        assert!(Instant::now() < deadline, "it never came true that {what}");
        thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn merges_go_on_after_the_last_load_until_no_level_is_too_full() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Buffered::start(Lsm::tiny(directory.path()));
    let mut rng = Rng::new(1);
    // In two parts, because a single late merge would put all loads into the last level, which is never too full.
    for _ in 0..2 {
        for _ in 0..50 {
            engine.write(scattered(&mut rng)).unwrap();
            engine.persist().unwrap();
        }
        until("the loads are merged", || engine.view().base.waiting() < 32);
    }
    let is_settled = || matches!(engine.shared.lsm.levels()[..], [first, _] if first <= 32 * (8 << 10));
    until("the first level holds 32 tables' worth at most", is_settled);
}

#[test]
fn views_show_what_they_did_through_merges_of_several_levels() {
    let directory = tempfile::tempdir().unwrap();
    let (disk, memory) = (behind(directory.path(), 0), MemEngine::default());
    let (mut rng, mut views) = (Rng::new(2), Vec::new());
    for number in 1..=140 {
        let batch = scattered(&mut rng);
        disk.write(batch.clone()).unwrap();
        memory.write(batch).unwrap();
        disk.persist().unwrap();
        (0..3).for_each(|_| disk.shared.merge().unwrap());
        if number % 20 == 0 {
            views.push((disk.view().base, memory.view()));
        }
    }
    assert!(disk.shared.lsm.levels().len() > 1);
    for (disk, memory) in &views {
        for number in 0..=KEYS {
            assert_eq!(disk.get(ROWS, &key(number)).unwrap(), memory.get(ROWS, &key(number)).unwrap());
        }
        for _ in 0..100 {
            let low = rng.below(KEYS);
            let [low, high] = [low, low + rng.below(60)].map(|number| match rng.below(2) {
                0 => Bound::Included(key(number)),
                _ => Bound::Excluded(key(number)),
            });
            let scan = Scan { space: ROWS, low, high, descending: rng.below(2) == 0 };
            let found = disk.scan(scan.clone()).map(Result::unwrap);
            assert!(found.eq(memory.scan(scan.clone()).map(Result::unwrap)), "{scan:?}");
        }
    }
}

#[test]
fn counts_and_uncached_reads_agree_with_memory_across_layers_and_loads() {
    let directory = tempfile::tempdir().unwrap();
    let (disk, memory) = (behind(directory.path(), 0), MemEngine::default());
    let mut rng = Rng::new(3);
    for number in 1..=35 {
        let mut batch = scattered(&mut rng);
        batch.put(ROWS, key(rng.below(KEYS)), vec![number; 10_000].into());
        disk.write(batch.clone()).unwrap();
        memory.write(batch).unwrap();
        if number % 12 == 0 {
            disk.persist().unwrap();
        }
    }
    let (disk, memory) = (disk.view(), memory.view());
    for key in (0..KEYS).map(key) {
        assert_eq!(disk.get_uncached(ROWS, &key).unwrap(), memory.get(ROWS, &key).unwrap());
    }
    for _ in 0..500 {
        let low = rng.below(KEYS);
        let (low, high) = (Bound::Included(key(low)), Bound::Excluded(key(low + rng.below(100))));
        let scan = Scan { space: ROWS, low, high, descending: rng.below(8) == 0 };
        let rows_max = rng.below(40) as usize;
        let expected = memory.count(scan.clone(), rows_max).unwrap();
        assert_eq!(disk.count(scan.clone(), rows_max).unwrap(), expected, "{scan:?}");
    }
}

#[test]
fn a_view_keeps_the_tables_that_it_reads_and_no_others() {
    let directory = tempfile::tempdir().unwrap();
    let files = || std::fs::read_dir(directory.path().join("keyspaces/1/tables")).unwrap().count();
    let engine = behind(directory.path(), 3);
    let view = engine.view();
    (3..40).for_each(|number| load(&engine, number).unwrap());
    engine.shared.merge().unwrap();
    until("three old tables and the merged one are left", || (engine.replaced_tables(), files()) == (3, 4));
    assert_eq!(view.base.get(ROWS, &key(0)).unwrap().unwrap(), "2");
    drop(view);
    until("the merged one is left", || (engine.replaced_tables(), files()) == (0, 1));
}

#[test]
fn a_full_merge_beside_loads_loses_no_row_and_leaves_nothing_of_removed_ones() {
    let directory = tempfile::tempdir().unwrap();
    let (disk, memory) = (Buffered::start(Lsm::tiny(directory.path())), MemEngine::default());
    disk.set_urgent(true);
    let write = |batch: WriteBatch| {
        memory.write(batch.clone()).unwrap();
        disk.write(batch).unwrap();
        disk.persist().unwrap();
    };
    let mut rng = Rng::new(4);
    for number in 0..20 {
        write(scattered(&mut rng));
        if number % 5 == 0 {
            disk.request_full_merge();
        }
    }
    until("the merges are done", || disk.is_full_merge_done().unwrap());
    let all = Scan { space: ROWS, low: Bound::Unbounded, high: Bound::Unbounded, descending: false };
    assert!(
        disk.view().scan(all.clone()).map(Result::unwrap).eq(memory.view().scan(all).map(Result::unwrap))
    );

    write(WriteBatch { changes: (0..KEYS).map(|number| (ROWS, key(number), None)).collect() });
    disk.request_full_merge();
    until("the merge is done", || disk.is_full_merge_done().unwrap());
    assert_eq!(disk.size_bytes(), 0);
}

#[test]
fn a_write_waits_for_its_share_while_merges_are_behind() {
    let directory = tempfile::tempdir().unwrap();
    let engine = behind(directory.path(), 100);
    assert!(engine.is_busy());
    let mut batch = WriteBatch::default();
    batch.put(ROWS, key(0), Bytes::from(vec![0; LAYER_BYTES as usize / 4]));
    let began = Instant::now();
    engine.write(batch).unwrap();
    assert!(began.elapsed() >= hold_up(100) / 4);
    engine.shared.merge().unwrap();
    assert!(!engine.is_busy());
}

#[test]
fn a_tree_takes_no_more_loads_than_it_can_be_opened_with() {
    let directory = tempfile::tempdir().unwrap();
    let engine = behind(directory.path(), LOADS_MAX);
    thread::scope(|scope| {
        let more = scope.spawn(|| (LOADS_MAX..300).for_each(|number| load(&engine, number).unwrap()));
        until("a load is due", || engine.view().sealed.is_some());
        thread::sleep(Duration::from_millis(200)); // time for what must not happen
        let waiting = engine.view().base.waiting();
        engine.shared.merge().unwrap();
        more.join().unwrap();
        assert_eq!(waiting, LOADS_MAX);
    });
    drop(engine);
    assert_eq!(Lsm::open(directory.path()).unwrap().view().get(ROWS, &key(0)).unwrap().unwrap(), "299");
}

#[test]
fn a_merge_that_is_stopped_loses_nothing_and_is_made_after_the_next_start() {
    let directory = tempfile::tempdir().unwrap();
    let all = |engine: &Buffered| -> Vec<_> {
        let scan = Scan { space: ROWS, low: Bound::Unbounded, high: Bound::Unbounded, descending: false };
        engine.view().scan(scan).map(Result::unwrap).collect()
    };
    let (engine, mut rng) = (behind(directory.path(), 0), Rng::new(3));
    for _ in 0..40 {
        engine.write(scattered(&mut rng)).unwrap();
        engine.persist().unwrap();
    }
    let before = all(&engine);
    engine.shared.lsm.pace().stop();
    assert_eq!(engine.shared.merge().unwrap_err().reason, "the engine stops");
    drop(engine);
    let engine = Buffered::start(Lsm::tiny(directory.path()));
    until("the loads are merged", || engine.view().base.waiting() == 0);
    assert!(all(&engine) == before);
}

#[test]
fn a_merge_that_fails_ends_writing() {
    let directory = tempfile::tempdir().unwrap();
    drop(behind(directory.path(), 40));
    let lsm = Lsm::open(directory.path()).unwrap();
    let table = std::fs::read_dir(directory.path().join("keyspaces/1/tables")).unwrap().next().unwrap();
    std::fs::remove_file(table.unwrap().path()).unwrap();
    let engine = Buffered::start(lsm);
    until("a write is refused", || load(&engine, 0).is_err_and(|error| crate::engine::is_damage(&error)));
}

#[test]
fn an_idle_engine_loads_its_layer_and_keeps_no_spare_one() {
    use budget::memory::Cache;
    let directory = tempfile::tempdir().unwrap();
    let engine = Buffered::start(Lsm::open(directory.path()).unwrap());
    let (mut batch, value) = (WriteBatch::default(), Bytes::from(vec![7; 2 << 20]));
    batch.put(ROWS, key(0), value.clone());
    engine.write(batch).unwrap();
    let memory = EngineMemory(engine.shared.clone());
    memory.resize(WANTED_BYTES);
    assert!(!engine.view().fresh.is_empty());
    until("no layer holds memory", || {
        memory.resize(0);
        let state = engine.shared.lock();
        state.view.fresh.is_empty()
            && state.view.sealed.is_none()
            && state.empty.is_none()
            && state.retired.is_none()
    });
    assert_eq!(engine.view().get(ROWS, &key(0)).unwrap(), Some(value));
}
