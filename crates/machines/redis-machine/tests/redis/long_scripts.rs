//! Scripts that outlast their budget in the log.

use std::sync::Arc;

use redis_machine::{Access, Batch, KeyRange, Refusal, Request, Rights, Route, SCRIPT_LEASE_MS, flag, table};
use state_machine::{Header, Snapshot, Space, StateMachine, Version};
use types::Rng;

use crate::determinism::{FILL, random_command};
use crate::replica::{Replica, batch, client, lines, text};

/// Leaves the log at once, since a table is used as a key.
const LEAVE: &str = "local t = {[{}] = 1}";

#[test]
fn an_endless_script_gets_busy_is_killed_and_leaves_nothing() {
    let mut replica = Replica::new();
    replica.run_as(client(1, 2), "set k old; subscribe news");
    let id = hold(
        &mut replica,
        "redis.call('set', 'k', 'new') redis.call('publish', 'news', 1) while true do end",
    );
    assert_eq!(replica.events, []);
    assert_eq!(replica.read("get k", replica.now_ms).as_deref(), Some("$3 old"));
    assert_eq!(replica.apply(&Request::Batch(lines(client(2, 1), "del k"))).refusal, Some(Refusal::Held));
    let script = replica.reader().lock().long_script(id).unwrap();

    replica.now_ms += 5_000;
    replica.apply(&Request::Script(redis_machine::ScriptStep { id, ..Default::default() }));
    assert_eq!(replica.read("get k", replica.now_ms), None);
    assert!(replica.run("del k").starts_with("-BUSY"));
    assert!(replica.run("multi; del k; exec").starts_with("-EXECABORT"));
    assert_eq!(replica.run("script kill; get k"), "+OK $3 old");

    assert!(replica.reader().lock().interruption(id).0.contains("killed by user"));
    assert!(!replica.reader().lock().has_lapsed(id));
    let late = script.run(Arc::new(true.into())).steps.remove(0);
    assert!(replica.apply(&Request::Script(late)).refusal.is_some());
}

#[test]
fn every_kind_of_endless_work_leaves_the_log() {
    for work in [
        "table.insert(q, table.remove(q, 1))",
        "table.concat(q)",
        "s:upper()",
        "s = s .. s",
        "redis.call('scan', 0, 'count', 1000)",
        "redis.call('setrange', 'k', 1e6, 1) redis.call('del', 'k')",
        "pcall(function() while true do end end)",
    ] {
        let setup = "local q, s = {}, string.rep('x', 1e5) for i = 1, 5000 do q[i] = i end";
        hold(&mut Replica::new(), &format!("{setup} while true do {work} end"));
    }
}

#[test]
fn operators_are_charged_by_the_length_of_their_strings() {
    for work in
        ["local _ = s .. 'y'", "local _ = s < s", "local _ = s >= s", "table.sort({s, s})", "pcall(error, s)"]
    {
        let script = |len| format!("local s = ('x'):rep({len}) for i = 1, 100 do {work} end return 1");
        let mut replica = Replica::new();
        let short = batch(client(1, 1), &[vec!["eval", &script(100), "0"]]);
        assert_eq!(replica.apply(&Request::Batch(short)).refusal, None, "{work}");
        let id = hold(&mut replica, &script(100_000));
        assert_eq!(text(&replica.run_detached(id).outcome.replies), ":1");
    }
}

#[test]
fn long_keys_are_ordered_as_in_redis_and_in_version_1_as_released() {
    let script = "local t, order = {}, '' for i = 1, 9 do t[('x'):rep(90) .. i .. 'x'] = i end
        for _, i in pairs(t) do order = order .. i end return order";
    assert_eq!(Replica::new().eval(script), "$9 526349817");
    assert_eq!(Replica::at(Version::BASE).eval(script), "$9 987653124");
}

