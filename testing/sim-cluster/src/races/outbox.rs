//! A subscriber refuses more keys than a member keeps in memory. The leader changes, and an operator discards parked messages.
//! Then a new leader finds a message in the format of cluster version 3, as a restore can bring it back.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::{eventually, until};
use operator::Machines;
use serde_json::{Value, json};
use types::sync::lock;
use workloads::{net, server};

use super::lead;
use crate::site::Site;

/// A message's key is its remainder by this.
const KEYS: u64 = 1100;
const MESSAGES: u64 = 2 * KEYS;
const MESSAGES_PER_COMMIT: u64 = 100;
/// The parked keys and the frontier have been stored after this long.
const SAVE_TIME: Duration = Duration::from_secs(3);

#[derive(Default)]
struct Subscriber {
    is_mended: bool,
    called: BTreeSet<u64>,
    taken: BTreeSet<u64>,
    early: Vec<u64>,
}

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    lead(site, 0, "system")?;
    let mended = subscribe(site, "mended")?;
    let given_up = subscribe(site, "given-up")?;
    publish(site, 0..KEYS)?;
    until("each key has had a call", || {
        Ok([&mended, &given_up].iter().all(|it| lock(it).called.len() as u64 == KEYS))
    })?;
    publish(site, KEYS..MESSAGES)?;
    sleep(SAVE_TIME);
    lead(site, 1, "system")?;
    sleep(SAVE_TIME);

    let admin = site.admin();
    eventually(|| admin.run("tx outbox discard topic:raced --subscriber given-up --all"))?;
    sleep(SAVE_TIME);
    lock(&given_up).called.clear();
    lock(&mended).is_mended = true;
    until("the mended subscriber has every message", || Ok(lock(&mended).taken.len() as u64 == MESSAGES))?;
    let early = lock(&mended).early.clone();
    ensure!(early.is_empty(), "these overtook a message of their key: {early:?}");
    ensure!(lock(&given_up).called.is_empty(), "a discarded message was sent");
    for name in ["mended", "given-up"] {
        admin.insist(&format!("subscription remove raced {name}"), "has no subscription")?;
    }
    deliver_old_row(site)?;
    Ok(format!("{MESSAGES} messages of refused keys arrived in order under a new leader"))
}

fn deliver_old_row(site: &Site) -> anyhow::Result<()> {
    let subscriber = subscribe(site, "late")?;
    lock(&subscriber).is_mended = true;
    let position = format!("{:030}", 1);
    let message = json!({ "id": "old", "destination": { "topic": "raced" }, "body": "7" });
    let row = json!({ "origin": 1, "position": position, "message": message });
    let admin = site.admin();
    eventually(|| admin.run(&format!("put coordinator/v1/outbox/{position} {row} --keyspace system")))?;
    // The second move is a change of the leader, whichever member has led before.
    lead(site, 1, "system")?;
    lead(site, 2, "system")?;
    until("the subscriber has the message of cluster version 3", || {
        Ok(lock(&subscriber).taken.contains(&7))
    })?;
    admin.insist("subscription remove raced late", "has no subscription").map(drop)
}

fn subscribe(site: &Site, name: &str) -> anyhow::Result<Arc<Mutex<Subscriber>>> {
    let subscriber = Arc::<Mutex<Subscriber>>::default();
    let shared = subscriber.clone();
    let address = server::serve_with_bodies(site.cluster.addresses("default")[0], move |_, body| {
        body.parse().map_or(400, |message| lock(&shared).answer(message))
    })?;
    site.admin()
        .insist(&format!("subscription add raced {name} http://{address}/ --parallel 8"), "exists")?;
    Ok(subscriber)
}

fn publish(site: &Site, messages: Range<u64>) -> anyhow::Result<()> {
    let member = site.cluster.addresses("default")[0];
    let operation = |it: u64| json!({ "publish": "raced", "message": it, "key": (it % KEYS).to_string() });
    for first in messages.step_by(MESSAGES_PER_COMMIT as usize) {
        let operations: Value = (first..first + MESSAGES_PER_COMMIT).map(operation).collect();
        let body = json!({ "id": format!("raced-{first}"), "operations": operations });
        eventually(|| net::json(member, "POST /althing/v1/transactions", &body))?;
    }
    Ok(())
}

impl Subscriber {
    /// Until it is mended, it takes every other key. That leaves more runs of messages than a leader stores.
    fn answer(&mut self, message: u64) -> u16 {
        self.called.insert(message);
        if message.checked_sub(KEYS).is_some_and(|earlier| !self.taken.contains(&earlier)) {
            self.early.push(message);
        }
        if !self.is_mended && !message.is_multiple_of(2) {
            return 422;
        }
        self.taken.insert(message);
        200
    }
}
