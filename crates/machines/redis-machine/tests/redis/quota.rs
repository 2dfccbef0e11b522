//! The quota, and what counts towards it.

use redis_machine::Request;
use state_machine::Version;

use crate::replica::{Replica, batch, client};

const OVER_QUOTA: &str = "-OOM command not allowed when used memory > the keyspace's quota.";

#[test]
fn above_the_quota_writes_are_refused_and_nothing_is_evicted() {
    let mut replica = Replica::new();
    replica.quota_bytes = 100_000;
    replica.run("xadd jobs 1-1 f v; xgroup create jobs g 0");
    assert_eq!(replica.run("setrange big 100000 x"), ":100001");
    assert_eq!(replica.run("set more 1"), OVER_QUOTA);
    assert!(replica.run("multi; set more 1; exec").ends_with(&OVER_QUOTA[1..]));
    assert!(replica.eval("redis.call('set', 'more', 1)").starts_with(OVER_QUOTA));
    assert!(replica.run("xreadgroup group g ann streams jobs >").contains("1-1"), "queues can be drained");
    assert_eq!(replica.run("dbsize; del big; set more 1"), ":2 :1 +OK");
}

#[test]
fn a_script_is_judged_by_the_memory_before_its_command_or_transaction() {
    let script = format!("return redis.call('set', 'key', 1) --{}", "x".repeat(5_000));
    let library =
        "#!lua name=l\nredis.register_function('f', function() return redis.call('set', 'key', 1) end)";
    let nearly_full = |policy: &str| {
        let mut replica = Replica::new();
        replica.run_batch(batch(client(1, 1), &[vec!["function", "load", library]]));
        replica.run("setrange filler 50000 x");
        replica.run(&format!(
            "config set maxmemory-policy {policy} maxmemory {}",
            replica.used_memory() + 1_000
        ));
        replica
    };
    for policy in ["allkeys-lru", "noeviction"] {
        assert_eq!(nearly_full(policy).eval(&script), "+OK", "caching its body exceeds maxmemory");
        let replies = nearly_full(policy).run("multi; setrange more 5000 x; fcall f 0; exec");
        assert_eq!(replies, "*2 :5001 +OK");
    }

    let mut full = nearly_full("noeviction");
    full.run("setrange more 5000 x");
    assert!(full.eval(&script).starts_with("-OOM"));
    assert!(full.run("fcall f 0").starts_with("-OOM"));
    assert!(full.run("multi; fcall f 0; exec").starts_with("*1 -OOM"));
}

#[test]
fn expired_keys_make_room() {
    let mut replica = Replica::new();
    replica.quota_bytes = 100_000;
    replica.run("setrange big 100000 x; pexpire big 5");
    assert_eq!(replica.run("set more 1"), OVER_QUOTA);
    replica.now_ms += 6;
    assert_eq!(replica.run("set more 1"), "+OK");
}

#[test]
fn at_the_hard_limit_nothing_grows() {
    let mut replica = Replica::new();
    replica.quota_bytes = 100_000;
    replica.run("sadd set a; xadd jobs 1-1 f v; xgroup create jobs g 0; setrange big 6000000 x");
    // Its first write would let it finish.
    let script =
        "redis.call('del', 'nothing') for i = 1, 100 do redis.call('append', i, string.rep('x', 1e6)) end";
    assert!(replica.eval(script).starts_with(OVER_QUOTA));
    let used = replica.used_memory();
    assert!(used < 20 << 20, "{used}");
    for command in [
        "rename big longer",
        "smove set other a",
        "xreadgroup group g ann streams jobs >",
        "xautoclaim jobs g ann 0 0",
        "script load return",
        "subscribe news",
        "watch key",
        "blpop list 0",
    ] {
        assert_eq!(replica.run(command), OVER_QUOTA, "{command}");
    }
    assert_eq!(replica.used_memory(), used);
    assert_eq!(replica.run("flushall; set key 1"), "+OK +OK");
}

#[test]
fn a_short_command_is_judged_by_what_it_adds_from_version_7_on() {
    // 24 MB fit below the hard limit, and 48 MB do not.
    let with_bitmap = |version| {
        let mut replica = Replica::at(version);
        replica.quota_bytes = 25_000_000;
        assert_eq!(replica.run("setbit bits 191999999 1"), ":0");
        replica
    };
    for (command, fits) in [
        ("setbit bits 192000000 1", true),
        ("setrange bits 24000000 x", true),
        ("bitfield bits set u8 #24000000 1", true),
        ("bitop not bits bits", true),
        ("setbit bits 383999999 1", false),
        ("setrange other 24000000 x", false),
        ("bitfield other get u8 0 incrby u8 #24000000 1", false),
        ("bitop not other bits", false),
        ("copy bits other", false),
        ("copy bits bits db 1", false),
    ] {
        let call = format!("return redis.call('{}')", command.replace(' ', "', '"));
        // A table as a key makes a script leave the log.
        let long = format!("local t = {{[{{}}] = 1}} {call}");
        for way in [Vec::from_iter(command.split(' ')), vec!["eval", &call, "0"], vec!["eval", &long, "0"]] {
            let mut replica = with_bitmap(Version(7));
            let reply = replica.run_batch(batch(client(1, 1), std::slice::from_ref(&way)));
            assert_eq!(reply.starts_with("-OOM"), !fits, "{way:?}: {reply}");
            assert!(replica.used_memory() < 25_000_000, "{way:?}");
        }
        assert!(!with_bitmap(Version(6)).run(command).starts_with('-'), "{command}");
        let unchecked = format!("config set althing-check-growth no; {command}");
        assert!(!with_bitmap(Version(7)).run(&unchecked).contains('-'), "{command}");
    }
    assert!(Replica::at(Version(6)).run("config set althing-check-growth no").starts_with("-ERR Unknown"));
}

