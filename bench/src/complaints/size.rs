//! Size: 20 GiB of data on one server. How much memory it keeps, how long it takes to start again, and how long until another
//! one has everything, while writes go on.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::free_ports;
use etcd_proto::etcdserverpb as pb;
use pb::ClusterClient;
use rustix::process::Signal;

use super::{Figure, Stage, memory};
use crate::turns::median;

const BYTES: u64 = 20 << 30;
pub const VALUE_BYTES: u32 = 16 << 10;
/// How long a start, and copying everything, may take: a copy moves five times the data to or from one disk.
const PATIENCE: Duration = Duration::from_secs(1800);

/// How many keys make so many per cent of it.
pub fn keys(percent: u64) -> u32 {
    u32::try_from(BYTES * percent / 100 / u64::from(VALUE_BYTES)).unwrap_or(u32::MAX)
}

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    stage.client().fill()?;
    let idle_ms = stage.idle_p99_ms()?;
    let kept = memory::bytes(stage.cluster.pid(0).context("the node does not run")?)?;
    stage.cluster.stop(0, Signal::KILL)?;
    let killed = Instant::now();
    stage.cluster.spawn(0)?;
    stage.cluster.wait_until_serving_within(PATIENCE, 0)?;
    let restart = killed.elapsed();

    let newcomer = add_learner(stage)?;
    let added = Instant::now();
    stage.cluster.spawn(newcomer.node)?;
    let (busy_ms, whole_after) = std::thread::scope(|scope| {
        let copy = scope.spawn(|| stage.runtime.block_on(until_whole(stage, newcomer.id, added)));
        let mut busy_ms = vec![stage.background_p99_ms()?];
        while !copy.is_finished() {
            busy_ms.push(stage.background_p99_ms()?);
        }
        anyhow::Ok((busy_ms, copy.join().map_err(|_| anyhow::anyhow!("the wait has panicked"))??))
    })?;
    let gigabytes = f64::from(stage.extent.keys) * f64::from(VALUE_BYTES) / 1e9;
    Ok(vec![
        Figure::new(format!("memory with {gigabytes:.1} GB of data"), kept / 1e6, "MB"),
        Figure::new("… a killed server serves again after", restart.as_secs_f64(), "s"),
        Figure::new("… a new member has everything after", whole_after.as_secs_f64(), "s"),
        Figure::new("… put p99 before", idle_ms, "ms"),
        Figure::new("… put p99 meanwhile", median(busy_ms.iter().copied()), "ms"),
        Figure::new("… in the worst ten seconds", busy_ms.into_iter().fold(0.0, f64::max), "ms"),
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
