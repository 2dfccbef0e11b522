//! Deletes and expiries that are written in several steps.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use etcd_machine::*;
use state_machine::Version;
use storage::{Engine, EngineError, Space, WriteBatch};
use types::Wire;

use crate::harness::{always, delete, put, put_op, range, range_op};
use crate::observed::{Replica, batch_bytes};

const LEASE: LeaseId = 7;

/// Keys `k00000` and up, all attached to the lease.
fn filled(version: Version, keys: usize, key_bytes: usize, value_bytes: usize) -> Replica {
    let mut replica = Replica::new(version);
    replica.run(Command::LeaseGrant { id: LEASE, ttl_seconds: 60 }).unwrap();
    let (padding, value) = ("-".repeat(key_bytes), "v".repeat(value_bytes));
    let put =
        |number| Command::Put(PutRequest { lease: LEASE, ..put(&format!("k{number:05}{padding}"), &value) });
    replica.append((0..keys).map(|number| put(number).to_bytes()).collect()).unwrap();
    replica
}

fn quiet_delete() -> DeleteRangeRequest {
    DeleteRangeRequest { prev_kv: false, ..delete("k", "l") }
}

fn deletions() -> [Command; 3] {
    let txn = always(vec![put_op("a", "1"), RequestOp::DeleteRange(quiet_delete()), range_op("\0", "\0")]);
    [Command::DeleteRange(quiet_delete()), Command::Txn(txn), Command::LeaseExpire { ids: vec![LEASE] }]
}

/// An entry that also writes in the deleted range, before and after.
fn entry(deletion: &Command) -> Vec<Bytes> {
    let leased = |key| Command::Put(PutRequest { lease: LEASE, ..put(key, "early") });
    [leased("k00250x"), deletion.clone(), Command::Put(put("k00299", "late"))]
        .iter()
        .map(Wire::to_bytes)
        .collect()
}

fn before_write(
    replica: &Replica,
    hook: impl FnMut(&WriteBatch) -> Result<(), EngineError> + Send + 'static,
) {
    *replica.engine.before_write.lock().unwrap() = Some(Box::new(hook));
}

fn fail_after(replica: &Replica, mut writes: usize) {
    before_write(replica, move |_| {
        writes =
            writes.checked_sub(1).ok_or(EngineError { operation: "write", reason: "dead".to_owned() })?;
        Ok(())
    });
}

#[test]
fn a_deletion_in_steps_has_the_effect_of_one_that_is_held_in_memory_and_no_reader_sees_half() {
    for (version, key_bytes, value_bytes) in [(Version(2), 0, 12_000), (Version::SUPPORTED, 4_000, 300)] {
        for deletion in deletions() {
            let mut replica = filled(version, 300, key_bytes, value_bytes);
            // Keys that the same batch has written are never deleted early.
            let mut held = Replica::new(version);
            let reader = replica.kv.reader();
            let writes = Arc::new(Mutex::new(Vec::new()));
            let seen = writes.clone();
            before_write(&replica, move |batch| {
                let count =
                    reader.range(&RangeRequest { count_only: true, ..range("\0", "\0") }).unwrap().1.count;
                seen.lock().unwrap().push((count, batch_bytes(batch)));
                Ok(())
            });
            let output = replica.append(entry(&deletion)).unwrap();
            *replica.engine.before_write.lock().unwrap() = None;
            let writes = writes.lock().unwrap();
            assert!(
                writes.len() > 3 && writes.iter().all(|(count, bytes)| *count == 300 && *bytes < 2 << 20),
                "{writes:?}"
            );

            held.log.clone_from(&replica.log);
            let expected = held.replay().unwrap();
            assert!(
                expected.executed.ends_with(&output.executed) && expected.events.ends_with(&output.events)
            );
            assert_eq!(replica.kv.digest().unwrap(), held.kv.digest().unwrap());
            assert_eq!(replica.kv.reader().usage(), held.kv.reader().usage());
        }
    }
}

#[test]
fn a_crash_at_any_step_of_a_deletion_or_of_its_undoing_loses_nothing() {
    crash_at_each_step(&filled(Version(2), 300, 0, 16_000));
    crash_at_each_step(&filled(Version::SUPPORTED, 300, 5_000, 300));
}

