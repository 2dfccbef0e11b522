//! A request that changes nothing is answered beside the log, with the reply that the log would give.

use std::sync::Arc;

use redis_machine::{Batch, Error, Interpreter, ReadLimit, Rights, TooLong};
use types::Rng;

use crate::replica::{Replica, batch, client, lines, text};

const LIMIT: ReadLimit =
    ReadLimit { reply_bytes: 1 << 20, scanned_bytes: Some(1 << 20), refuse: || Error::SYNTAX };

const SETUP: &str = "set text a; set timed a px 5000; rpush list a; sadd set a; zadd zset 1 a; hset hash a 1; \
    xgroup create stream g $ mkstream; xgroup createconsumer stream g c";

const POLL: &str = "local job = redis.call('zrangebyscore', KEYS[1], 0, 5)[1] \
    if job then redis.call('zrem', KEYS[1], job) else redis.call('del', 'none') end return job";

/// Each command that has a trial. `K` is any key, `V` any value, and `N` any number.
const FORMS: &[&str] = &[
    "set K V nx",
    "set K V xx px N",
    "set K V nx get",
    "set K V xx get",
    "set K V ifeq V",
    "set K V ifne V get",
    "set K V ifdeq V",
    "setnx K V",
    "msetnx K V K V",
    "msetnx K V K",
    "getdel K",
    "getex K ex N",
    "delifeq K V",
    "delex K",
    "delex K ifne V",
    "del K K",
    "unlink K",
    "expire K N nx",
    "pexpire K N gt",
    "expireat K N xx",
    "pexpireat K N V",
    "persist K",
    "lpop K",
    "rpop K N",
    "lpop K N N",
    "lpushx K V",
    "rpushx K V",
    "lmpop 2 K K left count N",
    "rpoplpush K K",
    "lmove K K left right",
    "lmove K K left V",
    "lrem K N V",
    "ltrim K N N",
    "sadd K V V",
    "srem K V V",
    "spop K",
    "spop K N",
    "hsetnx K V V",
    "hdel K V V",
    "zadd K N V",
    "zadd K xx ch N V N V",
    "zadd K gt N V",
    "zadd K nx incr N V",
    "zrem K V V",
    "zpopmin K",
    "zpopmax K N",
    "zmpop 2 K K min",
    "zremrangebyscore K N N",
    "zremrangebyrank K N N",
    "zremrangebylex K [b +",
    "xreadgroup group g c count N streams K >",
    "xreadgroup group g V streams K K > >",
    "xreadgroup group g c streams K 0",
    "multi; hgetall K; rpop K; ttl K; exec",
];

/// The reply beside the log, if the forecast allows an attempt and the attempt succeeds.
fn tried(replica: &Replica, batch: &Batch) -> Option<String> {
    let reader = replica.reader();
    let state = reader.lock();
    if !state.may_change_nothing(batch, replica.now_ms) {
        return None;
    }
    let outcome = state.try_within(batch, replica.now_ms, 0, LIMIT, Some(&mut Interpreter::quick()))?;
    Some(text(&outcome.ok()?.replies))
}

fn try_lines(replica: &Replica, commands: &str) -> Option<String> {
    tried(replica, &lines(client(1, 1), commands))
}

fn filled() -> Replica {
    let mut replica = Replica::new();
    replica.run(SETUP);
    replica
}

fn draw(form: &str, rng: &mut Rng) -> String {
    let mut words = Vec::new();
    for word in form.split(' ') {
        let (word, end) = word.strip_suffix(';').map_or((word, ""), |word| (word, ";"));
        let choices: &[&str] = match word {
            "K" => &["none", "none", "none", "text", "timed", "list", "set", "zset", "hash", "stream"],
            "V" => &["a", "b", "c"],
            "N" => &["0", "1", "2", "-1", "x"],
            _ => &[word],
        };
        words.push(format!("{}{end}", choices[rng.below(choices.len() as u64) as usize]));
    }
    words.join(" ")
}

#[test]
fn a_trial_answers_as_the_log_does_and_only_if_no_key_changes() {
    let mut rng = Rng::new(1);
    let mut answered = 0;
    for form in FORMS {
        let mut replica = filled();
        for _ in 0..100 {
            let commands = draw(form, &mut rng);
            let request = Batch { is_resp3: rng.below(2) == 0, ..lines(client(1, 1), &commands) };
            let Some(reply) = tried(&replica, &request) else { continue };
            let changes = replica.reader().changes();
            assert_eq!(reply, replica.run_batch(request), "{commands}");
            assert_eq!(replica.reader().changes(), changes, "{commands}");
            answered += 1;
        }
    }
    assert!(answered > 1_000, "only {answered} trials gave an answer");
}

#[test]
fn the_polls_of_workers_and_locks_need_no_entry() {
    let replica = filled();
    for (commands, reply) in [
        ("rpop none", "$-1"),
        ("rpoplpush none list", "$-1"),
        ("zpopmin none", "*0"),
        ("zremrangebyscore zset 5 9", ":0"),
        ("xreadgroup group g c streams stream >", "*-1"),
        ("set text b nx px 100", "$-1"),
        ("del none; get text", ":0 $1 a"),
        ("multi; hlen hash; ttl hash; exec", "*2 :1 :-1"),
    ] {
        assert_eq!(try_lines(&replica, commands).as_deref(), Some(reply), "{commands}");
    }
    for commands in ["rpop list", "del none; incr none", "multi; get text; del text; exec", "brpop none 1"] {
        assert_eq!(try_lines(&replica, commands), None, "{commands}");
    }
}

