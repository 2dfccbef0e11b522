//! Misses, hits, expiry, and three eviction policies under the same requests.

use types::Rng;

use super::shard::{Reply, Shard};
use super::{Component, Steps, Verdict, seconds};

pub const DEMO: Component = Component {
    names: &["caches", "cache", "caching", "eviction"],
    summary: "Caches: values are shared until they expire, or are evicted to make room",
    part: "the state machine of a Redis keyspace",
    run,
};

const PAGES: u64 = 300;
const POPULAR_PAGES: u64 = 20;
const PAGE_BYTES: usize = 1000;
const PAGES_THAT_FIT: u64 = 30;
const REQUESTS: u64 = 2000;
const POPULAR_PERCENT: u64 = 70;

const POLICIES: [(&str, &str); 3] = [
    ("allkeys-random", "evicts any page"),
    ("allkeys-lru", "the least recently used"),
    ("allkeys-lfu", "the least often used"),
];

fn run(mut rng: Rng, steps: &mut Steps) -> Verdict {
    let mut shard = Shard::new();
    let (old, new) = (rng.between(20, 40), rng.between(41, 60));
    steps.begin(
        "A miss, then a hit",
        format!("Two web servers share a cache. web1 does not find a price there, so it asks the database, gets {old}, and stores that for 5 seconds. web2 then needs no database."),
    );
    get(&mut shard, steps, 0, "web1");
    set(&mut shard, steps, 100, "web1", old);
    let is_shared = get(&mut shard, steps, 1000, "web2") == Reply::Text(old.to_string());

    steps.begin(
        "Expiry",
        format!("At 2 s the price in the database changes to {new}. The cache does not know, and serves the stale price until it expires. So the time to live limits how old an answer can be."),
    );
    get(&mut shard, steps, 4000, "web2");
    let has_expired = get(&mut shard, steps, 5200, "web2") == Reply::Nil;
    set(&mut shard, steps, 5300, "web2", new);
    get(&mut shard, steps, 6000, "web1");

    steps.begin(
        "Eviction",
        format!("A site has {PAGES} pages, and the cache has room for {PAGES_THAT_FIT}. Of {REQUESTS} requests, {POPULAR_PERCENT} % are for {POPULAR_PAGES} popular pages. Each miss stores its page, and the policy chooses which other page to drop. Every hit spares the database a query."),
    );
    let mut draw = || match rng.below(100) < POPULAR_PERCENT {
        true => rng.below(POPULAR_PAGES),
        false => rng.between(POPULAR_PAGES, PAGES - 1),
    };
    let requests = Vec::from_iter((0..REQUESTS).map(|_| draw()));
    let mut fits = true;
    for (policy, meaning) in POLICIES {
        let (hits, pages_max) = serve(policy, &requests);
        fits &= pages_max <= PAGES_THAT_FIT;
        let percent = hits * 100 / REQUESTS;
        steps.row([policy, meaning, &format!("{percent} % hits"), &format!("{:4} queries", REQUESTS - hits)]);
    }
    Verdict {
        holds: is_shared && has_expired && fits,
        findings: format!("No expired value was served, and no cache kept more than {PAGES_THAT_FIT} pages."),
    }
}

fn get(shard: &mut Shard, steps: &mut Steps, at_ms: u64, client: &str) -> Reply {
    shard.now_ms = at_ms;
    let reply = shard.run("GET price");
    let answer = if reply == Reply::Nil { "miss".to_owned() } else { format!("hit: {reply}") };
    steps.row([&seconds(at_ms), client, "GET price", &answer]);
    reply
}

fn set(shard: &mut Shard, steps: &mut Steps, at_ms: u64, client: &str, price: u64) {
    shard.now_ms = at_ms;
    let command = format!("SET price {price} EX 5");
    steps.row([&seconds(at_ms), client, &command, &shard.run(&command).to_string()]);
}

/// Returns the number of hits, and the most pages that the cache has held.
fn serve(policy: &str, requests: &[u64]) -> (u64, u64) {
    let mut shard = Shard::new();
    let content = "x".repeat(PAGE_BYTES);
    let store = |shard: &mut Shard, page: u64| shard.run(&format!("SET page:{page:03} {content}"));
    // The limit is in bytes, and a key takes more than its value.
    (0..PAGES_THAT_FIT).for_each(|page| drop(store(&mut shard, page)));
    let limit = shard.used_bytes();
    shard.run("FLUSHALL");
    shard.run(&format!("CONFIG SET maxmemory {limit} maxmemory-policy {policy}"));
    let (mut hits, mut pages_max) = (0, 0);
    for &page in requests {
        shard.now_ms += 100;
        if shard.run(&format!("GET page:{page:03}")) == Reply::Nil {
            store(&mut shard, page);
            pages_max = pages_max.max(shard.run("DBSIZE").to_string().parse().unwrap_or(u64::MAX));
        } else {
            hits += 1;
        }
    }
    (hits, pages_max)
}
