//! A topic with three subscribers, one of them dead, under a memory limit and kills. Then a small cluster's topic reaches its bound.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cluster::tools::Althing;
use cluster::wait::until_ok_async;
use cluster::{free_ports, items};
use http::StatusCode;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use types::sync::lock;

use super::api::Api;
use super::members::Members;

const MEMORY_BYTES: u64 = 512 << 20;
/// How much more memory the last third of the run may take than the second.
const GROWTH_MAX: f64 = 1.25;
const KILLS: u32 = 6;

const PUBLISHERS: usize = 16;
const MESSAGES_PER_COMMIT: u32 = 4;
const MESSAGE_BYTES: usize = 200;
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub async fn run(althing: &Althing, flags: &[String], duration: Duration, rate: u32) -> anyhow::Result<()> {
    let flags = [flags, &[format!("--memory-limit={MEMORY_BYTES}")]].concat();
    keep_flowing(&mut Members::start(althing, althing.nodes(), &flags)?, duration, rate).await?;
    reach_the_bound(&Members::start(althing, 1, &flags)?).await
}

async fn keep_flowing(members: &mut Members, duration: Duration, rate: u32) -> anyhow::Result<()> {
    let (living, dead) = subscribe(members).await?;
    let (started, mut publishers) = (Instant::now(), JoinSet::new());
    let interval = Duration::from_secs(PUBLISHERS as u64) * MESSAGES_PER_COMMIT / rate;
    for publisher in 0..PUBLISHERS {
        publishers.spawn(publish(members.apis.clone(), publisher, interval, started + duration));
    }
    let mut peaks = Vec::new();
    for round in 1..=KILLS {
        tokio::time::sleep_until((started + duration * round / (KILLS + 1)).into()).await;
        peaks.push(peak_bytes(members)?);
        let leader = members.kill_leader().await?;
        println!(
            "{:>4} s  at most {} MiB; killed member {}",
            started.elapsed().as_secs(),
            peaks[peaks.len() - 1] >> 20,
            leader + 1
        );
        tokio::task::block_in_place(|| members.restart())?;
    }
    let mut sent = [0; PUBLISHERS];
    for result in publishers.join_all().await {
        let (publisher, count) = result?;
        sent[publisher] = count;
    }
    let (total, seconds): (u64, f64) = (sent.iter().sum(), started.elapsed().as_secs_f64());
    until_ok_async("the living subscribers have every message", async || {
        let is_settled = |progress: MutexGuard<'_, Progress>| progress.next == sent || progress.gap.is_some();
        let taken = living.each_ref().map(|it| it.progress().next.iter().sum::<u64>());
        ensure!(living.iter().map(Subscriber::progress).all(is_settled), "they have {taken:?} of {total}");
        Ok(())
    })
    .await?;
    if let Some(gap) = living.iter().find_map(|it| it.progress().gap.clone()) {
        bail!("out of order: {gap}");
    }
    let backlog = members.apis[0].get("outbox").await?["destinations"][0].take();
    let waiting = items(&backlog["subscribers"])
        .find(|it| it["url"] == dead)
        .context("the dead subscriber is not listed")?;
    ensure!(waiting["messages"] == total, "{total} messages were committed, but the list says {waiting}");

    peaks.push(peak_bytes(members)?);
    let third = peaks.len() / 3;
    let [middle, last] =
        [&peaks[third..2 * third], &peaks[2 * third..]].map(|part| part.iter().copied().fold(0, u64::max));
    println!(
        "{total} messages, {:.0} a second, all in order; at most {} MiB, then {} MiB",
        total as f64 / seconds,
        middle >> 20,
        last >> 20
    );
    ensure!(last as f64 <= middle as f64 * GROWTH_MAX, "memory does not level off");
    Ok(())
}

async fn reach_the_bound(members: &Members) -> anyhow::Result<()> {
    members.succeed(&["keyspace", "update", "system", "--quota", "64MiB"])?;
    let ((_, dead), padding) = (subscribe(members).await?, 100 << 10);
    for number in 0..1000 {
        let body = json!({ "operations": [message(0, number, padding)] });
        let (status, answer) = members.apis[0].post("transactions", &body).await?;
        if status != StatusCode::OK {
            ensure!(
                answer["error"] == "outbox_full" && answer["message"].to_string().contains(&dead),
                "{answer}"
            );
            println!("refused after {} MiB: {}", (number as usize * padding) >> 20, answer["message"]);
            members.succeed(&["tx", "outbox", "discard", "topic:load", "--subscriber", &dead, "--all"])?;
            ensure!(
                members.apis[0].post("transactions", &body).await?.0 == StatusCode::OK,
                "still refused after a discard"
            );
            return Ok(());
        }
    }
    bail!("the topic holds more than the quota of system")
}

