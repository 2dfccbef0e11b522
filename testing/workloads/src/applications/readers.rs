//! Transactions that overlap and read one key, which a client writes or whose lock expires.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::Client;
use cluster::wait::{eventually, eventually_within};
use serde_json::{Value, json};

use crate::{kv, net, server};

const READERS: u32 = 4;
/// How long the participant takes for each phase, and so how long a reader stays prepared.
const PHASE: Duration = Duration::from_millis(600);
const TTL: Duration = Duration::from_secs(3);
/// From a lock's expiry until all that it guards has ended.
const EXPIRY_LIMIT: Duration = Duration::from_secs(4);
const TRANSACTIONS: &str = "/althing/v1/transactions";

/// Runs on a healthy cluster that may call this process, and returns a summary.
///
/// # Errors
/// The readers keep a writer or the lock's next holder out, or cannot run.
pub fn check_overlapping_readers(admin: &Client, member: SocketAddr) -> anyhow::Result<String> {
    let participant = server::serve(member, |path| {
        sleep(if path.ends_with("prepare") { PHASE } else { PHASE / 8 });
        200
    })?;
    admin.insist(&format!("resource add slow-billing http://{participant}"), "exists")?;
    let get = json!({ "keyspace": "default", "get": "price" });
    eventually(|| bill(member, &get))?;
    beside_readers(member, &get, || {
        net::json(member, "POST /v3/kv/put", &json!({ "key": kv::encode("price") }))
    })
    .with_context(|| format!("{READERS} readers keep a writer out"))?;
    let took = check_expiry(member)?;
    check_late_guard(admin, member)?;
    Ok(format!(
        "a writer passed {READERS} readers, and their lock with a TTL of {TTL:?} passed on after {took:.1?}"
    ))
}

/// Nobody renews the lock. Returns how long it was held.
fn check_expiry(member: SocketAddr) -> anyhow::Result<Duration> {
    let acquire = |ttl: Duration| {
        let timeout_ms = (TTL + EXPIRY_LIMIT).as_millis() as u64;
        let request = json!({ "name": "billing", "ttl_seconds": ttl.as_secs(), "timeout_ms": timeout_ms });
        net::json(member, "POST /althing/v1/locks/acquire", &request)
    };
    let began = Instant::now();
    let guard = json!({ "keyspace": "default", "guard": "billing", "fence": acquire(TTL)?["fence"] });
    let idle = begin(member)?;
    net::json(member, &format!("POST {idle}/operations"), &json!({ "operations": [guard] }))?;

    beside_readers(member, &guard, || acquire(TTL + EXPIRY_LIMIT))
        .context("guards keep an expired lock alive")?;
    let took = began.elapsed();
    ensure!(bill(member, &guard).is_err(), "an expired lock has guarded a commit");
    eventually_within(EXPIRY_LIMIT, || {
        let shown = net::request(member, &format!("GET {idle}"), "")?;
        let has_aborted =
            shown.status == 404 || serde_json::from_str::<Value>(&shown.body)?["state"] == "aborted";
        ensure!(has_aborted, "a transaction outlives the lock that guards it: {}", shown.body);
        Ok(took)
    })
}

/// A slow commit keeps the key of a lock that has expired. That key must admit no new guard.
fn check_late_guard(admin: &Client, member: SocketAddr) -> anyhow::Result<()> {
    let ready_at = Instant::now() + TTL + EXPIRY_LIMIT;
    let participant = server::serve(member, move |path| {
        if path.ends_with("commit") {
            sleep(ready_at.saturating_duration_since(Instant::now()));
        }
        200
    })?;
    admin.insist(&format!("resource add slow-shipping http://{participant}"), "exists")?;
    let request = json!({ "name": "shipping", "ttl_seconds": TTL.as_secs() });
    let grant = net::json(member, "POST /althing/v1/locks/acquire", &request)?;
    let guard = json!({ "keyspace": "default", "guard": "shipping", "fence": grant["fence"] });
    let slow = json!({ "operations": [guard, { "resource": "slow-shipping", "payload": {} }] });
    std::thread::scope(|scope| {
        scope.spawn(|| net::json(member, &format!("POST {TRANSACTIONS}"), &slow));
        sleep(TTL + EXPIRY_LIMIT / 3);
        let late = begin(member)?;
        let answer = net::request(
            member,
            &format!("POST {late}/operations"),
            &json!({ "operations": [guard] }).to_string(),
        )?;
        ensure!(answer.status == 409, "the guard of an expired lock gets {} {}", answer.status, answer.body);
        Ok(())
    })
}

/// Returns the path of a transaction that outlasts the checks.
fn begin(member: SocketAddr) -> anyhow::Result<String> {
    let begun = net::json(member, &format!("POST {TRANSACTIONS}/begin"), &json!({ "timeout_ms": 120_000 }))?;
    Ok(format!("{TRANSACTIONS}/{}", begun["id"].as_str().context("a transaction without an id")?))
}

fn beside_readers<T>(member: SocketAddr, read: &Value, work: impl FnOnce() -> T) -> T {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..READERS {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    // A reader may be aborted for the writer's sake.
                    bill(member, read).inspect_err(|_| sleep(PHASE / 8)).ok();
                }
            });
            sleep(PHASE / READERS);
        }
        let outcome = work();
        is_over.store(true, Ordering::Relaxed);
        outcome
    })
}

fn bill(member: SocketAddr, read: &Value) -> anyhow::Result<Value> {
    let operations = json!([read, { "resource": "slow-billing", "payload": {} }]);
    net::json(member, &format!("POST {TRANSACTIONS}"), &json!({ "operations": operations }))
}