#[test]
fn from_version_8_on_growth_is_checked_whatever_was_set() {
    let mut replica = Replica::at(Version(7));
    replica.quota_bytes = 1 << 20;
    assert_eq!(replica.run("config set althing-check-growth no"), "+OK");
    replica.raise(Version(8));
    assert!(replica.run("setrange large 100000000 x").starts_with("-OOM"));
    assert_eq!(replica.run("setrange small 100 x"), ":101");
    assert!(replica.run("config get althing-check-growth").contains("yes"));
    assert!(replica.run("config set althing-check-growth no").contains("cannot be turned off"));
    assert_eq!(replica.run("config set althing-check-growth yes"), "+OK");
}

#[test]
fn a_stored_result_is_judged_by_what_it_adds_from_version_7_on() {
    let filled = |version, add: &str| {
        let mut replica = Replica::at(version);
        replica.eval(&format!("for i = 1, 20 do redis.call({add}, i .. string.rep('x', 1e6)) end"));
        replica.quota_bytes = replica.used_memory() + 10_000;
        replica
    };
    let (set, places) = ("'sadd', 'from'", "'geoadd', 'from', 1, 1");
    for (add, command) in [
        (set, "sunionstore target from"),
        (set, "sort from alpha store target"),
        (places, "zunionstore target 1 from"),
        (places, "zrangestore target from 0 -1"),
        (places, "geosearchstore target from fromlonlat 1 1 byradius 1 km"),
    ] {
        let mut replica = filled(Version(7), add);
        assert!(replica.run(command).starts_with("-OOM"), "{command}");
        // A long script's other writes reach the log, and the refused one does not.
        let call = format!("redis.pcall('{}')", command.replace(' ', "', '"));
        let script = format!("local t = {{[{{}}] = 1}} {call} redis.call('incr', 'n') return {call}");
        assert!(replica.eval(&script).starts_with("-OOM"), "{command}");
        assert_eq!(replica.run("exists target; incr n"), ":0 :2", "{command}");
        assert_eq!(replica.run(&command.replace("target", "from")), ":20", "it replaces as much");
        assert_eq!(filled(Version(6), add).run(command), ":20");
    }
    let unchecked = "config set althing-check-growth no; sunionstore target from";
    assert_eq!(filled(Version(7), set).run(unchecked), "+OK :20");
}

#[test]
fn scripts_libraries_and_clients_are_counted_until_they_are_gone() {
    let (mut replica, long) = (Replica::new(), "x".repeat(10_000));
    let (empty, sender) = (replica.used_memory(), client(1, 1));
    let (script, library) = (
        format!("--{long}"),
        format!("#!lua name=lib\nredis.register_function('f', function() end) --{long}"),
    );
    for command in [
        vec!["script", "load", &script],
        vec!["function", "load", &library],
        vec!["subscribe", &long, &long],
        vec!["watch", &long],
        vec!["blpop", &long, "0"],
    ] {
        let before = replica.used_memory();
        replica.run_batch(batch(sender, std::slice::from_ref(&command)));
        assert!(replica.used_memory() > before + 10_000, "{}", command[0]);
        assert_eq!(replica.restored().used_memory(), replica.used_memory(), "{}", command[0]);
    }
    replica.apply(&Request::Disconnect(sender));
    replica.run("script flush; function flush");
    assert_eq!(replica.used_memory(), empty);
}

#[test]
fn what_is_remembered_of_one_client_fits_a_peer_frame() {
    let mut replica = Replica::new();
    let names = ["a", "b", "c", "d"].map(|letter| letter.repeat(13 << 20));
    let mut run =
        |sender, args| replica.apply(&Request::Batch(batch(sender, &[args]))).replies.starts_with(b"-ERR");
    assert!(!run(client(1, 1), vec!["subscribe", &names[0]]));
    assert!(!run(client(1, 1), vec!["ssubscribe", &names[1]]));
    assert!(!run(client(1, 1), vec!["watch", &names[2]]));
    assert!(run(client(1, 1), vec!["subscribe", &names[3]]));
    assert!(run(client(1, 1), vec!["watch", &names[3]]));
    assert!(run(client(1, 1), vec!["blpop", &names[3], "0"]));
    assert!(!run(client(1, 2), vec!["watch", &names[3]]));
}
