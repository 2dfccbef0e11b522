//! A lock changes hands in order, except that two holders hang with live leases, and one freezes with its lease.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster::Client;
use cluster::wait::eventually;
use serde_json::{Value, json};

use crate::net;

const KINDS: [&str; 4] = ["consensus", "ticket", "write", "semaphore"];
const HOLDING_MS: [u64; 3] = [1, 20, 500];
const QUEUE_LENGTH: usize = 24;
/// The places of the holders that hang: one with a crowd behind it, and one with few waiters after quick hand-overs.
const HUNG: [usize; 2] = [0, 20];
const LONG_TTL_SECONDS: u64 = 3_600;
const MIN_HOLD: Duration = Duration::from_secs(8);

/// Runs on a healthy cluster. The seed chooses the kind of lock, and how long it is held.
///
/// # Errors
/// A promise of the locks is broken.
pub fn check(admin: &Client, members: &[SocketAddr], seed: u64) -> anyhow::Result<String> {
    let kind = KINDS[seed as usize % KINDS.len()];
    let holding = Duration::from_millis(HOLDING_MS[seed as usize % HOLDING_MS.len()]);
    let member = |turn: usize| members[turn % members.len()];
    let join = |turn, ttl_seconds: u64, min_hold: Duration| {
        let request = json!({
            "name": "stock", "kind": kind, "permits": (kind == "semaphore").then_some(1), "wait": false,
            "ttl_seconds": ttl_seconds, "min_hold_seconds": min_hold.as_secs(),
        });
        post(member(turn), "acquire", &request)
    };
    let queue = (0..QUEUE_LENGTH).map(|turn| join(turn, LONG_TTL_SECONDS, Duration::ZERO));
    let queue = queue.collect::<anyhow::Result<Vec<_>>>()?;
    let last = &queue[QUEUE_LENGTH - 1];
    for (turn, entry) in queue.iter().enumerate() {
        ensure!(on(member(turn), "wait", entry)?["state"] == "held", "it is the turn of {entry}");
        ensure!(
            on(member(0), "renew", last)?["place"] == QUEUE_LENGTH - 1 - turn,
            "the last waiter has a wrong place"
        );
        std::thread::sleep(holding);
        if HUNG.contains(&turn) {
            diagnose_and_break(admin, member(0), entry, last)?;
        } else {
            ensure!(on(member(turn + 1), "release", entry)?["was"] == "held", "{entry} has lost the lock");
        }
    }

    ensure!(join(0, 5, Duration::ZERO)?["state"] == "held", "the lock is not free");
    let short_job = join(1, LONG_TTL_SECONDS, MIN_HOLD)?;
    let next = join(2, LONG_TTL_SECONDS, Duration::ZERO)?;
    await_grant(member(1), &short_job)?;
    let granted_at = Instant::now();
    on(member(1), "release", &short_job)?;
    await_grant(member(2), &next)?;
    // The time began before the grant's answer had arrived.
    let kept = granted_at.elapsed();
    ensure!(
        kept + Duration::from_millis(500) >= MIN_HOLD,
        "a least holding time of {MIN_HOLD:?} ended after {kept:?}"
    );
    on(member(2), "release", &next)?;
    Ok(format!("{QUEUE_LENGTH} {kind} locks in order, past two hung holders and a frozen one"))
}

fn diagnose_and_break(
    admin: &Client,
    member: SocketAddr,
    holder: &Value,
    waiter: &Value,
) -> anyhow::Result<()> {
    eventually(|| {
        on(member, "wait", waiter)?;
        let words = format!("fence {} has held it", holder["fence"]);
        ensure!(admin.output("doctor --json")?.contains(&words), "doctor does not name the hung holder");
        Ok(())
    })?;
    let name = format!("lock/default/stock@{}", holder["fence"]);
    eventually(|| {
        on(member, "wait", waiter)?;
        let listing = net::json(member, "GET /althing/v1/work?kind=lock&prefix=stock", &Value::Null)?;
        let work = &listing["work"][0];
        ensure!(work["name"] == name && work["state"] == "stuck", "{name} is not listed as stuck: {listing}");
        Ok(())
    })?;
    admin.run(&format!("work break {name} --yes"))?;
    ensure!(on(member, "renew", holder)?["error"] == "lost", "a broken lock was renewed");
    Ok(())
}

fn await_grant(member: SocketAddr, entry: &Value) -> anyhow::Result<()> {
    eventually(|| {
        let standing = on(member, "wait", entry)?;
        ensure!(standing["state"] == "held", "no grant: {standing}");
        Ok(())
    })
}

fn on(member: SocketAddr, action: &str, entry: &Value) -> anyhow::Result<Value> {
    post(member, action, &json!({ "name": "stock", "lease": entry["lease"], "fence": entry["fence"] }))
}

fn post(member: SocketAddr, action: &str, body: &Value) -> anyhow::Result<Value> {
    let response = net::request(member, &format!("POST /althing/v1/locks/{action}"), &body.to_string())?;
    Ok(serde_json::from_str(&response.body)?)
}