/// Returns the publisher, and how many messages it has committed. A refusal is an error.
async fn publish(
    apis: Vec<Api>,
    publisher: usize,
    interval: Duration,
    end: Instant,
) -> anyhow::Result<(usize, u64)> {
    let (mut sent, mut attempt, mut member, mut ticks) = (0, 0, publisher, tokio::time::interval(interval));
    while ticks.tick().await.into_std().max(Instant::now()) < end {
        let messages: Value = (0..MESSAGES_PER_COMMIT)
            .map(|it| message(publisher, sent + u64::from(it), MESSAGE_BYTES))
            .collect();
        attempt += 1;
        let body = json!({ "id": format!("load-{publisher}-{attempt}"), "operations": messages });
        if commit(&apis, &mut member, &body, end).await? {
            sent += u64::from(MESSAGES_PER_COMMIT);
        }
    }
    Ok((publisher, sent))
}

/// Repeats a transaction at one member after another until its outcome is known. Returns whether it committed.
pub async fn commit(apis: &[Api], member: &mut usize, body: &Value, end: Instant) -> anyhow::Result<bool> {
    loop {
        match apis[*member % apis.len()].post("transactions", body).await {
            Ok((StatusCode::OK, _)) => return Ok(true),
            Ok((StatusCode::CONFLICT, answer)) if answer["error"] == "aborted" => return Ok(false),
            Ok((StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT, _)) | Err(_) => {
                ensure!(Instant::now() < end + Duration::from_secs(60), "the outcome stays unknown");
                *member += 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Ok((status, answer)) => bail!("refused below the bound: {status} {answer}"),
        }
    }
}

fn message(publisher: usize, number: u64, padding: usize) -> Value {
    let padding: String = (0..padding / 16).map(|_| format!("{:016x}", rand::random::<u64>())).collect();
    json!({ "publish": "load", "message": format!("{publisher} {number} {padding}") })
}

/// Returns two living subscribers, and the URL of a dead one.
async fn subscribe(members: &Members) -> anyhow::Result<([Subscriber; 2], String)> {
    let start = || Subscriber::start(PUBLISHERS, Duration::ZERO);
    let (living, dead) = ([start()?, start()?], format!("http://127.0.0.1:{}/", free_ports(1)?[0].0));
    let member = ("127.0.0.1", members.cluster.nodes[0].client_port);
    for url in [&living[0].url, &living[1].url, &dead] {
        let path = format!("/api/dtmsvr/subscribe?topic=load&accept=2xx&url={url}");
        until_ok_async("the topic takes a subscriber", async || {
            let answer = cluster::http::get(member, &path)?;
            ensure!(answer.contains("SUCCESS"), "{answer}");
            Ok(())
        })
        .await?;
    }
    Ok((living, dead))
}

/// A control group would have killed a member at its limit. Comparing needs no privileges.
fn peak_bytes(members: &Members) -> anyhow::Result<u64> {
    let mut most = 0;
    for member in members.cluster.all() {
        most = most.max(os::usage(members.cluster.pid(member))?.resident_peak_bytes);
    }
    ensure!(most < MEMORY_BYTES, "a member has used {} MiB, which is more than its limit", most >> 20);
    Ok(most)
}

/// Takes messages that start with the number of a sequence, and their place in it. It runs until the process ends.
#[derive(Clone)]
pub struct Subscriber {
    pub url: String,
    progress: Arc<Mutex<Progress>>,
}

pub struct Progress {
    /// For each sequence, the number of the first message that has not come.
    pub next: Vec<u64>,
    /// The first message that came before its predecessor was answered.
    pub gap: Option<String>,
}

impl Subscriber {
    pub fn start(sequences: usize, latency: Duration) -> io::Result<Subscriber> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let url = format!("http://{}/", listener.local_addr()?);
        let progress = Arc::new(Mutex::new(Progress { next: vec![0; sequences], gap: None }));
        let shared = progress.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let progress = shared.clone();
                std::thread::spawn(move || answer(&stream, &progress, latency));
            }
        });
        Ok(Subscriber { url, progress })
    }

    pub fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }
}

/// Returns when the connection ends.
fn answer(mut stream: &TcpStream, progress: &Mutex<Progress>, latency: Duration) -> anyhow::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.context("no request")?];
        reader.read_exact(&mut body)?;
        let mut words = str::from_utf8(&body)?.split(' ');
        let sequence: usize = words.next().context("no sequence")?.parse()?;
        let number: u64 = words.next().context("no number")?.parse()?;
        let expected = lock(progress).next[sequence];
        std::thread::sleep(latency);
        {
            let Progress { next, gap } = &mut *lock(progress);
            if number > expected {
                gap.get_or_insert_with(|| {
                    format!("message {number} of sequence {sequence} came before {expected}")
                });
            }
            next[sequence] = next[sequence].max(number + 1);
        }
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
    }
}
