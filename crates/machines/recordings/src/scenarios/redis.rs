//! Logs for the Redis machine, which also serves memcached.

use std::collections::BTreeSet;

use bytes::Bytes;
use redis_machine::limits::parts;
use redis_machine::memcached::{self, Action, Count, Delete, Expiry, Get, Mode, Operation, Store};
use redis_machine::reshard::{Layout, MoveLimits, Mover, Report, Side, SlotRange, SlotSet, Step};
use redis_machine::{
    Access, Acl, Batch, ClientId, DbKey, Import, KeyRange, Machine, Origin, Part, Request, Rights, Route,
    Setting, ShardPosition, table,
};
use state_machine::{Feature, StateMachine, Version};
use types::{Rng, Wire};

use super::{Scenario, bytes};
use crate::players::Redis;

type Writer = super::Writer<Machine>;

const KEYS: &str = "string list set hash zset stream hll missing";

const FILL: &str = "set string 10 ; rpush list a b 1 2 ; sadd set a 1 2 ; hset hash a 1 b x ; zadd zset 1 a 2 b 2 c ; pfadd hll a b ; \
    xadd stream * a b ; xadd stream * b c ; xgroup create stream g 0 ; xreadgroup group g c count 1 streams stream >";

const ARGUMENTS: &str = "0 0 0 1 1 1 1 2 2 3 -1 -1 -2 10 100 1.5 inf -inf 9223372036854775807 -9223372036854775808 a a b b g c * $ > - + \
    (1 [a 1-1 nx xx gt lt ch incr get ex px keepttl left right min max count limit maxlen withscores byscore rev store alpha replace";

/// The arguments of a command are `1`, `2` and so on, so these tell its first key from the others.
const ACL_RULES: [&str; 6] = [
    "+@all",
    "+@all %R~* &1",
    "+@all %W~* &[12]",
    "+@all %R~1 %W~[^1]",
    "+@all %W~1 %R~[^1]",
    "+@all -@write +set -config +config|get %R~* %W~?",
];

/// Commands whose need for access depends on their options, or on what they call.
const ACL_LINES: [&str; 6] = [
    "set 1 2 get",
    "bitfield 1 set u8 0 1",
    "sort 1 by w* store 2",
    "zunionstore 1 1 2",
    "eval return_1 1 1",
    "eval return_redis.call('set','1','2') 0",
];

const POLICIES: &str = "allkeys-lru allkeys-lfu allkeys-random volatile-lru volatile-lfu volatile-random volatile-ttl noeviction";

pub fn all() -> Vec<Scenario> {
    let (source, target) = reshard();
    let mut all: Vec<_> = include_str!("redis.txt").split("\n## ").skip(1).map(scripted).collect();
    all.extend([random(1), limits(), memcached(2), import(), follow(), fallback(), marks(), source, target]);
    all.extend([acl(), cache(), parts(), sizes(), numbers(1, Version::SUPPORTED)]);
    all
}

/// Random commands, and random scripts in every cluster version.
pub fn generated(seed: u64) -> Vec<Scenario> {
    let versions = (Version::BASE.0..=Version::SUPPORTED.0).map(Version);
    versions.map(|version| numbers(seed, version)).chain([random(seed), memcached(seed)]).collect()
}

/// Arithmetic, casts and formatting, in scripts and in the commands that they call.
fn numbers(seed: u64, version: Version) -> Scenario {
    let mut log = Writer::at::<Redis>(&format!("numbers in version {version}"), version);
    let mut rng = Rng::new(seed << 8 | u64::from(version.0));
    let has_powers = version.has(Feature::PortablePowers).to_string();
    for _ in 0..20 {
        let script_seed = rng.below(1 << 53).to_string();
        let command = ["eval", include_str!("numbers.lua"), "1", "results", &script_seed, &has_powers];
        let mut batch = Batch { client: client(1, 1), ..Batch::default() };
        batch.commands.push(&command.map(str::as_bytes));
        let replies = log.run(&Request::Batch(batch)).replies;
        assert!(bulk(&replies).is_some(), "the script fails, or leaves the log: {}", replies.escape_ascii());
    }
    log.scenario
}

