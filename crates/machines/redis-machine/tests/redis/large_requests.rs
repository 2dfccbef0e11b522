//! Steps that are logged in parts, and the settings that limit clients.

use bytes::Bytes;
use redis_machine::limits::parts::{Assembled, Part, Stretch, check_step, stretches};
use redis_machine::{Batch, Outcome, Refusal, Request};
use state_machine::Version;

use crate::replica::{Replica, batch, client, lines, text};

const STEP: &str = "multi; incr runs; set greeting hello; exec";

#[test]
fn a_step_runs_once_when_all_its_parts_are_there_even_on_a_restored_replica() {
    let mut replica = Replica::new();
    let empty = replica.used_memory();
    for part in parts(7) {
        assert_eq!(replica.apply(&part).replies, b"");
        assert_eq!(replica.restored().digest(), replica.digest());
        replica = replica.restored();
    }
    assert_eq!((replica.used_memory(), buffered_bytes(&replica)), (empty, step().len() as u64));
    assert_eq!(replica.run("exists runs"), ":0");
    assert_eq!(text(&assemble(&mut replica, 7).replies), "*2 :1 +OK");
    assert!(assemble(&mut replica, 7).ends.is_empty());
    assert_eq!(replica.run("mget runs greeting"), "*2 $1 1 $5 hello");
}

#[test]
fn a_late_part_of_an_earlier_attempt_is_never_mixed_in() {
    let mut replica = Replica::new();
    let current = parts(8);
    replica.apply(&current[0]);
    replica.apply(&parts(7)[0]);
    assert!(text(&replica.apply(&current[1]).replies).starts_with("TRYAGAIN"));

    current.iter().for_each(|part| drop(replica.apply(part)));
    assert!(assemble(&mut replica, 7).ends.is_empty());
    assert_eq!(text(&assemble(&mut replica, 8).replies), "*2 :1 +OK");
}

#[test]
fn the_parts_of_a_client_that_leaves_or_falls_silent_are_freed() {
    for (wait_ms, end) in [(0, Request::Disconnect(client(1, 1))), (60_001, Request::Tick)] {
        let mut replica = Replica::new();
        parts(7).iter().for_each(|part| drop(replica.apply(part)));
        replica.now_ms += wait_ms;
        replica.apply(&end);
        assert_eq!(buffered_bytes(&replica), 0);
        assert!(assemble(&mut replica, 7).ends.is_empty());
    }
}

#[test]
fn a_step_that_can_never_fit_is_refused_at_its_first_part() {
    let Request::Part(first) = parts(7).remove(0) else { unreachable!() };
    let part = Request::Part(Part { step_len: 1 << 30, quota_bytes: 1 << 20, ..first });
    assert!(text(&Replica::new().apply(&part).replies).starts_with("OOM"));
}

#[test]
fn from_version_8_on_parts_take_no_room_from_other_writes_but_are_still_bounded() {
    const QUOTA_BYTES: u64 = 1 << 20;
    let part = |offset, len| {
        let bytes = Bytes::from(vec![0; len]);
        let step_len = 17 << 20;
        Request::Part(Part {
            client: client(1, 1),
            upload: 7,
            offset,
            step_len,
            bytes,
            quota_bytes: QUOTA_BYTES,
        })
    };
    for (version, reply) in [(7, "-OOM"), (8, "+OK")] {
        let mut replica = Replica::at(Version(version));
        assert_eq!(replica.apply(&part(0, 2 << 20)).replies, b"");
        let set =
            Request::Batch(Batch { quota_bytes: QUOTA_BYTES, ..lines(client(1, 2), "set small value") });
        assert!(text(&replica.apply(&set).replies).starts_with(reply), "version {version}");
        assert!(
            text(&replica.apply(&part(2 << 20, 15 << 20)).replies).starts_with("OOM"),
            "version {version}"
        );
    }
}

#[test]
fn a_transaction_is_never_divided_between_stretches() {
    let commands = lines(client(1, 1), &format!("get a; get b; {STEP}; get c")).commands;
    let shapes = stretches(&commands, step().len() - 1).into_iter().map(|stretch| match stretch {
        Stretch::Small(steps) => ("small", steps.count()),
        Stretch::Large(step) => ("large", step.count()),
    });
    assert_eq!(Vec::from_iter(shapes), [("small", 2), ("large", 4), ("small", 1)]);
}

#[test]
fn only_a_string_may_be_too_long_for_a_record_of_a_snapshot() {
    let long = "x".repeat(31 << 20);
    let is_taken = |args: Vec<&str>| check_step(batch(client(1, 1), &[args]).commands.cursor()).is_ok();
    assert!(is_taken(vec!["set", "k", &long]));
    assert!(is_taken(vec!["rpush", "k", &long[..10 << 20], &long[..10 << 20], &long[..11 << 20]]));
    assert!(!is_taken(vec!["set", &long[..17 << 20], "v"]));
    assert!(!is_taken(vec!["rpush", "k", &long]));
    assert!(!is_taken(vec!["eval", "return 1", "0", &long]));
}

#[test]
fn parts_and_the_limits_on_clients_exist_from_version_7_on() {
    let mut old = Replica::at(Version(6));
    assert_eq!(old.apply(&parts(7)[0]).refusal, Some(Refusal::Outdated));
    assert!(old.run("config get proto-max-bulk-len").ends_with("16777216"));
    assert!(old.run("config set client-query-buffer-limit 2mb").contains("Unknown option"));

    let mut new = Replica::new();
    let raise = vec!["config", "set", "client-output-buffer-limit", "pubsub 1gb 64mb 60"];
    assert_eq!(new.run_batch(batch(client(1, 1), &[raise])), "+OK");
    let limits = new.restored().run("config get client-output-buffer-limit");
    assert!(limits.ends_with("normal 0 0 0 slave 268435456 0 0 pubsub 1073741824 67108864 60"), "{limits}");
}

fn buffered_bytes(replica: &Replica) -> u64 {
    replica.reader().buffered_part_bytes()
}

fn step() -> Vec<u8> {
    lines(client(1, 1), STEP).commands.cursor().as_bytes().to_vec()
}

fn parts(upload: u64) -> Vec<Request> {
    const PART_BYTES: usize = 20;
    let step = step();
    let part = |(offset, bytes)| {
        let bytes = Bytes::copy_from_slice(bytes);
        let step_len = step.len() as u64;
        Request::Part(Part { client: client(1, 1), upload, offset, step_len, bytes, quota_bytes: 0 })
    };
    (0..).step_by(PART_BYTES).zip(step.chunks(PART_BYTES)).map(part).collect()
}

fn assemble(replica: &mut Replica, upload: u64) -> Outcome {
    let batch = Batch { client: client(1, 1), ..Batch::default() };
    let step_len = step().len() as u64;
    replica.apply(&Request::Assembled(Assembled { batch, upload, step_len, has_script: false }))
}
