//! Whatever the arguments, no command panics, and a restored replica cannot be told from one that applied everything.

use redis_machine::{Request, Route, Spec, flag, table};
use state_machine::StateMachine;
use types::Rng;

use crate::replica::{Replica, batch, client, text};

const KEYS: [&str; 8] = ["string", "list", "set", "hash", "zset", "stream", "hll", "missing"];

const NUMBERS: &str = "0 0 1 1 1 2 2 3 -1 -1 -2 10 100 1.5 -0 inf -inf 1e308 9223372036854775807 -9223372036854775808 18446744073709551615";

const WORDS: &str = "a b g c * $ > - + (1 [a 1-1 0-* 18446744073709551615-18446744073709551615 ~ = # *->a i64 u63 i1 km m nx xx gt lt ch \
    incr get ex px exat keepttl persist left right min max count limit rank maxlen minid before withscores withvalues byscore bylex rev \
    weights aggregate sum match streams group block noack mkstream entriesread force justid idle time full by store alpha desc bit byte \
    and not set incrby overflow sat fail frommember fromlonlat byradius bybox any withdist idx len replace db";

pub const FILL: &str = "set string 10; rpush list a b 1 2; sadd set a 1 2; hset hash a 1 b x; zadd zset 1 a 2 b 2 c; pfadd hll a b; \
    xadd stream * a b; xadd stream * b c; xgroup create stream g 0; xreadgroup group g c count 1 streams stream >";