/// One section of `redis.txt`.
fn scripted(section: &str) -> Scenario {
    let mut lines = section.lines().filter(|line| !line.is_empty());
    let mut log = Writer::new::<Redis>(lines.next().expect("a section has a name"));
    let (mut dump, mut watches) = (Vec::new(), 0);
    for line in lines {
        if let Some(elapsed_ms) = line.strip_prefix('+') {
            log.now_ms += elapsed_ms.parse::<i64>().expect("a number");
            log.run(&Request::Tick);
            continue;
        }
        let (sender, line) = match line.strip_prefix('@').and_then(|line| line.split_once(' ')) {
            Some((number, line)) => (number.parse().expect("a number"), line),
            None => (1, line),
        };
        let redis_machine::Outcome { replies, refusal, .. } =
            log.run(&Request::Batch(Batch { watches, ..batch(client(1, sender), line, &dump) }));
        if let Some(redis_machine::Refusal::LongScript(id)) = refusal {
            let script = log.applier.machine().reader().lock().long_script(id).expect("the shard is held");
            for step in script.run(Default::default()).steps {
                log.run(&Request::Script(step));
            }
        }
        watches = if sender == 1 { line.starts_with("watch").into() } else { watches };
        dump = bulk(&replies).map_or(dump, <[u8]>::to_vec);
    }
    log.scenario
}

fn follow() -> Scenario {
    use redis_machine::follow::{Change, Position, Step};
    let (mut log, at) = (Writer::new::<Redis>("follow"), |offset| Position { offset, ..Position::default() });
    let change = Change { offset: 2, db: 1, command: batch(client(1, 1), "incr n", &[]).commands };
    let advance = Step::Advance(at(2), vec![change]);
    for step in
        [Step::Begin, Step::Advance(at(1), Vec::new()), advance.clone(), advance, Step::Inspect, Step::Finish]
    {
        log.run(&Request::Follow { step, quota_bytes: 0 });
    }
    log.scenario
}

fn fallback() -> Scenario {
    use redis_machine::fallback::{Registration, Step};
    let mut log = Writer::new::<Redis>("fallback");
    let limits = redis_machine::replication::FollowerLimits::without_field_expiry();
    let server = Registration { name: "a".into(), address: "b:1".into(), version: "c".into(), limits };
    let fence = |id| Step::Fence { id, duration_ms: 60_000 };
    for step in [
        Step::Register(server),
        fence(1),
        Step::Release(1),
        Step::Seal(1),
        fence(2),
        Step::Seal(2),
        Step::Inspect,
        Step::Remove,
    ] {
        log.run(&Request::Fallback(step));
        log.run(&Request::Batch(batch(client(1, 1), "incr n", &[])));
    }
    log.scenario
}

/// A transaction that is logged in parts, one that does not fit, and one that is abandoned.
fn parts() -> Scenario {
    let mut log = Writer::new::<Redis>("parts");
    let step = batch(client(1, 1), "multi ; set a 1 ; incr a ; exec", &[]).commands;
    let step_len = step.size() as u64;
    for (number, quota_bytes) in [(1, 0), (2, 0), (3, 1)] {
        for (offset, bytes) in (0..).step_by(40).zip(step.cursor().as_bytes().chunks(40)) {
            let step_len = if quota_bytes == 0 { step_len } else { 1 << 30 };
            let bytes = Bytes::copy_from_slice(bytes);
            let part =
                parts::Part { client: client(1, number), upload: 7, offset, step_len, bytes, quota_bytes };
            log.run(&Request::Part(part));
        }
    }
    for number in [1, 2] {
        let batch = Batch { client: client(1, number), ..Batch::default() };
        log.run(&Request::Assembled(parts::Assembled { batch, upload: 7, step_len, has_script: false }));
        log.now_ms += 100_000;
        log.run(&Request::Tick);
    }
    log.scenario
}

/// Marks for followers, which must not evict or expire as other entries do.
fn marks() -> Scenario {
    let mut log = Writer::new::<Redis>("marks");
    run(&mut log, "set brief v px 10");
    log.now_ms += 20;
    let anchor = Some(redis_machine::replication::Anchor { stream: 1, nonce: 2, offset: 3 });
    log.run(&Request::Mark(redis_machine::replication::Mark { nonce: 2, anchor, ..Default::default() }));
    log.scenario
}

