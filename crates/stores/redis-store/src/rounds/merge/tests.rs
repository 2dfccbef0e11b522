//! Runs seeded requests on one machine separately and on another merged, and compares what each client gets.

use bytes::Bytes;
use redis_machine::memcached::{Count, Expiry, Operation, Store};
use redis_machine::{Access, KeyRange, Machine, Origin, Refusal, Rights};
use state_machine::{Applier, Content, Header, Version};
use types::{Command, Epoch, Rng, SessionId, WallTime, Wire};

use super::*;

/// Keys are shared by all types, so that many commands fail.
const COMMANDS: [&str; 26] = [
    "set K N",
    "set K text nx ex 100",
    "set K N nonsense",
    "incrby K N",
    "append K N",
    "mset K N b1 N",
    "del K",
    "expire K N",
    "hset K field N",
    "hincrby K field N",
    "rpush K N N",
    "ltrim K 0 2",
    "sadd K N",
    "zadd K incr N member",
    "zincrby K 0.5 member",
    "xadd K * field N",
    "setrange K 2 N",
    "rename K b1",
    "copy K b1 db 1 replace",
    "lset K 0 N",
    "linsert K before N N",
    "lrem K 0 N",
    "smove K b1 N",
    "zremrangebyscore K 0 N",
    "xtrim K maxlen 1",
    "geoadd K 13 52 N",
];

/// `SameAsSeparate`, with errors, refused rights, both protocols, two databases, and a limit of memory that some writes exceed.
#[test]
fn each_client_gets_the_replies_that_its_own_request_would_get() {
    let (mut merges, mut errors) = (0, String::new());
    for seed in 0..30 {
        let (mut rng, mut separate, mut together) = (Rng::new(seed), Replica::new(), Replica::new());
        if seed % 3 == 0 {
            let limit = request("config set maxmemory 1500", Batch::default());
            assert_eq!(separate.apply(&limit).replies, b"+OK\r\n");
            together.apply(&limit);
        }
        for _ in 0..10 {
            let requests =
                Vec::from_iter((1..2 + rng.below(40)).map(|client| random_request(&mut rng, client)));
            for (merged, parts) in merge(&requests) {
                let whole = together.apply(&merged.request);
                assert_eq!(merged.clients, parts.len());
                merges += parts.len() - 1;
                for (own, steps) in parts {
                    let (expected, part) = (separate.apply(own), part_of(&whole, steps).unwrap());
                    let Outcome { sequence, hits, misses, .. } = expected;
                    assert_eq!(Outcome { sequence, hits, misses, ..part }, expected, "seed {seed}: {own:?}");
                    errors += &String::from_utf8_lossy(&expected.replies);
                }
            }
        }
        assert_eq!(together.contents(), separate.contents(), "seed {seed}");
    }
    assert!(merges > 1000, "{merges}");
    for code in ["-WRONGTYPE", "-NOPERM", "-OOM", "-ERR"] {
        assert!(errors.contains(code), "no reply was {code}");
    }
}

#[test]
fn a_request_that_concerns_its_connection_or_may_have_a_long_reply_is_not_plain() {
    let is_plain = |lines: &str| Plain::of(&request(lines, Batch::default())).is_some();
    assert!(is_plain("SET key get; Incr n; set key value EX 10"));
    let others =
        ["set k v GET", "get k", "lpop k", "getset k v", "select 1", "watch k", "blpop k 0", "nonsense"];
    for other in
        others.into_iter().chain(["multi; set k v; exec", "eval script 0", "publish c m", "flushall"])
    {
        assert!(!is_plain(&format!("set key value; {other}")), "{other}");
    }
    assert!(!is_plain(&format!("set key {}", "v".repeat(MERGED_MAX.bytes))));
    assert!(!is_plain(&["incr n"; MERGED_MAX.steps + 1].join("; ")));
    assert!(Plain::of(&Request::Batch(Batch::default())).is_none());
}

/// `UnansweredNeverRan`.
#[test]
fn a_refusal_reaches_only_the_client_whose_steps_it_interrupts() {
    let refusal = Some(Refusal::Frozen);
    let whole = Outcome { replies: b"abbccc".to_vec(), ends: vec![1, 3, 6], refusal, ..Outcome::default() };
    let part = |steps| part_of(&whole, steps).map(|part| (part.replies, part.ends, part.refusal));
    assert_eq!(part(0..1), Some((b"a".to_vec(), vec![1], None)));
    assert_eq!(part(1..3), Some((b"bbccc".to_vec(), vec![2, 5], None)));
    assert_eq!(part(2..5), Some((b"ccc".to_vec(), vec![3], refusal)));
    assert_eq!((part(3..4), part(5..6)), (None, None));
}

#[test]
fn a_withdrawn_request_answers_nobody() {
    assert_eq!(part_of(&Replica::new().append(Bytes::new()).unwrap(), 0..1), None);
}

