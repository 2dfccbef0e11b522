//! The read lease, between the core thread, the machine's driver and a reader.

use shuttle::sync::atomic::AtomicU64;
use shuttle::sync::atomic::Ordering::SeqCst;
use shuttle::sync::{Arc, mpsc};
use shuttle::thread::spawn;
use types::{Slot, Time};

use crate::read_lease::ReadLease;
use crate::{assert_caught, check};

#[test]
fn a_local_read_sees_every_acknowledged_write() {
    check(two_terms);
    for bug in ["lease-is-stored-before-its-slot", "reader-ignores-the-applied-slot"] {
        assert_caught(bug, two_terms, &["stale read"]);
    }
}

#[derive(Default)]
struct Replica {
    lease: ReadLease,
    clock: AtomicU64,
    /// The last slot that any member has acknowledged to a client.
    acknowledged: AtomicU64,
    /// The last slot that this member's state shows.
    visible: AtomicU64,
}

/// A replica leads, hands over, leads again and lets its lease expire. Other leaders write before, between and after.
fn two_terms() {
    let replica = Arc::new(Replica { acknowledged: AtomicU64::new(1), ..Replica::default() });
    let (core, applier) = (replica.clone(), replica.clone());
    let (committed, to_apply) = mpsc::channel();
    spawn(move || {
        let commit = |slot| {
            core.lease.publish(Some(Time(10)), Slot(slot));
            committed.send(slot).unwrap();
            core.acknowledged.store(slot, SeqCst);
        };
        commit(2);
        core.lease.publish(None, Slot(2));
        core.acknowledged.store(3, SeqCst);
        commit(4);
        core.clock.store(10, SeqCst);
        core.acknowledged.store(5, SeqCst);
    });
    spawn(move || {
        for slot in to_apply {
            applier.visible.store(slot, SeqCst);
            applier.lease.set_applied(Slot(slot));
        }
    });
    for _ in 0..4 {
        let acknowledged = replica.acknowledged.load(SeqCst);
        if replica.lease.covers(|| Time(replica.clock.load(SeqCst))) {
            let visible = replica.visible.load(SeqCst);
            assert!(
                visible >= acknowledged,
                "stale read: slot {visible} after {acknowledged} was acknowledged"
            );
        }
    }
}