/// Any command with any arguments, on keys of every type.
fn random(seed: u64) -> Scenario {
    let (mut log, mut rng) = (Writer::new::<Redis>("random"), Rng::new(seed));
    let specs: Vec<_> = table().specs().iter().filter(|spec| spec.route() != Route::FrontEnd).collect();
    let [keys, arguments] = [KEYS, ARGUMENTS].map(|words| words.split(' ').collect::<Vec<_>>());
    for step in 0..1_000 {
        if step % 8 == 0 {
            run(&mut log, &format!("del {KEYS} ; {FILL}"));
        }
        let request = |_| {
            let (sender, spec) =
                (client(rng.below(2), rng.below(3)), rng.pick(&specs).expect("there are commands"));
            let mut line: Vec<_> = spec.name.split('|').collect();
            let first = line.len();
            let optional = if spec.arity < 0 { rng.below(4) } else { 0 };
            while line.len() < spec.arity.unsigned_abs() as usize + optional as usize {
                let is_key = rng.chance_ppm(if line.len() == first { 900_000 } else { 150_000 });
                line.push(rng.pick(if is_key { &keys } else { &arguments }).expect("there are words"));
            }
            let request = match rng.below(60) {
                0 => Request::Tick,
                1 => Request::KeepAlive(sender.origin),
                2 => Request::Disconnect(sender),
                3 => Request::Unblock(sender),
                4 => Request::Touch(vec![DbKey { db: 0, key: bytes("list") }]),
                kind => {
                    Request::Batch(Batch { is_resp3: kind % 4 == 0, ..batch(sender, &line.join(" "), &[]) })
                }
            };
            request.to_bytes()
        };
        log.append((0..4).map(request).collect::<Vec<_>>());
        log.now_ms += rng.below(100) as i64;
    }
    log.scenario
}

/// Rights, the quota, and front-ends that fall silent.
fn limits() -> Scenario {
    let mut log = Writer::new::<Redis>("limits");
    let mut rights = Rights::default();
    rights.grant(Access::Write, KeyRange { start: bytes("a"), end: Some(bytes("b")) });
    let commands = "set a 1 ; incr a ; set b 1 ; flushall ; eval return_redis.call('set','b',1) 0";
    log.run(&Request::Batch(Batch { rights: Some(rights), ..batch(client(1, 1), commands, &[]) }));
    let commands = "setrange a 900 x ; set b 1 ; set c 1 ; multi ; set d 1 ; exec ; del a ; set e 1";
    log.run(&Request::Batch(Batch { quota_bytes: 1_000, ..batch(client(1, 1), commands, &[]) }));
    for number in 1..=3 {
        log.run(&Request::Batch(batch(client(2, number), "blpop queue 0", &[])));
    }
    log.run(&Request::Unblock(client(2, 3)));
    run(&mut log, "rpush queue one");
    log.run(&Request::KeepAlive(client(2, 1).origin));
    run(&mut log, "rpush queue two");
    for _ in 0..3 {
        log.now_ms += redis_machine::ORIGIN_TIMEOUT_MS;
        log.run(&Request::Tick);
    }
    log.scenario
}

/// Every command under the rules of `ACL` users: its categories, and the access that it needs to its keys and channels.
fn acl() -> Scenario {
    let mut log = Writer::new::<Redis>("acl");
    let specs = Vec::from_iter(table().specs().iter().filter(|spec| spec.route() != Route::FrontEnd));
    let mut lines = Vec::from_iter(specs.iter().map(|spec| {
        let words = spec.name.split('|').map(str::to_owned).chain((1..).map(|word: u32| word.to_string()));
        Vec::from_iter(words.take(spec.arity.unsigned_abs() as usize)).join(" ")
    }));
    lines.extend(ACL_LINES.map(str::to_owned));
    let categories = BTreeSet::from_iter(specs.iter().flat_map(|spec| spec.acl_categories()));
    let by_category = categories.iter().map(|category| format!("-@all +@{category} ~* &*"));
    for rules in by_category.chain(ACL_RULES.map(str::to_owned)) {
        let mut acl = Acl::default();
        rules.split(' ').for_each(|rule| acl.add_rule(&bytes(rule)));
        let mut rights = Rights::default();
        rights.acl = Some(acl);
        log.append(lines.iter().zip(2..).map(|(line, number)| {
            Request::Batch(Batch { rights: Some(rights.clone()), ..batch(client(1, number), line, &[]) })
                .to_bytes()
        }));
    }
    log.scenario
}