fn crash_at_each_step(start: &Replica) {
    let before = start.kv.digest().unwrap();
    for deletion in deletions() {
        let mut whole = start.copy();
        whole.append(entry(&deletion)).unwrap();
        for writes in 0.. {
            let mut replica = start.copy();
            fail_after(&replica, writes);
            if replica.append(entry(&deletion)).is_ok() {
                assert!(writes > 3);
                break;
            }
            fail_after(&replica, 1);
            assert_eq!(Kv::open(replica.engine.clone()).is_ok(), writes < 2, "after {writes} writes");
            fail_after(&replica, usize::MAX);
            replica.reopen();
            assert_eq!(replica.kv.digest().unwrap(), before, "after {writes} writes");
            replica.replay().unwrap();
            assert_eq!(replica.kv.digest().unwrap(), whole.kv.digest().unwrap(), "after {writes} writes");
        }
    }
}

/// An older release undoes nothing after a crash: it replays the log over whatever it finds.
#[test]
fn before_version_3_early_writes_only_add_history_that_a_replay_writes_again() {
    const HISTORY: [Space; 2] = [Space(2), Space(3)];
    let start = filled(Version(2), 300, 0, 16_000);
    for deletion in deletions() {
        let (mut replica, writes) = (start.copy(), Arc::new(Mutex::new(Vec::new())));
        let seen = writes.clone();
        before_write(&replica, move |batch| {
            seen.lock().unwrap().push(batch.changes.clone());
            Ok(())
        });
        replica.append(entry(&deletion)).unwrap();
        let mut writes = writes.lock().unwrap();
        writes.pop(); // the commit
        let early = writes.concat();
        assert!(
            early.len() > 400 && early.iter().all(|(space, _, row)| HISTORY.contains(space) && row.is_some())
        );

        let mut crashed = start.copy();
        crashed.engine.write(WriteBatch { changes: early }).unwrap();
        crashed.append(entry(&deletion)).unwrap();
        assert_eq!(crashed.kv.digest().unwrap(), replica.kv.digest().unwrap());
    }
}

#[test]
fn no_write_of_a_large_deletion_is_large() {
    // Before version 3 the commit has all the keys.
    for (version, key_bytes) in [(Version(2), 0), (Version::SUPPORTED, 2_000)] {
        for deletion in [Command::DeleteRange(quiet_delete()), Command::LeaseRevoke { id: LEASE }] {
            let mut replica = filled(version, 2_000, key_bytes, 8_000);
            replica.kv.set_watched(false);
            let largest = Arc::new(Mutex::new(0));
            let seen = largest.clone();
            before_write(&replica, move |batch| {
                let mut largest = seen.lock().unwrap();
                *largest = batch_bytes(batch).max(*largest);
                Ok(())
            });
            replica.run(deletion).unwrap();
            assert!(*largest.lock().unwrap() < 2 << 20, "{largest:?}");
            assert_eq!(replica.row_sizes(1).len(), 0);
        }
    }
}

#[test]
fn events_that_are_too_large_to_hold_are_read_from_history_by_those_who_want_them() {
    let mut replica = filled(Version::SUPPORTED, 20, 0, 1 << 20);
    let output = replica.append(entry(&deletions()[0])).unwrap();
    assert_eq!((output.events_omitted, output.events.len()), (true, 0));

    let revision = replica.kv.revision() - 1;
    let reader = replica.kv.reader().within(ReadLimit { bytes: 4 << 20, ..ReadLimit::NONE });
    let read = |key: &'static str, end: &'static str, prev_kv| {
        let range = WatchedRange { keys: KeyRange::new(&key.into(), &end.into()), prev_kv };
        let page = reader.events_of(&[range], revision, revision, 100).unwrap();
        (page.events.first().map_or(0, |it| it.events.len()), page.next - revision, page.too_large_at)
    };
    assert_eq!(read("k", "l", false), (21, 1, None));
    assert_eq!(read("k00007", "", true), (1, 1, None));
    assert_eq!(read("k", "l", true), (0, 0, Some("k00003".into())));
}
