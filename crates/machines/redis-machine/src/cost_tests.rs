//! What commands cost, in counted work: the rows that they read, the bytes that they allocate, and the memory that data takes.

mod bulk;

use std::cell::Cell;
use std::collections::BTreeSet;

use state_machine::{EntryContext, Header, StateMachine, Version};
use types::{Slot, WallTime};

use crate::memcached::{self, Action, Expiry, Operation};
use crate::store::visits;
use crate::{Batch, ClientId, Machine, Outcome, Request, Route, table};

/// With `N` as each number up to the size. Every kind of thing that a shard holds grows: keys, elements, consumers and groups.
const FILL: &str = "set kN v px 9999999; hset h fN v; sadd s mN; zadd z N mN; zadd lex 0 mN; rpush l vN; append b 0123456789012345678901234567890123456789; \
    xadd x 1-N f v; xreadgroup group g cN count 1 streams x >; xgroup create y gN 0 mkstream; geoadd places N.0e-3 50 pN";

const OPERANDS: &str = "sadd few m1 m2 other; zadd zfew 1 m1 2 m2; set a abc; set n 1; rpush lfew 1 2 3; pfadd p a; geoadd places -9 -9 far; hexpire h 999 fields 1 f1; xadd quiet 1-1 f v";

/// Work that must not grow with any of that.
const WORK: &str = "get k1; set k1 v; setnx b v; setex t 9 v; psetex t 9 v; getset t v; getdel t; getex k2 ex 999; mget k1 k2; mset t v; msetnx t v; \
    msetex 1 t v ex 9; delifeq t v; delex t; digest a; strlen b; getrange b 0 9; substr b 0 9; expire b 999; append b x; pexpire b 99999; persist b; \
    setrange b 5 x; incr n; decr n; incrby n 2; decrby n 2; incrbyfloat n 1; lcs a a; setbit b 9 1; getbit b 9; bitcount b 0 9; bitpos b 1; \
    bitop or t a a; bitfield b incrby u8 0 1; bitfield_ro b get u8 0; pfadd p b; pfcount p; pfmerge p2 p; lpush l a; rpush l a; lpushx l a; rpushx l a; \
    lpop l; rpop l; blpop l 1; brpop l 1; lmpop 1 l left; blmpop 1 1 l left; rpoplpush l l; brpoplpush l l 1; lmove l l left right; \
    blmove l l left right 1; llen l; lindex l 90; lrange l 90 99; lpos l v9; lset l 90 a; linsert l after v9 a; lrem l 1 a; ltrim l 1 -1; hset h f2 w; \
    hmset h f2 v; hsetnx h f2 v; hdel h f3; hincrby h c 1; hincrbyfloat h c 1; hget h f2; hmget h f2; hexists h f2; hstrlen h f2; hlen h; \
    hrandfield h 3; hscan h 0; hexpire h 99 fields 1 f2; hpexpire h 99999 fields 1 f2; hexpireat h 99999 fields 1 f2; hpexpireat h 99999 fields 1 f2; \
    httl h fields 1 f2; hpttl h fields 1 f2; hexpiretime h fields 1 f2; hpexpiretime h fields 1 f2; hpersist h fields 1 f2; hgetdel h fields 1 f4; \
    hgetex h fields 1 f2; hsetex h fields 1 f2 v; sadd s new; srem s new; smove s few m5; spop s; scard s; sismember s m1; smismember s m1; \
    srandmember s 3; sscan s 0; sinter s few; sdiff few s; sintercard 2 s s limit 1; sinterstore t s few; sdiffstore t few s; sunionstore t s few; \
    zadd z 5 new; zincrby z 1 new; zrem z new; zcard z; zscore z m9; zmscore z m9; zrank z m9; zrevrank z m9; zrandmember z 3; zscan lex 0; zpopmin z; \
    zpopmax z; bzpopmin z 1; bzpopmax z 1; zmpop 1 z min; bzmpop 1 1 z min; zrange z 90 99; zrevrange z 90 99; zrangebyscore z 9 +inf limit 50 5; \
    zrevrangebyscore z 99 90; zrangebylex lex [m2 + limit 0 5; zrevrangebylex lex + - limit 0 5; zrangestore t z 0 5; zcount z 5 +inf; \
    zlexcount lex - +; zremrangebyrank z 5 7; zremrangebyscore z 50 52; zremrangebylex lex [m1 [m1; zinter 2 z zfew; zdiff 2 zfew z; zintercard 2 z zfew; \
    zinterstore t 2 z zfew; zdiffstore t 2 zfew z; geoadd places -9 -9 near; geopos places p1; geodist places p1 p2; geohash places p1; \
    geosearch places frommember far byradius 1 km; geosearchstore t places frommember far byradius 1 km; georadius places -9 -9 1 km; \
    georadius_ro places -9 -9 1 km; georadiusbymember places far 1 km; georadiusbymember_ro places far 1 km; xadd x * f v; xadd y * f v; xlen x; \
    xrange x 1-90 + count 5; xrevrange x + - count 5; xread count 5 streams x 1-90; xreadgroup group g c1 streams x >; xpending x g - + 10 c2; \
    xclaim x g c1 0 1-9; xautoclaim x g c1 0 0 count 2; xack x g 1-8; xdel x 1-20; xdelex x ids 1 1-21; xackdel x g ids 1 1-22; xtrim x minid 1-3; \
    xsetid quiet 9999-1; xgroup create x more 0; xgroup setid x more 0; xgroup createconsumer x g new; xgroup delconsumer x g c7; xgroup destroy x more; \
    xinfo stream x; xinfo groups x; exists k1; touch b; type h; rename s s2; renamenx s2 s; copy z t replace; move k5 1; unlink t; del k6; scan 0; \
    randomkey; expireat k1 99999; pexpireat k1 9999999; ttl k1; pttl k1; expiretime k1; pexpiretime k1; object encoding z; object refcount z; \
    object idletime z; memory usage x; sort z by nosort limit 0 5; sort_ro l by nosort limit 0 5; dbsize; swapdb 1 2; publish c m; spublish c m";