/// Each policy evicts for the quota that requests carry, and ticks go on after that quota has fallen.
fn cache() -> Scenario {
    let mut log = Writer::new::<Redis>("cache");
    let write =
        |quota_bytes, line: &str| Request::Batch(Batch { quota_bytes, ..batch(client(1, 1), line, &[]) });
    for policy in POLICIES.split(' ') {
        run(&mut log, &format!("flushall ; config set maxmemory-policy {policy}"));
        for key in 0..20 {
            log.now_ms += 1_000;
            let expiry =
                if key < 10 { format!("expire k{key} {}", 200 - 2 * key) } else { "get k9".to_owned() };
            log.run(&write(8_000, &format!("setrange k{key} 1000 x ; {expiry} ; keys *")));
        }
    }
    run(&mut log, "flushall ; config set maxmemory-policy allkeys-lru");
    run(&mut log, &Vec::from_iter((0..1_500).map(|key| format!("set k{key} v"))).join(" ; "));
    log.run(&write(8_000, "set new v ; dbsize"));
    for _ in 0..3 {
        log.run(&Request::Tick);
    }
    for key in 0..12 {
        let value = bytes(&"x".repeat(1_000));
        let store =
            Store { mode: Mode::Set, value, flags: 0, expiry: Expiry(0), cas: None, invalidates: false };
        let operations = vec![Operation { key: bytes(&format!("item{key}")), action: Action::Store(store) }];
        log.run(&Request::Memcached(memcached::Batch { rights: None, quota_bytes: 8_000, operations }));
    }
    run(&mut log, "keys *");
    log.scenario
}

/// The estimated sizes of values, by which keys are evicted and writes refused.
fn sizes() -> Scenario {
    let mut log = Writer::new::<Redis>("sizes");
    for offset in [0, 20, 130, 1_100, 9_000, 70_000, 600_000] {
        run(&mut log, &format!("setrange k {offset} x ; memory usage k ; del k"));
    }
    let additions = [
        "rpush k #",
        "sadd k #",
        "hset k # v",
        "hsetex k ex 100 fields 1 # v",
        "zadd k 0 #",
        "zadd k # #",
        "xadd k * f #",
    ];
    for addition in additions {
        for (count, width) in [(1, 1), (10, 30), (300, 3), (10, 3_000)] {
            let commands = (0..count).map(|element| addition.replace('#', &format!("{element:0width$}")));
            run(&mut log, &Vec::from_iter(commands).join(" ; "));
            run(&mut log, "memory usage k ; object encoding k ; del k");
        }
    }
    log.scenario
}

fn memcached(seed: u64) -> Scenario {
    let (mut log, mut rng) = (Writer::new::<Redis>("memcached"), Rng::new(seed));
    let mut last_cas = 0;
    for _ in 0..300 {
        log.now_ms += rng.below(400) as i64;
        let key = bytes(rng.pick(&["a", "b", "c"]).expect("there are keys"));
        let operations = vec![Operation { key, action: memcached_action(&mut rng, last_cas) }];
        let outcome = log.run(&Request::Memcached(memcached::Batch { operations, ..Default::default() }));
        last_cas = outcome.memcached[0].item.cas;
    }
    let store =
        |mode| Store { mode, value: bytes("x"), flags: 0, expiry: Expiry(0), cas: None, invalidates: false };
    let actions = [
        Action::Store(store(Mode::Set)),
        Action::Join(store(Mode::Append), 2),
        Action::Join(store(Mode::Prepend), 2),
    ];
    let operations = actions.map(|action| Operation { key: bytes("a"), action }).to_vec();
    log.run(&Request::Memcached(memcached::Batch { operations, ..Default::default() }));
    log.scenario
}

fn memcached_action(rng: &mut Rng, last_cas: u64) -> Action {
    let [first, second, third] =
        [(); 3].map(|()| (rng.below(3) == 0).then(|| Expiry(rng.below(9) as i64 - 1)));
    let [is_on, is_also_on] = [(); 2].map(|()| rng.below(2) == 0);
    let cas = (rng.below(4) == 0).then_some(last_cas);
    let modes = [Mode::Set, Mode::Add, Mode::Replace, Mode::Append, Mode::Prepend];
    match rng.below(30) {
        0 => Action::Flush(first.unwrap_or_default()),
        1 => Action::LimitMemory(64),
        2..=4 => Action::Delete(Delete { cas, invalidates: is_on, touch: first }),
        5..=9 => Action::Count(Count {
            is_decrement: is_on,
            delta: 7,
            cas,
            create: first,
            initial: 3,
            touch: second,
        }),
        10..=16 => Action::Get(Get {
            wants_value: true,
            touch: first,
            create: second,
            recache: third,
            may_win: is_on,
            records_access: is_also_on,
        }),
        _ => Action::Store(Store {
            mode: *rng.pick(&modes).expect("there are modes"),
            value: bytes(rng.pick(&["1", "20", "x"]).expect("there are values")),
            flags: rng.below(3) as u32,
            expiry: first.unwrap_or_default(),
            cas,
            invalidates: is_on,
        }),
    }
}

