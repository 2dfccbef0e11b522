//! Holders, waiters, least holding times and lock delays.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};

use super::{Finish, Members, patiently};

const ACQUIRE: &str = "POST /althing/v1/locks/acquire";
const RENEW: &str = "POST /althing/v1/locks/renew";
const RELEASE: &str = "POST /althing/v1/locks/release";

/// Outlasts a run.
const LONG_SECONDS: u64 = 3_600;
/// Outlasts the next restart or finalization.
const SHORT_SECONDS: u64 = 20;
const DEAD_TTL_SECONDS: u64 = 5;

/// Each request keeps its fence and its place, and the lock passes on in order.
pub fn holder_and_waiters(members: &Members, name: String) -> anyhow::Result<Finish> {
    let requests = ["first", "second", "third"].map(|id| request(&name, id));
    let mut entries = Vec::new();
    for (status, request) in [200, 202, 202].into_iter().zip(&requests) {
        let answer = members.expect(status, ACQUIRE, request)?;
        entries.push(json!({ "name": name, "lease": answer["lease"], "fence": answer["fence"] }));
    }
    Ok(Box::new(move |members| {
        for (holder, held) in entries.iter().enumerate() {
            for (place, (request, entry)) in requests.iter().zip(&entries).skip(holder).enumerate() {
                let answer = members.expect(if place == 0 { 200 } else { 202 }, ACQUIRE, request)?;
                ensure!(answer["fence"] == entry["fence"], "{entry} has become {answer}");
            }
            members.expect(200, RENEW, held)?;
            members.ask(RELEASE, held)?;
            members.expect(410, RENEW, held)?;
        }
        Ok(())
    }))
}

/// Two holders never renew. `field` keeps one lock until it is broken, and the other until its time is over.
pub fn dead_holders(members: &Members, name: &str, field: &str) -> anyhow::Result<Finish> {
    let began = Instant::now();
    let successor = |seconds: u64| {
        let name = format!("{name}-{seconds}");
        let dead =
            json!({ "name": name, "request_id": "dead", "ttl_seconds": DEAD_TTL_SECONDS, field: seconds });
        members.expect(200, ACQUIRE, &dead)?;
        let next = request(&name, "next");
        members.ask(ACQUIRE, &next).map(|_| next)
    };
    let short = successor(SHORT_SECONDS)?;
    let long = successor(LONG_SECONDS)?;
    Ok(Box::new(move |members| {
        patiently(|| members.expect(200, ACQUIRE, &short))?;
        let kept = began.elapsed();
        ensure!(kept >= Duration::from_secs(SHORT_SECONDS), "the lock has passed on after {kept:.1?}");
        members.expect(202, ACQUIRE, &long)?;
        members.expect(200, "POST /althing/v1/locks/break", &json!({ "name": long["name"] }))?;
        members.expect(200, ACQUIRE, &long).map(drop)
    }))
}

fn request(name: &str, id: &str) -> Value {
    json!({ "name": name, "request_id": id, "ttl_seconds": LONG_SECONDS, "wait": false })
}
