//! Stalled watchers: a thousand clients watch everything, and do not read what they are sent.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use etcd_proto::etcdserverpb as pb;
use pb::WatchClient;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;

use super::{Figure, Kind, Stage, memory};
use crate::turns::median;

pub const WATCHERS: u64 = 1_000;
/// What a client's library takes from the network without being asked: as little as HTTP/2 knows.
const WINDOW: u32 = 65_535;

/// How often they come and go. A disk that others use, too, is now fast and now slow for as long as a measurement takes: only what comes
/// back in most turns is theirs.
pub const TURNS: u32 = 3;

/// How long it may take a server to see that they have gone, and by how many its other files may have grown since they came.
const PATIENCE: Duration = Duration::from_secs(120);
const FILES_MORE_MAX: usize = 30;

/// What puts took before they came, while they were still sent something, and once they took nothing more.
struct Turn {
    idle_us: f64,
    filling_us: f64,
    stalled_us: f64,
    /// By how much the server's memory grew, bytes.
    grown: f64,
}

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    let watchers = stage.scaled(WATCHERS);
    let turns = (0..TURNS).map(|_| turn(stage, watchers)).collect::<anyhow::Result<Vec<Turn>>>()?;
    Ok(vec![
        // Later turns reuse the memory of the first.
        (Kind::Memory, "watcher that does not read", turns[0].grown / watchers as f64),
        (
            Kind::Slowdown,
            "put while 1,000 watchers fill their windows",
            median(turns.iter().map(|it| it.filling_us / it.idle_us)),
        ),
        (
            Kind::Slowdown,
            "put beside 1,000 watchers that do not read",
            median(turns.iter().map(|it| it.stalled_us / it.idle_us)),
        ),
    ])
}

fn turn(stage: &Stage, watchers: u64) -> anyhow::Result<Turn> {
    let pid = stage.first_pid()?;
    let idle_us = stage.background_p99_us()?;
    let (before, files) = (memory::bytes(pid)?, open_files(pid)?);
    let streams = stage.runtime.block_on(async {
        let mut streams = Vec::new();
        for _ in 0..watchers {
            streams.push(open(stage.endpoint(0), 0).await?);
        }
        anyhow::Ok(streams)
    })?;
    // A client reads on by itself until its window is full: until then, it is a watcher like any other.
    let filling_us = stage.background_p99_us()?;
    let stalled_us = stage.background_p99_us()?;
    let grown = memory::bytes(pid)? - before;
    drop(streams);
    until_gone(stage, pid, files)?;
    Ok(Turn { idle_us, filling_us, stalled_us, grown })
}

/// A connection with one watch of all keys that are written. It ends when this is dropped.
pub struct Watch {
    pub answers: etcd_proto::Streaming<pb::WatchResponse>,
    /// While more may be asked, the stream stays open, even if nobody is left to read it.
    _requests: mpsc::Sender<pb::WatchRequest>,
}

/// Returns when the watch is confirmed. `start_revision` is 0 for the present.
pub async fn open(endpoint: String, start_revision: i64) -> anyhow::Result<Watch> {
    let endpoint = Endpoint::from_shared(endpoint)?
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW);
    let mut client = WatchClient::new(endpoint.connect().await?);
    let (key, range_end) = ("bench/".into(), "bench0".into());
    let create = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    let (requests, sent) = mpsc::channel(1);
    requests.send(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await?;
    let mut answers = client.watch(ReceiverStream::new(sent)).await?.into_inner();
    let answer = answers.message().await?.context("the stream has ended")?;
    ensure!(answer.created && !answer.canceled, "a watch was refused: {answer:?}");
    Ok(Watch { answers, _requests: requests })
}

/// Waits until the server has closed what it had for watchers that were dropped: the next turn compares with none.
pub fn until_gone(stage: &Stage, pid: u32, files_before: usize) -> anyhow::Result<()> {
    let dropped = Instant::now();
    while open_files(pid)? > files_before + FILES_MORE_MAX {
        ensure!(dropped.elapsed() < PATIENCE, "watchers that were dropped are still connected");
        stage.runtime.block_on(async { tokio::time::sleep(Duration::from_millis(100)).await });
    }
    Ok(())
}

/// Connections among them.
pub fn open_files(pid: u32) -> anyhow::Result<usize> {
    Ok(std::fs::read_dir(format!("/proc/{pid}/fd"))?.count())
}
