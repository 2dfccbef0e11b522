//! How fast a slow subscriber gets messages with many keys while leaders are killed, and that each key keeps its order.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use cluster::tools::Althing;
use cluster::wait::until_ok_async;
use http::StatusCode;
use serde_json::{Value, json};

use super::api::Api;
use super::members::Members;
use super::outbox_load::{Subscriber, commit};

const KEYS: usize = 100;
const LATENCY: Duration = Duration::from_millis(20);
const KILLS: u32 = 3;
/// Messages a second, over the whole run.
const RATE_MIN: f64 = 500.0;

/// Both count the messages of each key. The backlog keeps the subscriber busy, so the run measures the delivery.
const MESSAGES_PER_COMMIT: u64 = 2;
const BACKLOG_MAX: u64 = 50;

pub async fn run(althing: &Althing, flags: &[String], duration: Duration) -> anyhow::Result<()> {
    let mut members = Members::start(althing, althing.nodes(), flags)?;
    let subscriber = Subscriber::start(KEYS, LATENCY)?;
    until_ok_async("the topic takes a subscriber", async || {
        let settings = json!({ "url": subscriber.url, "parallel": KEYS });
        let (status, answer) = members.apis[0].post("subscriptions/load/slow", &settings).await?;
        ensure!(status == StatusCode::OK, "{answer}");
        Ok(())
    })
    .await?;

    let started = Instant::now();
    let publisher = tokio::spawn(publish(members.apis.clone(), subscriber.clone(), started + duration));
    for round in 1..=KILLS {
        tokio::time::sleep_until((started + duration * round / (KILLS + 1)).into()).await;
        let leader = members.kill_leader().await?;
        println!("{:>4} s  killed member {}", started.elapsed().as_secs(), leader + 1);
        tokio::task::block_in_place(|| members.restart())?;
    }
    let sent = publisher.await??;
    until_ok_async("the subscriber has every message", async || {
        ensure!(subscriber.progress().next == [sent; KEYS], "some are on their way");
        Ok(())
    })
    .await?;
    if let Some(gap) = &subscriber.progress().gap {
        bail!("out of order: {gap}");
    }
    let total = sent * KEYS as u64;
    let rate = total as f64 / started.elapsed().as_secs_f64();
    println!("{total} messages, {rate:.0} a second, in order for each of {KEYS} keys");
    ensure!(rate >= RATE_MIN, "fewer than {RATE_MIN} messages a second arrived");
    Ok(())
}

/// Returns how many messages it has committed for each key.
async fn publish(apis: Vec<Api>, subscriber: Subscriber, end: Instant) -> anyhow::Result<u64> {
    let (mut sent, mut attempt, mut member) = (0, 0, 0);
    while Instant::now() < end {
        if subscriber.progress().next.iter().any(|next| next + BACKLOG_MAX < sent) {
            tokio::time::sleep(LATENCY).await;
            continue;
        }
        attempt += 1;
        let messages: Value = (sent..sent + MESSAGES_PER_COMMIT).flat_map(for_each_key).collect();
        let body = json!({ "id": format!("keys-{attempt}"), "operations": messages });
        if commit(&apis, &mut member, &body, end).await? {
            sent += MESSAGES_PER_COMMIT;
        }
    }
    Ok(sent)
}

fn for_each_key(number: u64) -> impl Iterator<Item = Value> {
    (0..KEYS).map(
        move |key| json!({ "publish": "load", "key": key.to_string(), "message": format!("{key} {number}") }),
    )
}
