//! Packed collections, and hash fields that expire.

use redis_machine::Request;
use state_machine::Version;
use types::Rng;

use crate::replica::{Replica, client};

/// A restored collection is packed whenever it fits, and one that has shrunk may not be.
#[test]
fn nothing_shows_whether_a_collection_is_packed() {
    let (mut rng, mut steady) = (Rng::new(5), Replica::new());
    for round in 0..30 {
        let mut restored = steady.restored();
        for _ in 0..25 {
            let n = rng.below(200);
            let commands = match round < 10 {
                true => format!(
                    "hset h {n} v; sadd s m{n}; zadd z {} {n}; lpush l {n}; xadd x * f{} v",
                    n % 7,
                    n % 2
                ),
                false => format!(
                    "hdel h {n}; spop s; zrem z {n}; lrem l 0 {n}; xtrim x maxlen {}",
                    300 - round * 10
                ),
            };
            assert_eq!(steady.run(&commands), restored.run(&commands));
        }
        let reads = "hgetall h; hrandfield h 3; hscan h 9; smembers s; sscan s 9; zscan z 9; zrangebyscore z 2 (5; zrangebylex z [1 [5; lrange l 0 -1";
        assert_eq!(steady.run(reads), restored.run(reads));
        assert_eq!((steady.digest(), steady.used_memory()), (restored.digest(), restored.used_memory()));
    }
}

#[test]
fn the_estimate_is_that_of_the_packed_form_from_version_2_on() {
    let usage = |version| Replica::at(version).run("hset h a 1 b 2 c 3 d 4 e 5; memory usage h");
    assert_eq!([usage(Version(1)), usage(Version(2))], [":5 :552", ":5 :142"]);
}

#[test]
fn fields_expire_by_the_log_and_take_their_key_with_them() {
    let mut replica = Replica::new();
    let empty = replica.restored().used_memory();
    replica
        .run("hsetex old px 100 fields 2 a 1 b 2; hpexpire old 200 fields 1 b; rename old h; hincrby h a 1");
    let mut replica = replica.restored();
    assert_eq!(replica.read("hlen h", replica.now_ms + 100).as_deref(), Some(":2"));
    assert_eq!(replica.read("hlen h", replica.now_ms + 101), None);
    replica.now_ms += 101;
    assert_eq!(replica.run_as(client(2, 1), "hkeys h"), "*1 $1 b");
    assert_eq!(replica.reader().lock().next_tick_ms(), Some(replica.now_ms + 99));
    replica.now_ms += 100;
    replica.apply(&Request::Tick);
    assert_eq!(replica.used_memory(), empty);
}

#[test]
fn a_dump_keeps_the_times_of_fields() {
    let mut replica = Replica::new();
    replica.run("hset h a 1 b 2 c 3; hpexpire h 5 fields 1 b; hpexpire h 9 fields 1 c");
    replica.eval("redis.call('restore', 'copy', 0, redis.call('dump', 'h'))");
    assert_eq!(replica.run("hpttl copy fields 3 a b c"), "*3 :-1 :5 :9");
}

#[test]
fn version_1_has_no_newer_command_or_option() {
    for command in [
        "hsetex h fields 1 a 1",
        "set k v ifne w",
        "zrank z m withscore",
        "hscan h 0 novalues",
        "xread streams s +",
        "xadd s acked * a b",
        "bitop one k l",
        "eval return(server.call('ping')) 0",
    ] {
        let fails = |version| Replica::at(version).run(command).starts_with('-');
        assert_eq!([fails(Version(1)), fails(Version(2))], [true, false], "{command}");
    }
}