/// The commands with keys that answer with all of a value, or are checked elsewhere.
const LINEAR: &str = "hgetall hkeys hvals smembers sunion zunion zunionstore dump restore xinfo|consumers object|freq watch \
    eval eval_ro evalsha evalsha_ro fcall fcall_ro";

thread_local! {
    static NOW_MS: Cell<i64> = const { Cell::new(1_000) };
}

fn apply(machine: &mut Machine, request: Request) -> Outcome {
    let (at, mut outcomes) = (
        EntryContext { slot: Slot(1), wall: WallTime(NOW_MS.get()), seed: 0, version: Version::SUPPORTED },
        Vec::new(),
    );
    machine.begin(&mut Header::default()).unwrap();
    machine.apply(&at, vec![Some(request)], &mut outcomes).unwrap();
    outcomes.remove(0)
}

fn batch(lines: &str) -> Batch {
    let mut batch = Batch::default();
    lines
        .split("; ")
        .for_each(|line| batch.commands.push(&Vec::from_iter(line.split(' ').map(str::as_bytes))));
    batch
}

fn run(machine: &mut Machine, lines: &str) {
    let outcome = apply(machine, Request::Batch(batch(lines)));
    let replies = String::from_utf8_lossy(&outcome.replies);
    assert!(
        outcome.refusal.is_none() && !replies.starts_with('-'),
        "{lines}: {:?} {replies}",
        outcome.refusal
    );
}

fn filled(size: usize) -> Machine {
    let mut machine = Machine::default();
    run(&mut machine, "xgroup create x g 0 mkstream");
    for number in 1..=size {
        run(&mut machine, &FILL.replace('N', &number.to_string()));
        let client = ClientId { number: number as u64, ..ClientId::default() };
        apply(
            &mut machine,
            Request::Batch(Batch { client, ..batch(&format!("subscribe c{number}; watch w{number}")) }),
        );
    }
    run(&mut machine, OPERANDS);
    machine
}

#[test]
fn a_long_script_sets_bits_without_copying_their_string() {
    let mut machine = Machine::default();
    run(&mut machine, "setrange bits 20000000 x");
    let script = "local t = {[{}] = 1} for i = 1, 100 do redis.call('setbit', 'bits', i * 999, 1) end \
        redis.call('expire', 'bits', 99) return redis.call('getbit', 'bits', 999)";
    let mut call = Batch::default();
    call.commands.push(&[b"eval", script.as_bytes(), b"0"]);
    let Some(crate::Refusal::LongScript(id)) = apply(&mut machine, Request::Batch(call)).refusal else {
        panic!("the script has run in the log");
    };
    let bytes = allocation_counter::measure(|| {
        let script = machine.reader().lock().long_script(id).unwrap();
        let run = script.run(Default::default());
        assert_eq!(run.outcome.replies, b":1\r\n");
        run.steps.into_iter().for_each(|step| drop(apply(&mut machine, Request::Script(step))));
    });
    assert!(bytes.bytes_total < 2_000_000, "{bytes:?}");
    assert_eq!(apply(&mut machine, Request::Batch(batch("bitcount bits 0 99999"))).replies, b":100\r\n");
}