#[test]
fn only_its_owner_or_a_writer_of_all_keys_kills_a_script() {
    let by_writer_from = |start: &'static str, commands| {
        let mut rights = Rights::default();
        rights.grant(Access::Write, KeyRange { start: start.into(), end: None });
        Batch { rights: Some(rights), ..lines(client(1, 1), commands) }
    };
    let mut replica = Replica::new();
    replica.run("config set busy-reply-threshold 0");
    for killer in ["owner", ""] {
        replica.apply(&Request::Batch(by_writer_from("owner", "eval return{[{}]=1} 0")));
        assert!(replica.run_batch(by_writer_from("other", "script kill")).starts_with("-NOPERM"));
        assert_eq!(replica.run_batch(by_writer_from(killer, "script kill")), "+OK");
    }
}

#[test]
fn a_hold_whose_runner_is_silent_lapses_and_its_writes_are_refused() {
    let mut replica = Replica::new();
    let id = hold(&mut replica, &format!("redis.call('set', 'k', 'late') {LEAVE}"));
    let mut run = replica.run_detached(id);
    replica.now_ms += SCRIPT_LEASE_MS + 1;
    replica.apply(&Request::Tick);
    assert!(replica.reader().lock().hold().is_some(), "nobody needs the shard yet");
    assert_eq!(replica.run("set k new"), "+OK");
    assert!(replica.reader().lock().has_lapsed(id));
    assert!(replica.apply(&Request::Script(run.steps.remove(0))).refusal.is_some());
    assert_eq!(replica.run("get k"), "$3 new");
}

#[test]
fn writes_in_several_entries_appear_at_once_and_as_the_script_saw_them() {
    let mut replica = Replica::new();
    replica.run("sadd s a b c d e f g h i j k l m n o p; set lock 1 px 10");
    let script = format!(
        "{LEAVE} for i = 1, 5 do redis.call('set', i, string.rep('x', 5e5)) end redis.call('persist', 'lock')
        redis.call('srandmember', 's') redis.call('spop', 's', 8) return redis.call('smembers', 's')"
    );
    let id = hold(&mut replica, &script);
    let run = replica.run_detached(id);
    assert!(run.steps.len() > 1);
    for step in run.steps {
        assert_eq!(replica.read("dbsize", 0).as_deref(), Some(":2"));
        let digest = replica.digest();
        replica = replica.restored();
        assert_eq!(replica.digest(), digest);
        replica.now_ms += 1_000;
        replica.apply(&Request::Tick);
        replica.apply(&Request::Script(step));
    }
    assert_eq!(replica.run("dbsize"), ":7");
    assert_eq!(replica.run("smembers s"), text(&run.outcome.replies));
}

#[test]
fn a_transaction_around_a_long_script_runs_once_and_serves_those_who_wait() {
    let (mut replica, script) =
        (Replica::new(), format!("server.call('rpush', 'q', 'job') {LEAVE} return redis.call('incr', 'n')"));
    replica.run_as(client(1, 2), "blpop q 0");
    let incr = || vec!["incr", "n"];
    let commands = [incr(), vec!["multi"], incr(), vec!["eval", &script, "0"], incr(), vec!["exec"], incr()];
    assert_eq!(replica.run_batch(batch(client(1, 1), &commands)), ":1 *3 :2 :3 :4 :5");
    replica.apply(&Request::KeepAlive(client(1, 2).origin));
    assert!(
        matches!(&replica.events[..], [redis_machine::EventKind::Served(_, reply)] if text(reply).ends_with("job"))
    );
}

#[test]
fn any_commands_are_undone() {
    let specs =
        table().specs().iter().filter(|spec| spec.route() != Route::FrontEnd && !spec.has(flag::NO_SCRIPT));
    let (specs, mut rng): (Vec<_>, _) = (specs.collect(), Rng::new(3));
    let mut replica = Replica::new();
    replica.run("config set maxmemory-policy allkeys-lfu busy-reply-threshold 0");
    let edits =
        ["setbit string 3 0", "append string x", "setrange string 1 abc", "bitfield string set u8 #1 7"];
    for _ in 0..300 {
        replica.run(&format!("flushall; {FILL}; set missing 1 px 1"));
        replica.now_ms += 2;
        let before = keys(&replica);
        let mut commands = vec![vec!["multi"], rng.pick(&edits).unwrap().split(' ').collect()];
        commands.extend((0..30).map(|_| random_command(&mut rng, &specs)));
        commands.extend([vec!["eval", LEAVE, "0"], vec!["exec"]]);
        replica.apply(&Request::Batch(batch(client(1, 1), &commands)));
        assert_eq!(replica.run("script kill"), "+OK");
        assert_eq!(keys(&replica), before, "{commands:?}");
        assert_eq!(replica.used_memory(), replica.restored().used_memory());
    }
}

