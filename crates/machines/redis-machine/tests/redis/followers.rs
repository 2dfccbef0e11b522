//! The stream for followers, applied to a second machine, gives the same data. `e2e redis followers` applies it to Redis and Valkey.

use std::collections::BTreeSet;
use std::task::{Context, Poll, Waker};

use redis_machine::follow::{Change, Position, Report, Step};
use redis_machine::replication::{Anchor, Cursor, LAG_BYTES_MAX, Lost, Mark, Retention};
use redis_machine::reshard::{self, Attempt, SlotRange};
use redis_machine::{
    Commands, FollowerSnapshot, RdbDialect, RdbFile, Request, Route, flag, memcached, table,
};
use types::{Rng, Wire};

use crate::determinism::{FILL, random_command};
use crate::replica::{Replica, batch, client, lines};

/// Each command that writes, in a form that changes what [`FILL`] has made. `T` is a time that is near.
const WRITES: &str = "set string v px 40; set string v keepttl; setnx missing v; setex string 9 v; psetex string 30 v; mset string 1 missing 2; \
    msetnx missing v; msetex 1 string v px 50; getset string 5; getdel string; getex string px 60; getex string persist; append string 1; \
    setrange string 3 x; incr string; decr string; incrby string 2; decrby string 2; incrbyfloat string 0.1; delifeq string 10; delex string; \
    setbit string 30 1; bitop xor missing string hll; bitfield string incrby u8 0 1; pfadd hll c d; pfadd missing a; pfmerge missing hll; \
    lpush list c d; rpush list c; lpushx list e; rpushx list f; lpop list; rpop list 2; blpop missing list 0; brpop list 0; blpop missing 0; \
    lmpop 1 list left count 9; blmpop 0 1 list right; rpoplpush list missing; brpoplpush list list 0; lmove list missing left right; \
    blmove missing list left left 0; blmove list list left right 0; lset list 1 x; linsert list after a x; lrem list -1 a; ltrim list 1 2; \
    hset hash a 2; hmset hash c 3; hsetnx hash d 4; hdel hash b; hincrby hash a 1; hincrbyfloat hash a 0.5; hexpire hash 9 fields 1 a; \
    hpexpire hash 20 fields 2 a c; hexpireat hash 1 fields 1 a; hpexpireat hash T fields 1 b; hpersist hash fields 2 a b; \
    hgetdel hash fields 1 b; hgetex hash px 30 fields 1 a; hsetex hash px 30 fields 2 a 1 e 5; hsetex hash pxat 1 fields 2 a 1 b 2; \
    sadd set b c; srem set a; smove set missing 1; spop set; spop set 2; sinterstore missing set set; sunionstore missing set; \
    sdiffstore missing set; zadd zset gt 5 a 0 b; zincrby zset 0.1 a; zrem zset b; zpopmin zset; zpopmax zset 2; bzpopmin zset 0; \
    bzpopmax zset 0; zmpop 1 zset min; bzmpop 0 1 zset max; zrangestore missing zset 0 1; zremrangebyrank zset 1 1; \
    zremrangebyscore zset 2 2; zremrangebylex zset [b +; zunionstore missing 2 zset set; zinterstore missing 2 zset set; \
    zdiffstore missing 1 zset; geoadd zset 1 1 a 1 1.1 p; geosearchstore missing zset fromlonlat 0 0 byradius 20000 km; \
    georadius zset 0 0 20000 km store missing; georadiusbymember zset a 20000 km storedist missing; xadd stream * c d; \
    xadd stream maxlen 1 * c d; xadd stream maxlen 0 delref * c d; xadd stream 1800000000000-1 c d; xtrim stream maxlen 0 acked; \
    xtrim stream maxlen 1; xdel stream ID; xsetid stream 1900000000000-0; xreadgroup group g d block 0 streams stream >; \
    xreadgroup group g e noack streams stream >; xreadgroup group g c streams stream 0; xgroup create stream h $; \
    xgroup create missing g 0 mkstream; xgroup setid stream g 0 entriesread 0; xgroup destroy stream g; xgroup createconsumer stream g f; \
    xgroup delconsumer stream g c; xack stream g ID; xclaim stream g d 0 ID idle 7 lastid 1800000000000-0; xautoclaim stream g e 0 0; \
    xdelex stream delref ids 1 ID; xackdel stream g ids 1 ID; del hash list; unlink set; rename hash missing; renamenx zset missing; \
    copy stream missing; copy hash hash db 1; move list 1; expire hash 9; pexpire list 30; expireat set 1; pexpireat zset T; \
    persist string; sort list alpha store missing; restore missing 0 DUMP; flushdb; flushall; swapdb 0 1; \
    function load replace LIBRARY; function restore FUNCTIONS flush; function delete other; function flush";

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";
const OTHER_LIBRARY: &str = "#!lua name=other\nredis.register_function('g', function() return 2 end)";