/// The rows that `work` reads, and the bytes that it allocates.
fn cost(work: impl FnOnce()) -> [u64; 2] {
    let before = visits::total();
    let bytes = allocation_counter::measure(work).bytes_total;
    [visits::total() - before, bytes]
}

/// Blocks and nodes are more or less full, so some difference is chance.
fn assert_flat(what: &str, small: [u64; 2], large: [u64; 2]) {
    assert!(
        large[0] <= 3 * small[0] + 700 && large[1] <= 3 * small[1] + 16_000,
        "{what}: rows and bytes grow from {small:?} to {large:?}"
    );
}

#[test]
fn no_command_costs_more_in_a_shard_that_holds_ten_times_as_much() {
    let scripted = |line: &str| format!("eval return{{redis.call(unpack(ARGV))}} 0 {line}");
    let [small, large] = [300, 3_000].map(|size| {
        let (mut machine, mut costs) = (filled(size), Vec::new());
        run(&mut machine, &scripted("ping"));
        for in_script in [false, true] {
            for line in WORK.split("; ") {
                let is_refused = table()
                    .named(line.split(' ').next().unwrap().as_bytes())
                    .unwrap()
                    .has(crate::flag::NO_SCRIPT);
                let line = if in_script && !is_refused { scripted(line) } else { line.to_owned() };
                costs.push((cost(|| run(&mut machine, &line)), line));
            }
        }
        // An undo log must not keep a copy of the string.
        let edits = "eval redis.call('expire','b',99)redis.call('append','b','x') 0";
        costs.push((cost(|| run(&mut machine, edits)), edits.to_owned()));
        costs.push((cost(|| drop(machine.reader().detached())), "a copy for a long read".to_owned()));
        let store = memcached::Store {
            mode: memcached::Mode::Set,
            value: "v".into(),
            flags: 0,
            expiry: Expiry(0),
            cas: None,
            invalidates: false,
        };
        for action in
            [Action::Store(store), Action::Get(Default::default()), Action::Delete(Default::default())]
        {
            let what = format!("{action:?}");
            let batch = memcached::Batch {
                operations: vec![Operation { key: "item".into(), action }],
                ..Default::default()
            };
            costs.push((cost(|| drop(apply(&mut machine, Request::Memcached(batch)))), what));
        }
        costs
    });
    small.iter().zip(&large).for_each(|((small, what), (large, _))| assert_flat(what, *small, *large));
}

#[test]
fn every_command_with_keys_has_its_cost_checked() {
    let named = |line: &'static str| {
        table().identify(&Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap().name
    };
    let known: BTreeSet<_> = WORK.split("; ").map(named).chain(LINEAR.split(' ')).collect();
    let with_keys = table()
        .specs()
        .iter()
        .filter(|spec| spec.keys != crate::Keys::None && spec.route() != Route::FrontEnd);
    assert_eq!(Vec::from_iter(with_keys.map(|spec| spec.name).filter(|name| !known.contains(name))), [""; 0]);
}

#[test]
fn removing_much_reads_little_and_leaves_the_freeing_to_the_caller() {
    let mut machine = Machine::default();
    let members = String::from_iter((0..6_000).map(|number| format!(" member:{number}")));
    for removal in ["unlink k", "del k", "set k v", "pexpireat k 1", "rename other k", "flushall", "flushdb"]
    {
        run(&mut machine, &format!("del k; set other v; rpush k{members}"));
        let freed = -allocation_counter::measure(|| run(&mut machine, removal)).count_current;
        let garbage = machine.take_garbage();
        assert!(
            freed < 20 && allocation_counter::measure(|| drop(garbage)).count_current < -100,
            "{removal} freed {freed} allocations"
        );
    }
    run(&mut machine, &format!("rpush l{members}"));
    (1..6_000).for_each(|number| run(&mut machine, &format!("xadd x 1-{number} f v")));
    for key in ["z", "lex"] {
        let score = |number: usize| if key == "z" { number } else { 0 };
        let pairs = String::from_iter((0..9_000).map(|number| format!(" {} {number:04}", score(number))));
        run(&mut machine, &format!("zadd {key}{pairs}"));
    }
    let fields = String::from_iter((0..6_000).map(|number| format!(" {number} v")));
    run(
        &mut machine,
        &format!("hset h kept v; hsetex h px 5 fields 6000{fields}; hsetex all px 5 fields 6000{fields}"),
    );
    NOW_MS.set(NOW_MS.get() + 10);
    let trims = "ltrim l 2990 3000; xtrim x maxlen 3000; xtrim x minid 1-5951; zremrangebyrank z 500 3000; \
        zremrangebyscore z 4000 8500; zremrangebylex lex [1 [8; hlen h; hset h 5000 w; hgetall all";
    for trim in trims.split("; ") {
        let [rows, _] = cost(|| run(&mut machine, trim));
        assert!(rows < 10_000, "{trim} read {rows} rows");
    }
}

