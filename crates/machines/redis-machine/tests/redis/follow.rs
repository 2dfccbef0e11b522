//! A shard that follows another server.

use redis_machine::follow::{Change, KeyTimes, Position, Report, Step};
use redis_machine::reshard::{SlotRange, SlotSet};
use redis_machine::{RdbFile, RdbTrailer, Request};
use types::Wire;

use crate::replica::{Replica, client, lines};

#[test]
fn a_change_applies_once_and_nothing_expires_until_the_end() {
    let mut replica = following();
    let expiry = format!("pexpireat n {}", replica.now_ms + 10);
    send(&mut replica, advance(&["incr n", &expiry]));
    let mut replica = replica.restored();
    replica.now_ms += 1_000;
    assert!(replica.run("incr n").starts_with("-READONLY"));
    send(&mut replica, advance(&["incr n", &expiry, "incr n", "copy n expired", "persist n"]));
    send(&mut replica, Step::Finish);
    assert_eq!(replica.run("incr n; exists expired"), ":3 :0");
    assert!(send(&mut replica, Step::Begin).error.is_some());
    assert_eq!(replica.run("get n"), "$1 3");
}

#[test]
fn a_change_that_fails_is_never_skipped_and_flushall_abandons_the_import() {
    let mut replica = following();
    let report = send(&mut replica, advance(&["set k v", "lpush k v", "del k"]));
    assert!(report.error.unwrap().contains("lpush on the key \"k\""));
    assert_eq!(report.positions.unwrap()[0].offset, 1);
    assert_eq!(replica.run("flushall; set k mine"), "+OK +OK");
    assert!(send(&mut replica, advance(&["del k", "del k"])).error.is_some());
}

#[test]
fn following_evicts_nothing_and_the_check_before_the_end_says_so() {
    let mut replica = following();
    replica.run("config set maxmemory 1100 maxmemory-policy allkeys-lru");
    assert_eq!(send(&mut replica, advance(&["set a 1", "set b 1", "set c 1", "set d 1"])).error, None);
    assert_eq!(replica.run("dbsize"), ":4");
    assert!(send(&mut replica, Step::CheckRoom).error.unwrap().contains("'maxmemory' allows 1100"));
    replica.run("config set maxmemory 2000");
    assert_eq!(send(&mut replica, Step::CheckRoom).error, None);
}

#[test]
fn deliveries_and_uses_keep_the_times_of_the_source() {
    let mut replica = following();
    let claim = format!("xclaim x g c 0 1-1 time {} retrycount 1 force justid", replica.now_ms - 7);
    send(
        &mut replica,
        advance(&["xadd x 1-1 f v", "xgroup create x g 0", &claim, "set used v", "set adjusted v"]),
    );
    let (expires_ms, used_ms) = (Some(replica.now_ms + 50), Some(replica.now_ms - 9_000));
    send(
        &mut replica,
        Step::Adjust(vec![KeyTimes { db: 0, key: "adjusted".into(), expires_ms, used_ms, frequency: None }]),
    );
    send(&mut replica, Step::Finish);
    assert!(replica.run("xpending x g - + 1").ends_with("c :7 :1"));
    assert_eq!(replica.run("object idletime used; object idletime adjusted; pttl adjusted"), ":0 :9 :50");
}

#[test]
fn a_comparison_tells_lost_data_from_what_is_not_replicated() {
    let source = file_of(
        "hdel same a; hset same a 1; set missing v; set gone v pxat 1700000000001; rpush list a b; set timed v ex 9; xreadgroup group g c streams y >",
    );
    let copy = file_of(
        "set extra v; set skipped v; rpush list b a; set timed v ex 99; xgroup createconsumer x g other",
    );
    let result = copy.compare(&[&source], 1_700_000_000_005, &|name| name == b"skipped").remove(0);
    let mut differences = Vec::from_iter(result.differences.iter().map(ToString::to_string));
    differences.sort();
    let expected = [
        ("extra", "only the copy has it"),
        ("list", "its value differs"),
        ("missing", "it is missing in the copy"),
        ("y", "its consumer groups differ"),
    ];
    assert_eq!(differences, expected.map(|(key, what)| format!("{key:?} in database 0: {what}")));
    assert_eq!(Vec::from_iter(result.stale.iter().map(|key| &key.name)), ["x"]);
    assert_eq!(Vec::from_iter(result.times.iter().map(|times| &times.key)), ["timed"]);
}

#[test]
fn a_comparison_ignores_fields_that_have_expired() {
    let source =
        file_of("hset some a 1 b 2; hset all a 1; hpexpire some 5 fields 1 a; hpexpire all 5 fields 1 a");
    let copy = file_of("hset some b 2");
    for (first, second) in [(&source, &copy), (&copy, &source)] {
        let differences = |now_ms| first.compare(&[second], now_ms, &|_| false).remove(0).differences.len();
        assert_eq!([differences(1_700_000_000_005), differences(1_700_000_000_006)], [2, 0]);
    }
}

/// An export of some keys that all files share, after `commands`.
fn file_of(commands: &str) -> RdbFile {
    let (mut replica, mut trailer) = (Replica::new(), RdbTrailer::default());
    replica.run(
        "hset same a 1 b 2; xadd x 1-1 f v; xgroup create x g 0; copy x y; xreadgroup group g c streams x >",
    );
    replica.run(commands);
    let export = replica.reader().lock().export();
    let mut bytes = export.preamble();
    bytes.extend(
        export.into_keys(&SlotSet::from(SlotRange { start: 0, end: redis_machine::SLOTS as u16 })).flatten(),
    );
    trailer.follow(&bytes);
    RdbFile::parse([bytes, trailer.finish()].concat().into()).expect("an export is valid")
}

fn following() -> Replica {
    let mut replica = Replica::new();
    send(&mut replica, Step::Begin);
    send(&mut replica, advance(&[]));
    replica
}

/// A stream from its start.
fn advance(commands: &[&str]) -> Step {
    let changes = (1..).zip(commands).map(|(offset, line)| Change {
        offset,
        db: 0,
        command: lines(client(1, 1), line).commands,
    });
    Step::Advance(Position { offset: commands.len() as u64, ..Position::default() }, changes.collect())
}

fn send(replica: &mut Replica, step: Step) -> Report {
    Report::from_bytes(replica.apply(&Request::Follow { step, quota_bytes: 0 }).replies.into())
        .expect("a report")
}
