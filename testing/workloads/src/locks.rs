//! Clients increment a counter under a lock of the HTTP API, with writes that are guarded by its fence.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use types::sync::lock;

use crate::mild::refusals::OwnTimeout;
use crate::{Target, Workload, kv, net};

const CLIENTS: usize = 2;
const PAUSE: Duration = Duration::from_millis(400);

/// A lock whose release is lost holds up the others for this long.
const TTL_SECONDS: u64 = 12;

/// Well below the time-out of the connection, so that a waiter is answered and leaves the queue.
const WAIT_MS: u64 = 3_000;

/// The workload, in the keyspace `default`.
pub struct Locks;

/// What the clients wrote, and the counter at the end.
#[derive(Default)]
pub struct History {
    increments: Vec<Increment>,
    writes_sent: u64,
    /// By member.
    found: Vec<u64>,
}

/// An acknowledged write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Increment {
    fence: u64,
    value: u64,
}

impl Workload for Locks {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let history = Mutex::new(History::default());
        std::thread::scope(|scope| {
            for _ in 0..CLIENTS {
                scope.spawn(|| cluster.client("default", PAUSE, Ok, |member| increment(*member, &history)));
            }
        });
        Ok(History { found: cluster.read_everywhere("default", read)?, ..history.into_inner()? })
    }

    fn check(history: &History) -> anyhow::Result<String> {
        let mut increments = history.increments.clone();
        increments.sort();
        for pair in increments.windows(2) {
            ensure!(pair[0].fence < pair[1].fence, "one fence was granted twice: {pair:?}");
            ensure!(pair[0].value < pair[1].value, "a holder missed the write of an earlier one: {pair:?}");
        }
        let last = increments.last().context("no write was acknowledged")?.value;
        for found in &history.found {
            ensure!(*found >= last, "the counter is {found}, after {last} was acknowledged");
            ensure!(
                *found <= history.writes_sent,
                "the counter is {found} after {} writes",
                history.writes_sent
            );
        }
        Ok(format!("{} increments under rising fences, and none lost", increments.len()))
    }
}

fn increment(member: SocketAddr, history: &Mutex<History>) -> anyhow::Result<()> {
    let acquire = json!({ "name": "counter-lock", "ttl_seconds": TTL_SECONDS, "timeout_ms": WAIT_MS });
    let answer = net::request(member, "POST /althing/v1/locks/acquire", &acquire.to_string())?;
    ensure!(answer.status != 409 || !answer.body.contains("timed_out"), OwnTimeout);
    ensure!(answer.status == 200, "the lock is not granted: {} {}", answer.status, answer.body);
    let grant: Value = serde_json::from_str(&answer.body)?;
    let (fence, key) =
        grant["fence"].as_u64().zip(grant["key"].as_str()).context("a grant without a fence")?;
    let value = read(member)? + 1;
    let guarded = json!({
        "compare": [{ "key": kv::encode(key), "target": "CREATE", "result": "EQUAL", "create_revision": fence }],
        "success": [{ "request_put": { "key": kv::encode("counter/value"), "value": kv::encode(&value.to_string()) } }],
    });
    lock(history).writes_sent += 1;
    ensure!(net::json(member, "POST /v3/kv/txn", &guarded)?["succeeded"] == true, "the lock was lost");
    lock(history).increments.push(Increment { fence, value });
    let release = json!({ "name": "counter-lock", "lease": grant["lease"], "fence": fence });
    net::json(member, "POST /althing/v1/locks/release", &release).map(drop)
}

fn read(member: SocketAddr) -> anyhow::Result<u64> {
    Ok(kv::list(member, "counter")?.get("value").map_or(Ok(0), |value| value.parse())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_write_and_a_second_holder_are_rejected() {
        let check = |increments: [(u64, u64); 2], found| {
            let increments = increments.map(|(fence, value)| Increment { fence, value }).into();
            Locks::check(&History { increments, writes_sent: 3, found: vec![found] })
        };
        assert!(check([(9, 3), (5, 1)], 3).is_ok(), "an unanswered write may take effect");
        assert!(check([(5, 1), (9, 2)], 1).is_err(), "the last write is lost");
        assert!(check([(5, 1), (9, 1)], 1).is_err(), "an earlier write is lost");
        assert!(check([(5, 1), (5, 2)], 2).is_err(), "two holders of one fence");
        assert!(check([(5, 1), (9, 2)], 4).is_err(), "more than was sent");
    }
}
