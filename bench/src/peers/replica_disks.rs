//! Writes that Valkey answers only once a replica has synced them too, which is the guarantee of three members.
//!
//! A replica reports its syncs once a second, unless its primary asks. So one more client keeps the primary asking, with a `WAIT` that
//! cannot succeed. That is Valkey at its best.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::redis::Connection;
use cluster::wait::PATIENCE;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use types::Rng;

use super::{Kind, Run, valkey};
use crate::turns::Extent;

/// The README leads with this row.
pub const WORKLOAD: &str = "`SET`, leader of 3 members, Valkey waiting for a replica's disk";

const CONNECTIONS: u64 = 48;

const WAIT_FOR_DISKS: &str = "waitaof 1 1 0\r\n";

/// The reply to a write, and the start of that to [`WAIT_FOR_DISKS`]. The number of replicas follows, in one digit.
const WRITTEN: &[u8] = b"+OK\r\n";
const SYNCED: &[u8] = b"+OK\r\n*2\r\n:1\r\n:";

/// It waits for more replicas than there are, for one millisecond.
const PROMPT: &[u8] = b"wait 3 1\r\n";

/// A count of one digit, as in `:2`, with its line break.
const COUNT_REPLY_BYTES: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Server {
    Valkey,
    Althing,
}

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    ensure!(
        !cfg!(unoptimised),
        "this part generates its own load, so it must be optimised: run it with `cargo xtask bench`"
    );
    let extent = run.extent.clone();
    let primary = valkey::start(&valkey::DURABLE)?;
    let _replicas = [valkey::replica_of(&primary)?, valkey::replica_of(&primary)?];
    // Valkey's timer ends the prompting `WAIT`, and runs ten times a second by default.
    Connection::open(primary.port)?.expect("config set hz 500", "OK")?;
    valkey::fill(primary.port, &extent)?;
    let ours = run.start(|build| {
        let cluster = valkey::start_filled(build, 3, &extent)?;
        valkey::pause_balancing(&cluster)?;
        Ok(cluster)
    })?;
    let label = (Kind::Throughput, "Valkey", WORKLOAD);
    run.compare(label, None, ours.iter().map(Some), |cluster| {
        let Some(cluster) = cluster else { return writes_per_second(Server::Valkey, primary.port, &extent) };
        let leader = cluster.leader_of("redis")?;
        let rate = writes_per_second(Server::Althing, cluster.port("redis", leader), &extent)?;
        ensure!(cluster.leader_of("redis")? == leader, "the leader has changed during a round");
        Ok(rate)
    });
    Ok(())
}

fn writes_per_second(server: Server, port: u16, extent: &Extent) -> anyhow::Result<f64> {
    let length = Duration::from_secs(extent.seconds.into());
    let turn = async {
        let mut streams = Vec::new();
        for _ in 0..CONNECTIONS {
            streams.push(connect(port).await?);
        }
        let (began, mut writers) = (Instant::now(), JoinSet::new());
        for (seed, stream) in (0..).zip(streams) {
            writers.spawn(write_until(began + length, server, stream, Rng::new(seed), extent.keys.into()));
        }
        let counts = tokio::select! {
            counts = writers.join_all() => counts,
            Err(error) = prompt(port), if server == Server::Valkey => return Err(error),
        };
        let writes = counts.into_iter().sum::<anyhow::Result<u64>>()?;
        Ok(writes as f64 / began.elapsed().as_secs_f64())
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let ended = runtime.block_on(async { tokio::time::timeout(length + PATIENCE, turn).await });
    ended.context("the server does not answer")?
}

/// Returns how many writes were answered.
async fn write_until(
    end: Instant,
    server: Server,
    mut stream: TcpStream,
    mut rng: Rng,
    keys: u64,
) -> anyhow::Result<u64> {
    let (wait, expected, reply_len) = match server {
        Server::Valkey => (WAIT_FOR_DISKS, SYNCED, SYNCED.len() - 1 + COUNT_REPLY_BYTES),
        Server::Althing => ("", WRITTEN, WRITTEN.len()),
    };
    let mut reply = vec![0; reply_len];
    let mut count = 0;
    while Instant::now() < end {
        let key = rng.below(keys);
        let request = format!("*3\r\n$3\r\nset\r\n$16\r\nkey:{key:012}\r\n$3\r\nxxx\r\n{wait}");
        stream.write_all(request.as_bytes()).await?;
        stream.read_exact(&mut reply).await?;
        ensure!(reply.starts_with(expected), "a write was answered with {}", reply.escape_ascii());
        count += 1;
    }
    Ok(count)
}

/// Runs until it is dropped, or fails.
async fn prompt(port: u16) -> anyhow::Result<()> {
    let mut stream = connect(port).await?;
    let mut reply = [0; COUNT_REPLY_BYTES];
    loop {
        stream.write_all(PROMPT).await?;
        stream.read_exact(&mut reply).await?;
        ensure!(reply.starts_with(b":"), "`WAIT` was answered with {}", reply.escape_ascii());
    }
}

async fn connect(port: u16) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