#[test]
fn buffers_outside_of_lua_count_and_a_script_out_of_memory_leaves_nothing() {
    for eater in [
        "local function f(n) return #string.gsub(('p'):rep(100) .. 'i', '.', function(c) return c == 'p' and part or n > 0 and f(n - 1) end) end f(3)",
        "local reply = {} for i = 1, 300 do reply[i] = part end return reply",
    ] {
        let mut replica = Replica::new();
        let reply = replica.eval(&format!("redis.call('set', 'k', 1) local part = ('x'):rep(1e6) {eater}"));
        assert_eq!(reply, "-ERR Script killed: it exceeded its memory limit of 256 MiB");
        assert_eq!(replica.run("exists k"), ":0");
    }
}

#[test]
fn scripts_from_eval_are_evicted_before_keys_and_loaded_ones_never() {
    let mut replica = Replica::new();
    let loaded = replica.run("script load return(1)").split_off(4);
    replica.run("set k v");
    (0..600).for_each(|number| drop(replica.eval(&format!("return {number}"))));
    assert_eq!(replica.reader().lock().statistics().scripts, 501);
    let mut restored = replica.restored();
    for replica in [&mut replica, &mut restored] {
        replica.run("config set maxmemory 30000 maxmemory-policy allkeys-lru");
        assert_eq!(replica.run(&format!("get k; evalsha {loaded} 0")), "$1 v :1");
    }
    assert_eq!(replica.digest(), restored.digest());
}

fn hold(replica: &mut Replica, script: &str) -> u64 {
    let outcome = replica.apply(&Request::Batch(batch(client(1, 1), &[vec!["eval", script, "0"]])));
    let Some(Refusal::LongScript(id)) = outcome.refusal else {
        panic!("{script}: {}", text(&outcome.replies))
    };
    id
}

/// The records of the keys.
fn keys(replica: &Replica) -> Vec<bytes::Bytes> {
    let snapshot = replica.applier.machine().snapshot(&Header::default()).expect("in memory");
    let records = snapshot.records(None).expect("in memory").flatten();
    records.filter(|record| record.space == Space(6)).map(|record| record.value).collect()
}

#[test]
fn a_long_script_sees_the_bits_that_it_has_set_as_a_short_one_does() {
    const COMMANDS: [&str; 14] = [
        "'bitcount', 'b', 0, 9",
        "'getrange', 'b', 0, 3",
        "'setbit', 'b', 800000, 1",
        "'setbit', 'b', 1, 2",
        "'expire', 'b', 99",
        "'expire', 'b', -1",
        "'strlen', 'b'",
        "'rename', 'b', 'c'",
        "'copy', 'c', 'b', 'replace'",
        "'copy', 'b', 'b', 'db', 1, 'replace'",
        "'swapdb', 0, 1",
        "'select', 0",
        "'select', 1",
        "'bitfield', 'b', 'incrby', 'u8', 0, 1",
    ];
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let mut call = |_| match rng.below(4) {
            0 => COMMANDS[rng.below(COMMANDS.len() as u64) as usize].to_owned(),
            1 => format!("'getbit', 'b', {}", rng.below(8)),
            _ => format!("'setbit', 'b', {}, {}", rng.below(8), rng.below(2)),
        };
        let calls = Vec::from_iter((0..24).map(|number| format!("redis.pcall({})", call(number))));
        let [short, long] = ["", LEAVE].map(|prefix| {
            let mut replica = Replica::new();
            replica.run("setrange b 70000 x; setrange c 70000 y; select 1; setrange b 70000 z");
            let replies = replica.eval(&format!("{prefix} return {{{}}}", calls.join(", ")));
            (replies, replica.run("getrange b 0 0; getrange c 0 0; select 1; getrange b 0 0"))
        });
        assert_eq!(short, long, "seed {seed}");
    }
}
