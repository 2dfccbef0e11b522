//! What depends on the log's time, on rights or on replication. Stock clients judge the rest.

use state_machine::{EntryContext, Header, Snapshot as _, StateMachine, Version};
use types::{Slot, WallTime, Wire};

use super::*;
use crate::reshard::SlotRange;
use crate::snapshot::Loader;
use crate::{Access, Import, KeyRange, Machine, RdbFile, RdbTrailer, Request, Rights};

const START_MS: i64 = 1_800_000_000_000;

#[test]
fn lifetimes_are_relative_up_to_thirty_days_and_unix_times_beyond() {
    let mut cache = Cache::default();
    for (key, expiry) in
        [("never", 0), ("past", -1), ("1970", 2_592_001), ("relative", 2), ("absolute", START_MS / 1000 + 5)]
    {
        cache.run(key, set("v", expiry));
    }
    let present =
        |cache: &mut Cache| ["never", "past", "1970", "relative", "absolute"].map(|key| cache.has(key));
    assert_eq!(present(&mut cache), [true, false, false, true, true]);
    cache.elapsed_ms = 4999;
    assert_eq!(present(&mut cache), [true, false, false, false, true]);
    cache.elapsed_ms = 5000;
    assert_eq!(present(&mut cache), [true, false, false, false, false]);
}

#[test]
fn a_delayed_flush_removes_what_exists_at_its_time_and_nothing_later() {
    let mut cache = Cache::default();
    cache.run("", Action::Flush(Expiry(10)));
    cache.run("before", set("v", 0));
    assert!(cache.has("before"));
    cache.elapsed_ms = 11_000;
    assert_eq!(cache.read("before", Get::default()), None, "only the log may say that it is gone");
    cache.run("after", set("v", 0));
    assert!(!cache.has("before") && cache.has("after"));
}

#[test]
fn a_restored_item_expires_when_a_delayed_flush_would_have_removed_it() {
    let mut cache = Cache::default();
    for (key, expiry) in [("short", 5), ("long", 60), ("never", 0)] {
        cache.run(key, set("v", expiry));
    }
    cache.run("", Action::Flush(Expiry(10)));

    let mut restored = Cache::restored_from(&cache.backup());

    for (elapsed_ms, expected) in [(4000, [true; 3]), (9000, [false, true, true]), (11_000, [false; 3])] {
        (cache.elapsed_ms, restored.elapsed_ms) = (elapsed_ms, elapsed_ms);
        for cache in [&mut cache, &mut restored] {
            assert_eq!(["short", "long", "never"].map(|key| cache.has(key)), expected, "at {elapsed_ms} ms");
        }
    }
}

#[test]
fn a_backup_after_the_time_of_a_delayed_flush_has_no_item_but_keeps_other_keys() {
    let mut cache = Cache::default();
    cache.run("item", set("v", 0));
    cache.run("", Action::Flush(Expiry(10)));
    cache.elapsed_ms = 11_000;
    let mut batch = crate::Batch::default();
    batch.commands.push(&[b"set", b"other", b"v"]);
    cache.apply_request(Request::Batch(batch));

    let keys = Vec::from_iter(cache.backup().keys.into_iter().map(|key| (key.name, key.expires_ms)));

    assert_eq!(keys, [(bytes::Bytes::from("other"), None)]);
}

#[test]
fn a_cas_value_is_not_used_again_after_a_delete_or_a_restart() {
    let mut cache = Cache::default();
    let first = cache.run("k", set("v", 0)).item.cas;
    cache.run("k", Action::Delete(Delete::default()));
    cache.run("", Action::Flush(Expiry(10)));

    let mut loader = Loader::default();
    let snapshot = cache.machine.snapshot(&Header::default()).unwrap();
    snapshot.records(None).unwrap().for_each(|record| loader.load(&record.unwrap()).unwrap());
    let mut restarted = Cache::default();
    *restarted.machine.reader().write() = loader.finish().unwrap().1;

    assert!(restarted.run("k", set("v", 0)).item.cas > first);
    restarted.elapsed_ms = 11_000;
    assert!(!restarted.has("k"));
}

#[test]
fn exactly_one_client_wins_the_refill_and_only_through_the_log() {
    let mut cache = Cache::default();
    let get = Get { may_win: true, create: Some(Expiry(30)), ..Get::default() };
    for is_stale in [false, true] {
        assert_eq!(cache.read("k", get.clone()), None);
        let (first, second) =
            (cache.run("k", Action::Get(get.clone())).item, cache.read("k", get.clone()).unwrap().item);
        assert!(first.has_won && !second.has_won && second.is_claimed && second.is_stale == is_stale);
        cache.run("k", Action::Delete(Delete { invalidates: true, ..Delete::default() }));
    }
}

#[test]
fn a_full_cache_evicts_and_a_batch_stops_at_large_replies() {
    let mut cache = Cache::default();
    cache.run("", Action::LimitMemory(8));
    let value = "x".repeat(1_000_000);
    for number in 0..20 {
        assert_eq!(cache.run(&number.to_string(), set(&value, 0)).status, Status::Done);
        cache.elapsed_ms += 1000;
    }
    assert!(cache.machine.reader().lock().statistics().used_memory <= 8 << 20);
    let get =
        Operation { key: "19".into(), action: Action::Get(Get { wants_value: true, ..Get::default() }) };
    assert_eq!(cache.apply(vec![get; 1000]).len(), 5);
}

