//! What a command does before and after the version that changed it.

use redis_machine::{Acl, Batch, EventKind, Interpreter, ReadLimit, Rights};
use state_machine::Version;

use crate::replica::{Replica, batch, client, lines, text};

/// With a factor of 0, each use adds 1 to the frequency of 5 that a new key has.
const HOT_KEY: &str =
    "config set maxmemory-policy allkeys-lfu lfu-log-factor 0; set k 1; get k; get k; sadd s m";

#[test]
fn an_overwritten_key_keeps_its_frequency_from_version_2_on() {
    for (version, expected) in [(Version(1), ":5"), (Version(2), ":8")] {
        for overwrite in ["set k 2", "mset k 2", "sunionstore k s"] {
            assert_eq!(frequency_after(version, overwrite), expected, "{overwrite} in version {version}");
        }
    }
}

#[test]
fn a_key_that_takes_the_place_of_another_does_not_inherit_its_frequency() {
    for replacement in ["del k; set k 2", "copy s k replace", "rename s k"] {
        assert_eq!(frequency_after(Version(2), replacement), ":5", "{replacement}");
    }
}

#[test]
fn answers_are_those_of_redis_7_4_from_version_3_on() {
    let setup = "zadd a inf m; zadd b -inf m 0 n; zunionstore union 3 a b a; zinterstore common 2 a a weights 1 0; xgroup create x g 0 mkstream; \
        xadd x 1-1 f v; xreadgroup group g c streams x >";
    for (command, [before, after]) in [
        ("zscore union m", ["$3 inf", "$1 0"]),
        ("zscore common m", ["$3 inf", "$1 0"]),
        ("bitfield k get I8 0", ["*1 :0", "Invalid bitfield type"]),
        ("xinfo consumers x g", ["*1 *6", "$8 inactive :0"]),
        ("eval return(redis.REDIS_VERSION) 0", ["7.0.15", "7.4.0"]),
    ] {
        for (version, expected) in [(Version(2), before), (Version(3), after)] {
            let mut replica = Replica::at(version);
            replica.run(setup);
            let reply = replica.restored().run(command);
            assert!(reply.contains(expected), "{command} in version {version}: {reply}");
        }
    }
}

#[test]
fn results_are_those_of_redis_7_4_from_version_4_on() {
    const REFUSED: &str = "not allowed";
    let setup = "zadd z 19.99 m; rpush l a; sadd s a; hset h f v; hexpire h 99 fields 1 f; xgroup create x g 0 mkstream; \
        xadd x 1-1 f v; xadd x 2-1 f v; xadd x 3-1 f v";
    for (commands, [before, after]) in [
        ("zscore z m", ["19.989999999999998", "$5 19.99"]),
        ("zscan z 0", ["19.989999999999998", "$5 19.99"]),
        ("eval return{double=0.1} 0", ["0.10000000000000001", "$3 0.1"]),
        ("eval redis.call('set','k',0.1) 0; get k", ["0.10000000000000001", "$3 0.1"]),
        ("eval redis.call('set','k',redis.call('zscore','z','m')) 0; strlen k", [":18", ":5"]),
        ("eval return{redis.call('blpop','l',0),redis.call('blpop','l',0)} 0", [REFUSED, "$1 a $-1"]),
        ("eval return(redis.call('bzpopmin','z',0)) 0", [REFUSED, "$1 m"]),
        ("eval return(redis.call('xread','block',0,'streams','x','$')) 0", [REFUSED, "$-1"]),
        ("eval return(redis.call('waitaof',0,1,0)) 0", [REFUSED, "*2 :0 :0"]),
        ("eval return(redis.call('incrby','n',-tonumber(ARGV[1]))) 0 0", ["not an integer", ":0"]),
        ("eval return(type(os.clock())) 0", ["nonexistent global", "number"]),
        ("xautoclaim x g c 0 0; xinfo groups x", ["consumers :0", "consumers :1"]),
        ("xclaim x g c 0 1-1; xinfo groups x", ["consumers :0", "consumers :1"]),
        ("xreadgroup group g c count 1 streams x >; xtrim x maxlen 1; xinfo groups x", ["lag :2", "lag :1"]),
        ("xack x other bad", ["Invalid stream ID", ":0"]),
        ("xdel missing bad", ["Invalid stream ID", ":0"]),
        ("bitcount missing 0", [":0", "syntax error"]),
        ("set b abc; bitpos b 1 -10 -20", [":-1", ":1"]),
        ("zadd z 1e-400 tiny", [":1", "not a valid float"]),
        ("zadd z 0.0e5 zero", [":1", ":1"]),
        ("incrbyfloat f 5e-324", ["0.000000", "$1 0"]),
        ("bitpos missing 0 a", [":0", "not an integer"]),
        ("config set set-max-listpack-entries 0; object encoding s", ["Unknown option", "+OK $9 hashtable"]),
        ("object encoding s", ["hashtable", "listpack"]),
        ("object encoding l", ["quicklist", "listpack"]),
        ("object encoding h", ["$8 listpack", "listpackex"]),
    ] {
        for (version, expected) in [(Version(3), before), (Version(4), after)] {
            let mut replica = Replica::at(version);
            replica.run(setup);
            let reply = replica.run(commands);
            assert!(reply.contains(expected), "{commands} in version {version}: {reply}");
            assert_eq!(replica.restored().digest(), replica.digest());
        }
    }
}