/// Calls its arguments as a command. The second outlasts its budget after that, so it is undone and runs again.
const SCRIPTS: [&str; 2] =
    ["return redis.pcall(unpack(ARGV))", "redis.pcall(unpack(ARGV)) for _ = 1, 600000 do end"];

#[test]
fn every_command_that_writes_reaches_a_follower() {
    let (mut pair, mut effective) = (Pair::new(), BTreeSet::new());
    for line in WRITES.split("; ") {
        pair.refill();
        let command = pair.command(line);
        if pair.run(0, &command) > 0 {
            effective
                .insert(table().resolve(&Vec::from_iter(command.iter().map(Vec::as_slice))).unwrap().name);
        }
    }
    let writes = table().specs().iter().filter(|spec| spec.has(flag::WRITE)).map(|spec| spec.name);
    assert_eq!(
        Vec::from_iter(writes.filter(|name| !effective.contains(name))),
        [""; 0],
        "add these to WRITES"
    );
}

#[test]
fn random_commands_scripts_waits_and_expiry_leave_a_follower_equal() {
    let (mut pair, mut rng, writes) = (Pair::new(), Rng::new(3), Vec::from_iter(WRITES.split("; ")));
    let specs = Vec::from_iter(table().specs().iter().filter(|spec| spec.route() == Route::Log));
    for step in 0..1_000 {
        if step % 25 == 0 {
            pair.refill();
        }
        pair.primary.now_ms += rng.below(12) as i64;
        let mut command = match rng.below(4) {
            0 => random_command(&mut rng, &specs).iter().map(|arg| arg.as_bytes().to_vec()).collect(),
            _ => pair.command(rng.pick(&writes).unwrap()),
        };
        match rng.below(100) {
            0 => drop(command.splice(..0, ["eval", SCRIPTS[1], "0"].map(Vec::from))),
            1..15 => drop(command.splice(..0, ["eval", SCRIPTS[0], "0"].map(Vec::from))),
            15..20 => drop(pair.primary.apply(&Request::Tick)),
            _ => {}
        }
        pair.run(rng.below(3), &command);
    }
}

#[test]
fn eviction_and_memcached_reach_a_follower() {
    let mut pair = Pair::new();
    pair.primary.run("config set maxmemory 3000 maxmemory-policy allkeys-random");
    for number in 0..60 {
        let store = memcached::Store {
            mode: memcached::Mode::Set,
            value: vec![0; 100].into(),
            flags: 0,
            expiry: memcached::Expiry(0),
            cas: None,
            invalidates: false,
        };
        let action = if number == 40 {
            memcached::Action::Flush(memcached::Expiry(0))
        } else {
            memcached::Action::Store(store)
        };
        let operations = vec![memcached::Operation { key: format!("item{number}").into(), action }];
        pair.primary.apply(&Request::Memcached(memcached::Batch { operations, ..Default::default() }));
        pair.catch_up("a store");
    }
    assert!(pair.primary.reader().lock().statistics().counters.evicted > 20);
}

#[test]
fn a_step_with_several_effects_is_one_transaction_and_a_failed_command_has_none() {
    let mut pair = Pair::new();
    pair.primary.run("rpush l a b; lmove l m left left; incr l; lset l 9 x; multi; incr n; incr n; exec");
    let names =
        Vec::from_iter(read_commands(&mut pair.cursor).iter().map(|args| args[0].escape_ascii().to_string()));
    assert_eq!(names.join(" "), "SELECT RPUSH MULTI LPUSH LPOP EXEC MULTI SET SET EXEC");
}

#[test]
fn a_mark_changes_no_replicated_state_and_a_late_replica_records_the_same_bytes() {
    let (mut early, mut late, mut unmarked) = (opened(), opened(), Replica::new());
    mark(&mut early, 1, Some(Anchor { stream: 9, nonce: 1, offset: 0 }));
    for replica in [&mut late, &mut unmarked] {
        replica.skip_entry();
    }
    for replica in [&mut early, &mut late, &mut unmarked] {
        replica.run(&format!("select 2; {FILL}"));
    }
    for nonce in [2, 3] {
        let anchor = early.reader().backlog().anchor_at(2);
        mark(&mut early, nonce, anchor);
        mark(&mut late, nonce, anchor);
        unmarked.skip_entry();
    }
    let offset = late.reader().backlog().span().unwrap().offsets.end;
    let [first, second] = [&mut early, &mut late].map(|replica| {
        let mut cursor = replica.reader().backlog().cursor(9, offset).unwrap();
        replica.run("select 2; spop set; xadd stream * a b");
        read_commands(&mut cursor)
    });
    unmarked.run("select 2; spop set; xadd stream * a b");
    assert_eq!((first.len(), &first), (3, &second));
    assert_eq!([early.digest(), late.digest()], [unmarked.digest(); 2]);
}

