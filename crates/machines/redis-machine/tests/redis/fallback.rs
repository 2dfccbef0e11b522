//! The fence with which a shard hands over to its fallback.

use redis_machine::Request;
use redis_machine::fallback::{Report, Step};
use redis_machine::follow::{self, Position};
use state_machine::Version;
use types::Wire;

use crate::replica::Replica;

const FENCE: Step = Step::Fence { id: 1, duration_ms: 1_000 };

#[test]
fn a_sealed_fence_refuses_every_write_until_it_is_removed() {
    let mut replica = Replica::at(Version(5));
    replica.run("set k v");
    send(&mut replica, FENCE);
    assert!(send(&mut replica, Step::Seal(1)).record.is_sealed());
    let mut replica = replica.restored();
    replica.now_ms += 60_000;
    send(&mut replica, Step::Release(2));
    for write in ["del k", "flushall", "multi; del k; exec", "blpop q 0", "function flush"] {
        assert!(replica.run(write).contains("READONLY"), "{write}");
    }
    assert!(replica.eval("return redis.call('del', 'k')").contains("READONLY"));
    assert_eq!(replica.run("get k"), "$1 v");
    send(&mut replica, Step::Remove);
    assert_eq!(replica.run("del k"), ":1");
}

#[test]
fn a_fence_that_has_run_out_can_be_neither_renewed_nor_sealed() {
    let mut replica = Replica::at(Version(5));
    send(&mut replica, FENCE);
    assert!(replica.run("incr n").starts_with("-READONLY"));
    replica.now_ms += 1_000;
    assert_eq!(replica.run("incr n"), ":1");
    send(&mut replica, FENCE);
    assert!(send(&mut replica, Step::Seal(1)).error.is_some());
    assert_eq!(replica.run("incr n"), ":2");
}

#[test]
fn only_version_5_keeps_the_end_of_an_import_and_can_be_fenced() {
    for (version, is_supported) in [(Version(4), false), (Version(5), true)] {
        let (mut replica, end) = (Replica::at(version), Position { offset: 7, ..Position::default() });
        for step in
            [follow::Step::Begin, follow::Step::Advance(end.clone(), Vec::new()), follow::Step::Finish]
        {
            replica.apply(&Request::Follow { step, quota_bytes: 0 });
        }
        let Report { record, error } = send(&mut replica.restored(), FENCE);
        assert_eq!(record.imported, Vec::from_iter(is_supported.then_some(end)));
        assert_eq!(error.is_none(), is_supported);
    }
}

fn send(replica: &mut Replica, step: Step) -> Report {
    Report::from_bytes(replica.apply(&Request::Fallback(step)).replies.into()).expect("a report")
}