#[test]
fn a_string_grows_only_to_a_lowered_bulk_length_from_version_8_on() {
    for (version, is_refused) in [(Version(7), false), (Version(8), true)] {
        for growth in
            ["setrange k 1048576 x", "append k x", "setbit k 8388608 1", "bitfield k set u8 8388608 1"]
        {
            let mut replica = Replica::at(version);
            assert_eq!(
                replica.run("config set proto-max-bulk-len 1mb; setrange k 1048575 x"),
                "+OK :1048576"
            );
            let reply = replica.run(growth);
            assert_eq!(
                reply.contains("proto-max-bulk-len"),
                is_refused,
                "{growth} in version {version}: {reply}"
            );
        }
    }
}

#[test]
fn a_read_beside_the_log_prints_scores_as_its_version_does() {
    for (version, expected) in [(Version(3), "$19 0.10000000000000001"), (Version(4), "$3 0.1")] {
        let mut replica = Replica::at(version);
        let script = "return redis.call('zscore', 'z', 'm')";
        replica.run("zadd z 0.1 m");
        replica.eval(script);
        assert_eq!(replica.read("zscore z m", replica.now_ms).unwrap(), expected);
        let limit = ReadLimit { reply_bytes: usize::MAX, scanned_bytes: None, refuse: || unreachable!() };
        let (reader, call) = (replica.reader(), batch(client(1, 1), &[vec!["eval_ro", script, "0"]]));
        let outcome = reader.lock().read_within(&call, 0, 0, limit, Some(&mut Interpreter::quick()));
        let outcome = outcome.unwrap().unwrap();
        assert_eq!(text(&outcome.replies), expected);
        assert!(outcome.script_reads.keys().unwrap().eq([b"z"]));
    }
}

#[test]
fn a_blocked_group_read_fails_like_a_new_one_from_version_4_on() {
    for (change, [before, after]) in
        [("del x", ["-UNBLOCKED", "-NOGROUP"]), ("set x v", ["-UNBLOCKED", "-WRONGTYPE"])]
    {
        for (version, expected) in [(Version(3), before), (Version(4), after)] {
            let mut replica = Replica::at(version);
            replica.run_as(
                client(1, 2),
                "xgroup create x g $ mkstream; xreadgroup group g c block 0 streams x >",
            );
            replica.run(change);
            let [EventKind::Served(_, reply)] = &replica.events[..] else { panic!("{:?}", replica.events) };
            assert!(text(reply).starts_with(expected), "{change} in version {version}: {}", text(reply));
        }
    }
}

#[test]
fn whoever_may_ask_for_the_master_hears_sentinels_events_from_version_8_on() {
    let with_rules = |rules: &'static str| {
        let (mut rights, mut acl) = (Rights::default(), Acl::default());
        rules.split(' ').for_each(|rule| acl.add_rule(&rule.into()));
        rights.acl = Some(acl);
        rights
    };
    let is_allowed = |version, rights: &Rights, command| {
        let batch = Batch { rights: Some(rights.clone()), ..lines(client(1, 1), command) };
        !Replica::at(Version(version)).run_batch(batch).contains("NOPERM")
    };
    let events = ["subscribe +switch-master -sdown", "psubscribe switch-master [-+]sdown +slave"];
    let others = [
        "subscribe +sdown news",
        "subscribe +4930123",
        "subscribe [-+]sdown",
        "psubscribe *",
        "psubscribe +*",
        "ssubscribe +sdown",
        "publish +switch-master forged",
    ];
    for rights in [Rights::default(), with_rules("+@all &own"), with_rules("-@all +sentinel")] {
        for command in events {
            assert!(is_allowed(8, &rights, command) && !is_allowed(7, &rights, command), "{command}");
        }
        others.into_iter().for_each(|command| assert!(!is_allowed(8, &rights, command), "{command}"));
    }
    assert!(is_allowed(8, &with_rules("+@all &own"), "subscribe own +sdown"));
    assert!(!is_allowed(8, &with_rules("+@all -sentinel"), events[0]));
}

fn frequency_after(version: Version, commands: &str) -> String {
    let mut replica = Replica::at(version);
    replica.run(HOT_KEY);
    replica.run(commands);
    replica.run("object freq k")
}
