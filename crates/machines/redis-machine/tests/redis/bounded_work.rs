//! Work that goes in steps, or stays out of the log.

use std::sync::Arc;

use redis_machine::{Error, Interpreter, ReadLimit, Request, TooLong};
use state_machine::Version;

use crate::replica::{Replica, batch, client, text};

#[test]
fn a_lowered_limit_is_reached_in_steps_on_which_replicas_agree_and_writes_go_on_meanwhile() {
    let (mut replica, keys) =
        (Replica::new(), |replica: &Replica| replica.reader().lock().statistics().keys[0].0);
    replica.run(&format!("mset{}", String::from_iter((0..3_000).map(|number| format!(" key:{number} v")))));
    assert_eq!(replica.run("config set maxmemory 20000 maxmemory-policy allkeys-lru; set new v"), "+OK +OK");
    assert!((2_400..2_600).contains(&keys(&replica)));
    let mut restored = replica.restored();
    while replica.reader().lock().next_tick_ms().is_some_and(|due_ms| due_ms < replica.now_ms) {
        let before = keys(&replica);
        replica.apply(&Request::Tick);
        restored.apply(&Request::Tick);
        assert!((1..600).contains(&(before - keys(&replica))));
    }
    assert!(replica.used_memory() <= 20_000);
    assert_eq!(replica.digest(), restored.digest());
}

#[test]
fn writes_cannot_outrun_eviction() {
    let mut replica = Replica::new();
    replica.run("config set maxmemory 200000 maxmemory-policy allkeys-random");
    replica.run(&format!("mset{}", String::from_iter((0..3_000).map(|number| format!(" key:{number} v")))));
    replica.run(&format!("set large {}", "x".repeat(150_000)));
    assert!(replica.used_memory() <= 200_000 * 17 / 16);
}

/// Has the fields `a` to `h`, and the expired fields `0` to `2999`.
fn with_expired_fields(version: Version) -> Replica {
    let mut replica = Replica::at(version);
    replica.run("hset h a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1; rpush l h");
    let fields = String::from_iter((0..3_000).map(|number| format!(" {number} 5")));
    replica.run(&format!("hsetex h px 5 fields 3000{fields}"));
    replica.now_ms += 10;
    replica
}

#[test]
fn a_tick_expires_a_part_of_a_large_hash() {
    let mut replica = with_expired_fields(Version::SUPPORTED);
    for has_more in [true, false] {
        replica.apply(&Request::Tick);
        assert_eq!(replica.reader().lock().next_tick_ms().is_some(), has_more);
    }
}

#[test]
fn no_command_sees_the_expired_fields_that_wait_for_a_tick() {
    let (mut all_at_once, mut in_steps) = (with_expired_fields(Version(2)), with_expired_fields(Version(3)));
    assert_eq!(in_steps.read("hlen h", in_steps.now_ms), None, "the log has not reached that time");
    let reads = "hlen h; hgetall h; hvals h; hmget h a 2999; hexists h 2998; hstrlen h 2997; httl h fields 2 a 2996; \
        hrandfield h 99; sort_ro l by nosort get *->2995";
    let writes = "hset h 2001 v; hsetnx h 2002 v; hincrby h 2003 1; hdel h 2004 a; hpersist h fields 1 2005; hexpire h 9 fields 1 2006; \
        hgetex h fields 1 2007; hgetdel h fields 1 2008; hsetex h fxx fields 1 2009 v; copy h copy; hkeys copy; \
        hdel h b c d e f g h 2001 2002 2003; exists h";
    in_steps.run("ping");
    let expected = all_at_once.run(reads);
    assert_eq!(in_steps.read(reads, in_steps.now_ms), Some(expected.clone()));
    assert_eq!(in_steps.run(reads), expected);
    let drawn = in_steps
        .run("hrandfield h; hrandfield h 2; hrandfield h -2; hrandfield h -9; hscan h 0 count 9999 novalues");
    let names = Vec::from_iter(drawn.split(' ').filter(|word| !word.starts_with(['*', '$']) && *word != "0"));
    assert!(names.len() == 22 && names.iter().all(|name| ("a"..="h").contains(name)), "{drawn}");
    assert!(in_steps.reader().lock().next_tick_ms().is_some_and(|due_ms| due_ms < in_steps.now_ms));
    assert_eq!(in_steps.run(writes), all_at_once.run(writes));
}

#[test]
fn a_replica_with_a_stale_index_answers_like_one_without() {
    let mut stale = Replica::new();
    stale.run(&format!("zadd z{}", String::from_iter((0..3_000).map(|n| format!(" {n} {n:030}")))));
    assert_eq!(stale.run("zremrangebyscore z 600 2400"), ":1801");
    assert!(stale.applier.machine().needs_cleanup());
    let (mut restored, gone) = (stale.restored(), format!("{:030}", 1_000));
    let commands = format!(
        "zscore z {gone}; zrank z {gone}; zscan z 0 count 50; zrem z {gone}; zadd z 7 {gone}; zscore z {gone}; zscan z 99 count 2000"
    );
    assert_eq!(stale.run(&commands), restored.run(&commands));
    assert_eq!(stale.digest(), restored.digest());
}

#[test]
fn a_script_is_charged_for_what_it_reads_from_version_3_on() {
    for (version, is_long) in [(Version(2), true), (Version(3), false)] {
        let mut replica = Replica::at(version);
        replica.run(&format!(
            "sadd few 1; sadd many{}",
            String::from_iter((0..2_100).map(|number| format!(" {number:01000}")))
        ));
        let script = batch(client(1, 1), &[vec!["eval", "return redis.call('sinter', 'few', 'many')", "0"]]);
        assert_eq!(replica.apply(&Request::Batch(script)).refusal.is_some(), is_long);
    }
}

#[test]
fn a_stored_read_only_script_runs_beside_the_log_as_it_would_in_it() {
    let mut replica = Replica::new();
    replica.run("set k v; select 1; set k w");
    let limit = ReadLimit { reply_bytes: 1 << 20, scanned_bytes: None, refuse: || Error::SYNTAX };
    let read = |replica: &Replica, call: &[&str], mut interpreter: Interpreter| {
        let outcome = replica.reader().lock().read_within(
            &batch(client(1, 1), &[call.to_vec()]),
            replica.now_ms,
            0,
            limit,
            Some(&mut interpreter),
        );
        outcome.map(|outcome| outcome.map(|outcome| text(&outcome.replies)))
    };
    for (command, script) in [
        (
            "eval_ro",
            "redis.call('select', 1) return {redis.call('get', KEYS[1]), redis.call('touch', KEYS[1]), redis.REDIS_VERSION}",
        ),
        ("eval_ro", "return redis.call('del', KEYS[1])"),
        ("eval", "#!lua flags=no-writes\nreturn redis.call('get', KEYS[1])"),
    ] {
        let call = [command, script, "1", "k"];
        assert_eq!(read(&replica, &call, Interpreter::quick()), None, "the log has to store it first");
        let logged = replica.run_batch(batch(client(1, 1), &[call.to_vec()]));
        assert_eq!(read(&replica, &call, Interpreter::quick()), Some(Ok(logged)));
    }

    let long = ["eval_ro", "for _ = 1, 1e6 do end return 1", "0"];
    replica.run_batch(batch(client(1, 1), &[vec!["script", "load", long[1]]]));
    assert_eq!(read(&replica, &long, Interpreter::quick()), Some(Err(TooLong)));
    assert_eq!(read(&replica, &long, Interpreter::until(Arc::default())), Some(Ok(":1".to_owned())));
}