#[test]
fn effects_beyond_the_members_memory_end_the_stream_and_not_the_write() {
    let mut pair = Pair::new();
    pair.primary.run("setrange source 99999 x");
    let copies = |count: usize| vec!["bitop or copy source"; count].join("; ");
    pair.primary.run(&copies(5));
    assert_eq!(pair.cursor.check(), Ok(()));
    assert_eq!(
        pair.primary.run(&format!("{}; del copy", copies(11))),
        format!("{}:1", ":100000 ".repeat(11))
    );
    assert_eq!(pair.cursor.check(), Err(Lost::Gap));
}

#[test]
fn slots_that_leave_end_the_stream() {
    let (mut pair, slots) = (Pair::new(), SlotRange::ALL);
    pair.primary.apply(&Request::Reshard(reshard::Step::Assign { epoch: 1, slots: slots.into() }));
    pair.primary.apply(&Request::Reshard(reshard::Step::Freeze { epoch: 1, slots }));
    assert_eq!(pair.cursor.check(), Ok(()));
    pair.primary.apply(&Request::Reshard(reshard::Step::Release(Attempt { epoch: 1, slots, number: 1 })));
    assert_eq!(pair.cursor.check(), Err(Lost::Gap));
}

#[test]
fn both_dialects_of_a_snapshot_hold_the_same_data() {
    let mut replica = Replica::new();
    replica.run(FILL);
    assert!(file_of(&replica, RdbDialect::Valkey).starts_with(b"REDIS0010"));
    replica.run("hexpire hash 99 fields 1 a");
    let [redis, valkey] = [RdbDialect::Redis, RdbDialect::Valkey].map(|dialect| file_of(&replica, dialect));
    assert!(valkey.starts_with(b"VALKEY080"));
    let [redis, valkey] = [redis, valkey].map(|bytes| RdbFile::parse(bytes.into()).unwrap());
    let result = redis.compare(&[&valkey], 0, &|_| false).remove(0);
    assert_eq!((result.compared, result.differences), (7, Vec::new()));
}

#[test]
fn a_snapshot_holds_the_uses_that_the_policy_evicts_by() {
    let uses = |policy: &str| {
        let mut replica = Replica::new();
        replica.run(&format!("config set maxmemory-policy {policy}; set key v ex 99"));
        let written_ms = replica.now_ms;
        replica.now_ms += 9_000;
        replica.run("set other v; del other");
        let file = RdbFile::parse(file_of(&replica, RdbDialect::Redis).into()).unwrap();
        let times = file.times(&file.keys[0]);
        (times.used_ms.map(|ms| ms - written_ms), times.frequency)
    };
    assert_eq!(uses("volatile-lru"), (Some(0), None));
    assert_eq!(uses("allkeys-lfu"), (None, Some(5)));
    assert_eq!(uses("noeviction"), (None, None));
}

struct Pair {
    primary: Replica,
    cursor: Cursor,
    follower: Replica,
    position: Position,
}

impl Pair {
    fn new() -> Pair {
        let mut primary = opened();
        mark(&mut primary, 1, Some(Anchor { stream: 9, nonce: 1, offset: 0 }));
        let mut cursor = primary.reader().backlog().cursor(9, 0).expect("the stream has begun");
        assert_eq!(read_commands(&mut cursor), [[b"PING"]]);
        let mut pair = Pair { primary, cursor, follower: Replica::new(), position: Position::default() };
        pair.send(Step::Begin);
        pair.send(Step::Advance(Position::default(), Vec::new()));
        pair
    }

    fn refill(&mut self) {
        self.primary.run(&format!("flushall; {FILL}; expire string 99; hexpire hash 99 fields 1 b"));
        self.primary.run_batch(batch(client(1, 1), &[vec!["function", "load", "replace", OTHER_LIBRARY]]));
        self.catch_up("the refill");
    }

    /// Fills in the placeholders of a line of [`WRITES`].
    fn command(&mut self, line: &str) -> Vec<Vec<u8>> {
        let argument = |word| match word {
            "T" => (self.primary.now_ms + 25).to_string().into_bytes(),
            "ID" => self.primary.run("xrange stream - + count 1").split(' ').nth(3).unwrap_or("1-1").into(),
            "LIBRARY" => LIBRARY.into(),
            "DUMP" | "FUNCTIONS" => {
                let request = lines(client(1, 1), if word == "DUMP" { "dump hash" } else { "function dump" });
                let reply = self.primary.apply(&Request::Batch(request)).replies;
                let start = reply.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
                reply.get(start..reply.len() - 2).unwrap_or_default().to_vec()
            }
            word => word.into(),
        };
        line.split(' ').map(argument).collect()
    }