#[test]
fn removed_members_leave_the_index_in_steps_wherever_the_key_goes_and_as_fast_as_new_ones_come() {
    let pairs = String::from_iter((0..6_000).map(|number| format!(" {number} member:{number}")));
    let mut machine = Machine::default();
    let mut held = |work: &dyn Fn(&mut Machine)| {
        let bytes = allocation_counter::measure(|| {
            work(&mut machine);
            drop(machine.take_garbage());
        });
        (bytes.bytes_current, machine.needs_cleanup())
    };
    let (full, _) = held(&|machine| run(machine, &format!("zadd z{pairs}")));
    let (_, is_stale) = held(&|machine| run(machine, "zremrangebyrank z 300 5700; rename z y; swapdb 0 1"));
    assert!(is_stale);
    let (pruned, is_stale) = held(&|machine| (0..14).for_each(|_| machine.clean_up(true)));
    assert!(!is_stale && -pruned > full * 3 / 4, "{pruned} of {full} bytes");
    let refill = format!("zadd z{pairs}; zremrangebyrank z 300 5700; zadd other{pairs}");
    assert!(!held(&|machine| run(machine, &refill)).1);
}

#[test]
fn after_writes_to_many_keys_beside_a_snapshot_no_leaf_of_it_stays() {
    for has_room in [true, false] {
        let mut machine = Machine::default();
        let set =
            |count: usize| format!("mset{}", String::from_iter((0..count).map(|key| format!(" {key} v"))));
        let all = allocation_counter::measure(|| run(&mut machine, &set(8_000))).count_current;
        let snapshot = machine.snapshot(&Header::default()).unwrap();
        (0..100).for_each(|_| run(&mut machine, &set(3)));
        assert!(!machine.needs_cleanup());
        run(&mut machine, &set(80));
        while machine.needs_cleanup() {
            machine.clean_up(has_room);
        }
        let freed = -allocation_counter::measure(|| drop((snapshot, machine.take_garbage()))).count_current;
        assert_eq!(freed > all * 9 / 10, has_room, "{freed} of {all} allocations");
    }
}

#[test]
fn data_takes_little_more_memory_than_in_valkey_and_about_its_estimate() {
    // What Valkey 9.1 takes for a key with 5, 400 and 100,000 elements, which are integers or text. The last is scaled to 10,000.
    let cases = [
        ("rpush K M", [76, 1_330, 46_782], [111, 5_170, 139_906]),
        ("sadd K M", [76, 946, 213_771], [111, 12_290, 293_727]),
        ("hset K M M", [84, 2_610, 293_766], [159, 10_290, 453_629]),
        ("zadd K N M", [84, 24_159, 591_566], [127, 27_872, 666_897]),
        ("xadd K * f M", [4_308, 8_010, 148_608], [4_303, 10_570, 258_816]),
    ];
    let check = |command: &str, member: &str, (keys, len): (usize, usize), valkey: i64| {
        let mut machine = Machine::default();
        let line = |key: usize, number: usize| {
            command
                .replace('M', member)
                .replace('K', &format!("key:{}", 100_000 + key))
                .replace('N', &number.to_string())
        };
        let fill = || {
            (0..keys).for_each(|key| {
                run(&mut machine, &Vec::from_iter((1..=len).map(|number| line(key, number))).join("; "))
            })
        };
        let bytes = allocation_counter::measure(fill).bytes_current / keys as i64;
        let estimate = (machine.reader().used_memory() as i64 - 1024) / keys as i64;
        assert!(
            bytes * 10 <= valkey * 14,
            "{len} times {command} with {member}: {bytes} bytes, and {valkey} in Valkey"
        );
        assert!(
            (bytes * 6..bytes * 15).contains(&(estimate * 10)),
            "{len} times {command} with {member}: {bytes} bytes, estimated as {estimate}"
        );
    };
    for (command, integers, text) in cases {
        for (at, shape) in [(400, 5), (3, 400), (1, 10_000)].into_iter().enumerate() {
            check(command, "N", shape, integers[at]);
            check(command, "member:N", shape, text[at]);
        }
    }
    check("set K M", "N", (2_000, 1), 49);
    check("set K M ex 1000", "N", (2_000, 1), 71);
}