#[test]
fn a_merged_request_is_bounded_and_belongs_to_no_connection() {
    let client = ClientId { origin: Origin { member: 1, incarnation: 1 }, number: 7 };
    for (line, clients) in
        [("incr n".to_owned(), MERGED_MAX.steps), (format!("set k {}", "v".repeat(2000)), 6)]
    {
        let requests = vec![request(&line, Batch { client, ..Batch::default() }); 200];
        let (first, _) = merge(&requests).remove(0);
        assert_eq!(first.clients, clients);
        assert!(matches!(first.request, Request::Batch(batch) if batch.client.number == 0));
    }
}

type Parts<'a> = Vec<(&'a Request, Range<usize>)>;

/// Appends each request to the first merged one that takes it.
fn merge(requests: &[Request]) -> Vec<(MergedRequest, Parts<'_>)> {
    let mut all: Vec<(MergedRequest, Parts<'_>)> = Vec::new();
    for request in requests {
        let plain = Plain::of(request).unwrap();
        match all.iter_mut().find_map(|(merged, parts)| Some((merged.append(plain)?, parts))) {
            Some((steps, parts)) => parts.push((request, steps)),
            None => {
                let (merged, steps) = MergedRequest::starting_with(plain);
                all.push((merged, vec![(request, steps)]));
            }
        }
    }
    all
}

/// Commands that are separated by semicolons.
fn request(lines: &str, mut batch: Batch) -> Request {
    for line in lines.split("; ") {
        batch.commands.push(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
    }
    Request::Batch(batch)
}

fn random_request(rng: &mut Rng, number: u64) -> Request {
    let rights = (rng.below(4) == 0).then(|| {
        let mut rights = Rights::default();
        for access in [Access::Read, Access::Write] {
            rights.grant(access, KeyRange { start: "a".into(), end: Some("b".into()) });
        }
        rights
    });
    let key = |rng: &mut Rng| format!("{}{}", ["a", "b"][rng.below(2) as usize], rng.below(6));
    if rng.below(5) == 0 {
        let operation = |_| Operation { key: key(rng).into(), action: random_action(rng) };
        let operations = (0..3).map(operation).collect();
        return Request::Memcached(memcached::Batch { rights, quota_bytes: 0, operations });
    }
    let lines = Vec::from_iter((0..1 + rng.below(4)).map(|_| {
        let command = COMMANDS[rng.below(COMMANDS.len() as u64) as usize];
        command.replace('N', &rng.below(1000).to_string()).replace('K', &key(rng))
    }));
    let client = ClientId { origin: Origin { member: 1, incarnation: 1 }, number };
    let (db, is_resp3) = (rng.below(2) as u8, rng.below(2) == 0);
    request(&lines.join("; "), Batch { client, db, is_resp3, rights, ..Batch::default() })
}

fn random_action(rng: &mut Rng) -> Action {
    match rng.below(3) {
        0 => Action::Count(Count { delta: rng.below(100), ..Count::default() }),
        1 => Action::Delete(memcached::Delete::default()),
        _ => Action::Store(Store {
            mode: [memcached::Mode::Set, memcached::Mode::Add][rng.below(2) as usize],
            value: rng.below(1000).to_string().into(),
            flags: 0,
            expiry: Expiry(0),
            cas: None,
            invalidates: false,
        }),
    }
}

/// A machine whose time stands still.
struct Replica {
    applier: Applier<Machine>,
    number: u64,
}

impl Replica {
    fn new() -> Replica {
        let mut replica = Replica { applier: Applier::new(Machine::default(), Header::default()), number: 0 };
        replica.append(Bytes::new());
        replica.append(Version::SUPPORTED.to_command());
        // Otherwise memcached's first item would turn on eviction, whose choices are random.
        replica.apply(&request("config set maxmemory 100000000", Batch::default()));
        replica
    }

    fn apply(&mut self, request: &Request) -> Outcome {
        self.append(request.to_bytes()).unwrap()
    }

    fn append(&mut self, body: Bytes) -> Option<Outcome> {
        let commands = vec![Command { session: SessionId(1), number: self.number, acked_below: 0, body }];
        self.number += 1;
        let entry =
            Content::Commands(types::Batch { wall: WallTime(1_700_000_000_000), commands }.to_bytes());
        let slot = self.applier.applied().0.next();
        self.applier.apply(slot, &[(Epoch::of(1), entry)]).unwrap().replies.pop()
    }

    fn contents(&mut self) -> Vec<Vec<u8>> {
        let keys = Vec::from_iter((0..6).flat_map(|number| [format!("a{number}"), format!("b{number}")]));
        let lines = Vec::from_iter(keys.iter().map(|key| format!("dump {key}; pttl {key}"))).join("; ");
        (0..2).map(|db| self.apply(&request(&lines, Batch { db, ..Batch::default() })).replies).collect()
    }
}