#[test]
fn the_log_decides_whatever_could_refuse_a_write() {
    let mut replica = filled();
    let denied = Batch { rights: Some(Rights::default()), ..lines(client(1, 1), "del none") };
    assert_eq!(tried(&replica, &denied), None);

    replica.run("watch text");
    assert_eq!(try_lines(&replica, "multi; get text; exec"), None);
    replica.run("unwatch");
    assert!(try_lines(&replica, "multi; get text; exec").is_some());

    assert!(try_lines(&replica, "setnx timed b").is_some());
    replica.now_ms += 5_001;
    assert_eq!(try_lines(&replica, "setnx timed b"), None, "the lock has expired");

    replica.run("config set maxmemory 1");
    assert_eq!(try_lines(&replica, "setnx text b"), None);
    assert_eq!(replica.read("del none", replica.now_ms), None, "a mirror only reads");
}

#[test]
fn a_script_is_tried_unless_its_last_run_needed_the_log() {
    let mut replica = Replica::new();
    let poll = batch(client(1, 1), &[vec!["eval", POLL, "1", "due"]]);
    let is_forecast = |replica: &Replica| replica.reader().lock().may_change_nothing(&poll, replica.now_ms);
    assert_eq!(tried(&replica, &poll), None, "the log has to store it first");
    replica.run_batch(poll.clone());
    assert_eq!(tried(&replica, &poll).as_deref(), Some("$-1"));

    replica.run("zadd due 1 a 2 b");
    assert_eq!(tried(&replica, &poll), None);
    for job in ["$1 a", "$1 b", "$-1"] {
        assert!(!is_forecast(&replica), "a script that writes runs once");
        assert_eq!(replica.run_batch(poll.clone()), job);
    }
    assert_eq!(tried(&replica, &poll).as_deref(), Some("$-1"));
}

#[test]
fn a_script_that_catches_the_error_of_its_write_is_logged_all_the_same() {
    let mut replica = Replica::new();
    let script = "redis.pcall('incr', 'n') return 1";
    replica.run_batch(batch(client(1, 1), &[vec!["script", "load", script]]));
    assert_eq!(tried(&replica, &batch(client(1, 1), &[vec!["eval", script, "0"]])), None);
}

#[test]
fn a_script_that_may_write_is_logged_whatever_it_draws_at_random() {
    let mut replica = filled();
    for draw in ["math.random()", "#redis.call('srandmember', 'set')"] {
        let script = format!("if {draw} < 0 then redis.call('incr', 'n') end return 1");
        let [call, read_only] =
            ["eval", "eval_ro"].map(|name| batch(client(1, 1), &[vec![name, &script, "0"]]));
        replica.run_batch(batch(client(1, 1), &[vec!["script", "load", &script]]));
        assert_eq!(tried(&replica, &call), None, "{draw}");
        replica.run_batch(call.clone());
        assert!(!replica.reader().lock().may_change_nothing(&call, replica.now_ms), "{draw}");
        assert_eq!(tried(&replica, &read_only).as_deref(), Some(":1"));
    }
}

#[test]
fn a_long_script_that_only_reads_runs_on_a_copy() {
    let mut replica = Replica::new();
    let call = batch(client(1, 1), &[vec!["eval", "for _ = 1, 1e6 do end return 1", "0"]]);
    replica.run_batch(call.clone());
    let reader = replica.reader();
    let state = reader.lock();
    let run = |mut interpreter| state.try_within(&call, 0, 0, LIMIT, Some(&mut interpreter));
    assert!(state.has_script_that_may_write(&call));
    assert_eq!(run(Interpreter::quick()), Some(Err(TooLong)));
    assert_eq!(run(Interpreter::until(Arc::default())).unwrap().unwrap().replies, b":1\r\n");
    assert!(state.may_change_nothing(&call, 0));
}

#[test]
fn a_script_that_only_polls_is_not_evicted_by_newer_ones() {
    let mut replica = Replica::new();
    let poll = batch(client(1, 1), &[vec!["eval", "return 0", "0"]]);
    let mut logged = 0;
    for number in 1..=1_200 {
        if tried(&replica, &poll).is_none() {
            replica.run_batch(poll.clone());
            logged += 1;
        }
        replica.eval(&format!("return {number}"));
        assert_eq!(replica.run("script exists 06d3d9b2060dd51343d5f19f0e531f15c507e3d1"), "*1 :1");
    }
    assert!(logged <= 12, "{logged} polls were logged");
}

#[test]
fn a_consumer_that_polls_is_logged_once_a_second_and_never_looks_idle() {
    let mut replica = filled();
    let poll = "xreadgroup group g c streams stream >";
    replica.now_ms += 900;
    assert!(try_lines(&replica, poll).is_some());
    let here = replica.read("xinfo consumers stream g", replica.now_ms).unwrap();
    assert!(here.contains("idle :0 "), "{here}");
    assert!(replica.run("xinfo consumers stream g").contains("idle :900 "), "every replica answers alike");

    replica.now_ms += 100;
    assert_eq!(try_lines(&replica, poll), None);
}