    /// Returns how many commands the follower got.
    fn run(&mut self, sender: u64, command: &[Vec<u8>]) -> usize {
        let mut request = batch(client(1, 2 + sender), &[]);
        request.commands = commands_of(command);
        self.primary.run_batch(request);
        self.catch_up(&command.join(&b' ').escape_ascii().to_string())
    }

    fn catch_up(&mut self, after: &str) -> usize {
        let (mut changes, commands) = (Vec::new(), read_commands(&mut self.cursor));
        for args in &commands {
            self.position.offset += 1;
            match &args[0][..] {
                b"SELECT" => {
                    self.position.db = redis_machine::args::database_index(&args[1]).expect("a database")
                }
                b"MULTI" | b"EXEC" => {}
                _ => changes.push(Change {
                    offset: self.position.offset,
                    db: self.position.db,
                    command: commands_of(args),
                }),
            }
        }
        self.follower.now_ms = self.primary.now_ms;
        assert_eq!(self.send(Step::Advance(self.position.clone(), changes)), None, "after {after}");
        self.assert_equal(after);
        commands.len()
    }

    fn assert_equal(&self, after: &str) {
        let now_ms = self.primary.now_ms;
        let [ours, theirs] = [&self.primary, &self.follower].map(|replica| {
            RdbFile::parse(file_of(replica, RdbDialect::Redis).into()).expect("a snapshot is valid")
        });
        let result = theirs.compare(&[&ours], now_ms, &|_| false).remove(0);
        assert_eq!(result.differences, [], "after {after}");
        let expiries = |file: &RdbFile| {
            BTreeSet::from_iter(file.keys.iter().map(|key| (key.db, key.name.clone(), key.expires_ms)))
        };
        assert_eq!(expiries(&ours), expiries(&theirs), "after {after}");
        assert_eq!(
            (ours.keys.len(), &ours.libraries),
            (theirs.keys.len(), &theirs.libraries),
            "after {after}"
        );
        for read in ["xpending stream g - + 99", "xinfo groups stream", "get hll"] {
            if let [Some(ours), Some(theirs)] =
                [&self.primary, &self.follower].map(|it| it.read(read, now_ms))
            {
                // The lag also depends on the highest deleted id, which a trim with ACKED raises in a follower.
                let [ours, theirs] = [&ours, &theirs].map(|reply| reply.split(" lag ").next());
                assert_eq!(ours, theirs, "{read} after {after}");
            }
        }
    }

    fn send(&mut self, step: Step) -> Option<String> {
        let replies = self.follower.apply(&Request::Follow { step, quota_bytes: 0 }).replies;
        Report::from_bytes(replies.into()).expect("a report").error
    }
}

fn opened() -> Replica {
    let replica = Replica::new();
    replica.reader().backlog().open(Retention {
        started_ms: 0,
        resume_bytes: 1 << 20,
        lag_bytes_max: LAG_BYTES_MAX,
        idle_sweeps_max: 1,
        entry_bytes_max: || 1 << 20,
        meter: Box::new(|_| true),
    });
    replica
}

fn mark(replica: &mut Replica, nonce: u64, anchor: Option<Anchor>) {
    let mark = Mark { anchor, ..replica.reader().backlog().new_mark(nonce, 1) };
    replica.apply(&Request::Mark(mark));
}

fn file_of(replica: &Replica, dialect: RdbDialect) -> Vec<u8> {
    FollowerSnapshot { shards: vec![replica.reader().lock().export()], dialect }.chunks().flatten().collect()
}

fn commands_of(args: &[Vec<u8>]) -> Commands {
    let mut commands = Commands::default();
    commands.push(&Vec::from_iter(args.iter().map(Vec::as_slice)));
    commands
}

fn read_commands(cursor: &mut Cursor) -> Vec<Vec<Vec<u8>>> {
    fn header(rest: &mut &[u8]) -> usize {
        let end = rest.iter().position(|byte| *byte == b'\r').expect("a whole line");
        let line = rest.split_off(..end + 2).expect("a whole line");
        redis_machine::parse_i64(&line[1..end]).expect("a length") as usize
    }
    let mut bytes = Vec::new();
    while let Poll::Ready(read) = cursor.poll_read(&Context::from_waker(Waker::noop()), &mut bytes) {
        read.expect("the stream goes on");
    }
    let (mut rest, mut commands) = (&bytes[..], Vec::new());
    while !rest.is_empty() {
        let arguments = (0..header(&mut rest)).map(|_| {
            let len = header(&mut rest);
            rest.split_off(..len + 2).expect("a whole argument")[..len].to_vec()
        });
        commands.push(arguments.collect());
    }
    commands
}
