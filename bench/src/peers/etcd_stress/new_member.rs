//! A new member copies 4 GiB from one server, while writes go on. Before that, the server is killed and starts again.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::free_ports;
use etcd_proto::etcdserverpb as pb;
use pb::ClusterClient;
use rustix::process::Signal;

use super::{Figure, Kind, Stage, memory};
use crate::turns::median;

const BYTES: u64 = 4 << 30;
const VALUE_BYTES: u32 = 16 << 10;
/// How long a start, and copying everything, may take: a copy moves five times the data to or from one disk.
const PATIENCE: Duration = Duration::from_secs(1800);

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    stage.extent.keys = stage.scaled(BYTES / u64::from(VALUE_BYTES)).try_into()?;
    stage.extent.value_size = VALUE_BYTES;
    stage.client().fill()?;
    let idle_us = stage.idle_p99_us()?;
    let kept = memory::bytes(stage.first_pid()?)?;
    stage.cluster.stop(0, Signal::KILL)?;
    let killed = Instant::now();
    stage.cluster.spawn(0)?;
    stage.cluster.wait_until_serving_within(PATIENCE, 0)?;
    let restart = killed.elapsed();

    let newcomer = add_learner(stage)?;
    let added = Instant::now();
    stage.cluster.spawn(newcomer.node)?;
    let stage = &*stage;
    let (busy_us, whole_after) = std::thread::scope(|scope| {
        let copy = scope.spawn(|| stage.runtime.block_on(until_whole(stage, newcomer.id, added)));
        let mut busy_us = vec![stage.background_p99_us()?];
        while !copy.is_finished() {
            busy_us.push(stage.background_p99_us()?);
        }
        anyhow::Ok((busy_us, copy.join().map_err(|_| anyhow::anyhow!("the wait has panicked"))??))
    })?;
    Ok(vec![
        (Kind::Memory, "server with 4 GiB of data", kept),
        (Kind::Failover, "restart of a lone server with 4 GiB", restart.as_secs_f64() * 1e3),
        (
            Kind::Throughput,
            "keys that a new member copies, of 4 GiB",
            f64::from(stage.extent.keys) / whole_after.as_secs_f64(),
        ),
        (Kind::Slowdown, "put while a new member copies 4 GiB", median(busy_us.into_iter()) / idle_us),
    ])
}

struct Newcomer {
    node: usize,
    id: u64,
}

/// Adds a member that has no vote yet, so that nobody waits for it.
fn add_learner(stage: &mut Stage) -> anyhow::Result<Newcomer> {
    let ports = free_ports(1)?[0];
    let peer_urls = vec![format!("http://127.0.0.1:{}", ports.1)];
    let id = stage.runtime.block_on(async {
        let mut client = ClusterClient::connect(stage.endpoint(0)).await?;
        let added = client.member_add(pb::MemberAddRequest { peer_urls, is_learner: true }).await?;
        anyhow::Ok(added.into_inner().member.context("an answer without a member")?.id)
    })?;
    Ok(Newcomer { node: stage.cluster.plan_joiner(ports)?, id })
}

/// Returns how long after it was `added` a learner could be given a vote.
async fn until_whole(stage: &Stage, id: u64, added: Instant) -> anyhow::Result<Duration> {
    while let Err(error) = promote(stage, id).await {
        ensure!(added.elapsed() < PATIENCE, "after {PATIENCE:?} the new member is behind: {error}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(added.elapsed())
}

/// Refused as long as it lacks anything.
async fn promote(stage: &Stage, id: u64) -> anyhow::Result<()> {
    let mut client = ClusterClient::connect(stage.endpoint(0)).await?;
    client.member_promote(pb::MemberPromoteRequest { id }).await?;
    Ok(())
}