pub fn random_command(rng: &mut Rng, specs: &[&'static Spec]) -> Vec<&'static str> {
    let mut pick = |words: &'static str| *rng.pick(&words.split(' ').collect::<Vec<_>>()).expect("not empty");
    let vocabulary: Vec<_> = (0..12).flat_map(|_| [pick(NUMBERS), pick(WORDS)]).collect();
    let spec = rng.pick(specs).expect("not empty");
    let mut args: Vec<_> = spec.name.split('|').collect();
    let (first, len) =
        (args.len(), u64::from(spec.arity.unsigned_abs()) + if spec.arity < 0 { rng.below(5) } else { 0 });
    while args.len() < len as usize {
        let is_key = rng.chance_ppm(if args.len() == first { 800_000 } else { 150_000 });
        args.push(rng.pick(if is_key { &KEYS } else { &vocabulary[..] }).expect("not empty"));
    }
    args
}

/// Whether the quota's hard limit stops a command: by its flags, or by its own check.
fn is_limited(command: &[&str]) -> bool {
    let spec =
        table().resolve(&command.iter().map(|arg| arg.as_bytes()).collect::<Vec<_>>()).expect("it has run");
    spec.has(flag::GROWS | flag::MAY_GROW | flag::BLOCKING)
        || spec.group == "scripting"
        || ["watch", "subscribe", "psubscribe", "ssubscribe"].contains(&spec.name)
}

#[test]
fn random_commands_give_equal_replies_events_and_digests() {
    let specs: Vec<_> = table().specs().iter().filter(|spec| spec.route() != Route::FrontEnd).collect();
    let mut rng = Rng::new(7);
    let (mut steady, mut restarted) = (Replica::new(), Replica::new());
    let mut successes = 0;
    for step in 0..20_000 {
        if step % 50 == 0 {
            assert_eq!(steady.digest(), restarted.digest(), "at step {step}");
            restarted = restarted.restored();
            assert_eq!(
                steady.run(&format!("del {}; {FILL}", KEYS.join(" "))),
                restarted.run(&format!("del {}; {FILL}", KEYS.join(" ")))
            );
        }
        let (sender, command) = (client(rng.below(2), rng.below(3)), random_command(&mut rng, &specs));
        let request = match rng.below(40) {
            0 => Request::Tick,
            1 => Request::KeepAlive(sender.origin),
            2 => Request::Disconnect(sender),
            _ => Request::Batch(batch(sender, std::slice::from_ref(&command))),
        };
        let (used, elapsed_ms) = (steady.used_memory(), rng.below(30) as i64);
        let [first, second] = [&mut steady, &mut restarted].map(|replica| {
            replica.now_ms += elapsed_ms;
            (text(&replica.apply(&request).replies), replica.events.clone())
        });
        assert_eq!(first, second, "{command:?}");
        assert_eq!(steady.used_memory(), restarted.used_memory(), "{command:?}");
        // An expiry time takes a few bytes, once for each key.
        let has_grown = steady.used_memory() > used + 64 && matches!(request, Request::Batch(_));
        assert!(!has_grown || is_limited(&command), "{command:?} takes memory above the quota");
        successes += usize::from(!first.0.starts_with('-'));
    }
    assert!(successes > 5_000, "only {successes} commands were valid");
}

#[test]
fn a_replica_that_builds_no_replies_has_the_same_state_and_events() {
    let specs: Vec<_> = table().specs().iter().filter(|spec| spec.route() != Route::FrontEnd).collect();
    let (mut rng, mut serving, mut replaying) = (Rng::new(8), Replica::new(), Replica::new());
    replaying.applier.machine_mut().reply_budget().unwrap().renew(0..=0, usize::MAX);
    for _ in 0..100 {
        let refill = format!("del {}; {FILL}", KEYS.join(" "));
        assert_eq!([serving.run(&refill).is_empty(), replaying.run(&refill).is_empty()], [false, true]);
        for _ in 0..20 {
            let commands: Vec<_> = (0..3).map(|_| random_command(&mut rng, &specs)).collect();
            let request = Request::Batch(batch(client(0, rng.below(3)), &commands));
            serving.apply(&request);
            assert!(replaying.apply(&request).replies.is_empty());
            assert_eq!(serving.events, replaying.events, "{commands:?}");
        }
        assert_eq!(serving.digest(), replaying.digest());
    }
}

#[test]
fn a_quick_read_gives_up_early_and_a_long_one_refuses_only_what_does_not_fit() {
    let mut replica = Replica::new();
    replica.run("set small 1; setrange large 9999 x");
    let copy = replica.reader().detached();
    replica.run("flushall");
    let read = |commands, scanned_bytes| {
        let limit = redis_machine::ReadLimit {
            reply_bytes: 1000,
            scanned_bytes,
            refuse: || redis_machine::Error::new("no room"),
        };
        let outcome =
            copy.lock().read_within(&crate::replica::lines(client(1, 1), commands), 0, 0, limit, None);
        outcome.unwrap().ok().map(|outcome| text(&outcome.replies))
    };
    assert_eq!(read("bitcount small; strlen large", Some(1000)).as_deref(), Some(":3 :10000"));
    assert_eq!([read("bitcount large", Some(1000)), read("get large", Some(1000))], [None, None]);
    assert_eq!(read("bitcount large; get large; get small", None).as_deref(), Some(":4 -ERR no room $1 1"));
}

#[test]
fn large_values_span_records() {
    let mut replica = Replica::new();
    replica.run("setrange string 300000 end; xgroup create stream g 0 mkstream");
    replica.eval(
        "for i = 1, 3000 do local s = string.rep('x', 100) .. i
            redis.call('rpush', 'list', s) redis.call('hset', 'hash', s, i) redis.call('zadd', 'zset', i, s) redis.call('sadd', 'set', s)
            redis.call('xadd', 'stream', '*', s, i) redis.call('xreadgroup', 'group', 'g', s, 'streams', 'stream', '>') end",
    );
    let mut restored = replica.restored();
    assert_eq!(restored.digest(), replica.digest());
    let everything = "get string; lrange list 0 -1; hgetall hash; zrange zset 0 -1; smembers set; xinfo stream stream full count 0";
    assert_eq!(restored.run(everything), replica.run(everything));
}

#[test]
fn a_snapshot_does_not_see_later_writes() {
    let mut replica = Replica::new();
    replica.run(FILL);
    let (before, checkpoint) = (replica.digest(), replica.applier.checkpoint().unwrap());
    replica.run(&format!("append string 0; {FILL}; lpop list"));
    assert_eq!(checkpoint.digest(|_| true).unwrap(), Some(before));
    assert_ne!(replica.digest(), before);
}

#[test]
fn deleting_every_key_gives_back_all_memory() {
    let used = Replica::used_memory;
    let mut replica = Replica::new();
    let empty = used(&replica);
    replica.run(&format!("{FILL}; setbit string 999 1; lmove list list left right; expire hash 9; rename set other; zpopmin zset 9"));
    assert!(used(&replica) > empty);
    replica.run(&format!("del other {}", KEYS.join(" ")));
    assert_eq!(used(&replica), empty);
}

#[test]
fn a_read_goes_through_the_log_if_only_the_local_clock_says_that_its_key_expired() {
    let mut replica = Replica::new();
    replica.run("set lock mine px 100");
    let set_ms = replica.now_ms;
    assert_eq!(replica.read("get lock", set_ms + 100).as_deref(), Some("$4 mine"));
    for read in ["get lock", "dbsize", "keys *"] {
        assert_eq!(replica.read(read, set_ms + 101), None, "{read}");
    }
    replica.now_ms += 101;
    replica.run("ping");
    assert_eq!(
        replica.read("get lock", set_ms).as_deref(),
        Some("$-1"),
        "a slow clock does not bring the key back"
    );
}