/// Parts of an RDB file.
fn import() -> Scenario {
    let mut log = Writer::new::<Redis>("import");
    run(&mut log, FILL);
    let mut parts = Vec::new();
    for key in KEYS.split(' ') {
        let Some(dump) = bulk(&run(&mut log, &format!("dump {key}"))).map(Bytes::copy_from_slice) else {
            continue;
        };
        let part = |offset, is_last, part| Part {
            db: 1,
            key: bytes(key),
            expires_ms: Some(1_900_000_000_000),
            offset,
            is_last,
            bytes: part,
        };
        parts.extend([
            part(0, true, dump.clone()),
            part(0, false, dump.slice(..5)),
            part(5, true, dump.slice(5..)),
        ]);
    }
    let libraries = vec![bytes("#!lua name=lib\nredis.register_function('one', function() return 1 end)")];
    let settings = vec![Setting { name: bytes("maxmemory-policy"), value: bytes("allkeys-lru") }];
    for quota_bytes in [1, 0] {
        let import = Import {
            libraries: libraries.clone(),
            parts: parts.iter().cloned().collect(),
            settings: settings.clone(),
        };
        log.run(&Request::Import { import, quota_bytes });
    }
    log.scenario
}

/// Half of the slots move to a new shard, while a client writes to both.
fn reshard() -> (Scenario, Scenario) {
    let (mut source, mut target) =
        (Writer::new::<Redis>("reshard source"), Writer::new::<Redis>("reshard target"));
    let take = |log: &mut Writer, step| {
        Report::from_bytes(log.run(&Request::Reshard(step)).replies.into())
            .expect("a step is answered by a report")
    };
    run(&mut source, &format!("{FILL} ; set {{a}} 1 ex 100 ; script load return_1 ; config set timeout 5"));
    source.run(&Request::Batch(batch(client(1, 2), "blpop {a}queue 0", &[])));
    take(&mut source, Step::Assign { epoch: 1, slots: SlotRange::ALL.into() });
    let seeds = source.applier.machine().reader().lock().seed_steps();
    for step in seeds.into_iter().chain([Step::Assign { epoch: 1, slots: SlotSet::default() }, Step::Inspect])
    {
        take(&mut target, step);
    }
    take(
        &mut target,
        Step::Share(redis_machine::reshard::MemoryShare { bytes_elsewhere: 1 << 20, other_shards: 1 }),
    );
    let mut layout = Layout::initial(1);
    layout.begin(2);
    let mut mover = Mover::new(1, layout.pending()[0], MoveLimits { slots: 4096, bytes: 100 }).surrendering();
    loop {
        let keys = source.applier.machine().reader().lock().source_keys();
        let Some((side, step)) = mover.next_step(keys) else { return (source.scenario, target.scenario) };
        mover.on_report(take(if side == Side::Source { &mut source } else { &mut target }, step));
        for (index, log) in [(0, &mut source), (1, &mut target)] {
            let shard = Some(ShardPosition { index, count: 2, epoch: 1 });
            log.run(&Request::Batch(Batch { shard, ..batch(client(1, 1), "get {a} ; incr {a}", &[]) }));
        }
    }
}

fn client(member: u64, number: u64) -> ClientId {
    ClientId { origin: Origin { member, incarnation: 1 }, number }
}

fn run(log: &mut Writer, line: &str) -> Vec<u8> {
    log.run(&Request::Batch(batch(client(1, 1), line, &[]))).replies
}

/// The commands of a line in the syntax of `redis.txt`.
fn batch(client: ClientId, line: &str, dump: &[u8]) -> Batch {
    let mut batch = Batch { client, ..Batch::default() };
    for command in line.split(" ; ") {
        let argument = |(position, word): (usize, &str)| match word {
            "DUMP" => dump.to_vec(),
            name if position == 0 => name.into(),
            word => word.replace('_', " ").replace("\\ ", "_").replace("\\n", "\n").into_bytes(),
        };
        let arguments: Vec<_> = command.split(' ').enumerate().map(argument).collect();
        batch.commands.push(&arguments.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    batch
}

/// The content of a bulk reply.
fn bulk(reply: &[u8]) -> Option<&[u8]> {
    let start = reply.strip_prefix(b"$")?.iter().position(|byte| *byte == b'\n')? + 2;
    reply.get(start..reply.len() - 2)
}