#[test]
fn a_reader_changes_nothing() {
    let mut cache = Cache::default();
    cache.run("a", set("1", 0));
    let mut rights = Rights::default();
    rights.grant(Access::Read, KeyRange { start: "a".into(), end: Some("b".into()) });
    cache.rights = Some(rights);
    let touch = Action::Get(Get { touch: Some(Expiry(-1)), ..Get::default() });
    let changes = [
        set("2", 0),
        touch,
        Action::Count(Count::default()),
        Action::Delete(Delete::default()),
        Action::Flush(Expiry(0)),
        Action::LimitMemory(8),
    ];
    for action in changes {
        assert_eq!(cache.run("a", action).status, Status::Denied);
    }
    assert_eq!(
        cache.run("a2", Action::Get(Get { create: Some(Expiry(0)), ..Get::default() })).status,
        Status::NotFound
    );
    assert_eq!(cache.read("b", Get::default()).unwrap().status, Status::Denied);
    assert!(cache.has("a"));
}

#[derive(Default)]
struct Cache {
    machine: Machine,
    rights: Option<Rights>,
    elapsed_ms: i64,
}

impl Cache {
    fn apply(&mut self, operations: Vec<Operation>) -> Vec<Reply> {
        let batch = Batch { rights: self.rights.clone(), quota_bytes: 0, operations };
        self.apply_request(Request::Memcached(batch))
    }

    fn apply_request(&mut self, request: Request) -> Vec<Reply> {
        let request = Request::from_bytes(request.to_bytes()).unwrap();
        let (at, mut outcomes) = (
            EntryContext {
                slot: Slot(1),
                wall: WallTime(START_MS + self.elapsed_ms),
                seed: 0,
                version: Version::SUPPORTED,
            },
            Vec::new(),
        );
        self.machine.apply(&at, vec![Some(request)], &mut outcomes).unwrap();
        outcomes.remove(0).memcached
    }

    fn run(&mut self, key: &str, action: Action) -> Reply {
        self.apply(vec![Operation { key: key.to_owned().into(), action }]).remove(0)
    }

    fn backup(&self) -> RdbFile {
        let (export, mut trailer) = (self.machine.reader().lock().export(), RdbTrailer::default());
        let mut file = export.preamble();
        file.extend(export.into_keys(&SlotRange::ALL.into()).flatten());
        trailer.follow(&file);
        RdbFile::parse([file, trailer.finish()].concat().into()).unwrap()
    }

    fn restored_from(file: &RdbFile) -> Cache {
        let parts = file.keys.iter().flat_map(|key| file.parts(key, usize::MAX)).collect();
        let mut cache = Cache::default();
        cache
            .apply_request(Request::Import { import: Import { parts, ..Import::default() }, quota_bytes: 0 });
        cache
    }

    /// Without the log.
    fn read(&self, key: &'static str, get: Get) -> Option<Reply> {
        let batch = Batch {
            quota_bytes: 0,
            rights: self.rights.clone(),
            operations: vec![Operation { key: key.into(), action: Action::Get(get) }],
        };
        Some(
            self.machine
                .reader()
                .lock()
                .read_memcached(&batch, START_MS + self.elapsed_ms)?
                .memcached
                .remove(0),
        )
    }

    /// Also checks that a read without the log agrees.
    fn has(&mut self, key: &'static str) -> bool {
        let (local, logged) = (self.read(key, Get::default()), self.run(key, Action::Get(Get::default())));
        assert!(local.is_none_or(|local| local == logged));
        logged.status == Status::Done
    }
}

fn set(value: &str, expiry: i64) -> Action {
    Action::Store(Store {
        mode: Mode::Set,
        value: value.to_owned().into(),
        flags: 0,
        expiry: Expiry(expiry),
        cas: None,
        invalidates: false,
    })
}

#[test]
fn a_write_whose_condition_fails_is_answered_without_the_log() {
    let mut cache = Cache::default();
    cache.run("taken", set("1", 0));
    let store = |mode, cas| {
        let Action::Store(store) = set("2", 0) else { unreachable!() };
        Action::Store(Store { mode, cas, ..store })
    };
    for (key, action, expected) in [
        ("taken", store(Mode::Add, None), Some(Status::NotStored)),
        ("taken", store(Mode::Set, Some(1)), Some(Status::Exists)),
        ("free", store(Mode::Replace, None), Some(Status::NotStored)),
        ("free", Action::Delete(Delete::default()), Some(Status::NotFound)),
        ("free", store(Mode::Add, None), None),
        ("taken", Action::Delete(Delete::default()), None),
    ] {
        let operation = Operation { key: key.into(), action: action.clone() };
        assert!(operation.may_change_nothing());
        let batch = Batch { quota_bytes: 0, rights: None, operations: vec![operation] };
        let tried = cache.machine.reader().lock().read_memcached(&batch, START_MS);
        assert_eq!(tried.map(|outcome| outcome.memcached[0].status), expected);
        assert_eq!(cache.run(key, action).status, expected.unwrap_or(Status::Done));
    }
}
