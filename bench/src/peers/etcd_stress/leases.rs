//! Leases: 100,000 run out at once while clients write.
//!
//! They do so after a change of leader, which gives every lease its full time again, in etcd as here.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::http;
use etcd_proto::etcdserverpb as pb;
use pb::LeaseClient;
use pb::MaintenanceClient;
use tokio::task::JoinSet;

use super::{Figure, Kind, Stage};
use crate::etcd::leader;
use crate::turns::median;

const LEASES: u64 = 100_000;
/// Long enough to grant them all first.
const TTL: Duration = Duration::from_secs(60);
/// Before they run out, puts are measured while nothing happens, which takes a little less.
const IDLE: Duration = Duration::from_secs(12);
/// Requests under way at once.
pub const CLIENTS: u64 = 64;
/// How long they may take to go.
const PATIENCE: Duration = Duration::from_secs(300);

/// How often they are granted and run out. The disk is now fast and now slow, whatever leases do.
const TURNS: u32 = 3;

/// How long they were left after their time was up, and what puts took before and meanwhile.
struct Turn {
    gone_after: Duration,
    idle_us: f64,
    busy_us: f64,
}

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    let leases = stage.scaled(LEASES).next_multiple_of(CLIENTS);
    let turns = (0..TURNS).map(|_| turn(stage, leases)).collect::<anyhow::Result<Vec<Turn>>>()?;
    Ok(vec![
        (
            Kind::Throughput,
            "expiry of 100,000 leases at once",
            leases as f64 / median(turns.iter().map(|it| it.gone_after.as_secs_f64())),
        ),
        (
            Kind::Slowdown,
            "put while 100,000 leases expire",
            median(turns.iter().map(|it| it.busy_us / it.idle_us)),
        ),
    ])
}

fn turn(stage: &Stage, leases: u64) -> anyhow::Result<Turn> {
    let before = revoked(stage)?;
    let due = stage.runtime.block_on(async {
        grant(&stage.endpoint(0), leases, TTL).await?;
        move_leader(stage).await?;
        anyhow::Ok(Instant::now() + TTL)
    })?;
    std::thread::sleep(TTL - IDLE);
    let idle_us = stage.background_p99_us()?;
    ensure!(Instant::now() < due && revoked(stage)? == before, "leases ran out before all were granted");
    std::thread::sleep(due.saturating_duration_since(Instant::now()));
    let (busy_us, gone_after) = std::thread::scope(|scope| {
        let load = scope.spawn(|| stage.background_p99_us());
        while revoked(stage)? < before + leases {
            ensure!(due.elapsed() < PATIENCE, "leases are left {PATIENCE:?} after they ran out");
            std::thread::sleep(Duration::from_millis(100));
        }
        let gone_after = due.elapsed();
        let busy_us = load.join().map_err(|_| anyhow::anyhow!("the load has panicked"))??;
        anyhow::Ok((busy_us, gone_after))
    })?;
    Ok(Turn { gone_after, idle_us, busy_us })
}

/// Grants so many, and returns their ids.
pub async fn grant(endpoint: &str, leases: u64, ttl: Duration) -> anyhow::Result<Vec<i64>> {
    let client = LeaseClient::connect(endpoint.to_owned()).await?;
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let mut client = client.clone();
        clients.spawn(async move {
            let mut ids = Vec::new();
            for _ in 0..leases / CLIENTS {
                let request = pb::LeaseGrantRequest { ttl: ttl.as_secs() as i64, id: 0 };
                ids.push(client.lease_grant(request).await?.into_inner().id);
            }
            anyhow::Ok(ids)
        });
    }
    let granted: anyhow::Result<Vec<Vec<i64>>> = clients.join_all().await.into_iter().collect();
    Ok(granted?.concat())
}

/// How many the first node has seen go. To list those that are left, ten times a second, would be a load of its own.
fn revoked(stage: &Stage) -> anyhow::Result<u64> {
    let page = http::get(("127.0.0.1", stage.cluster.nodes[0].client_port), "/metrics")?;
    let count = page.lines().find_map(|line| line.strip_prefix("etcd_debugging_lease_revoked_total "));
    Ok(count.context("no count of revoked leases")?.trim().parse::<f64>()? as u64)
}

/// Lets another node lead.
async fn move_leader(stage: &Stage) -> anyhow::Result<()> {
    let leader = leader(&stage.cluster)?;
    let target_id = stage.member_id((leader + 1) % stage.cluster.nodes.len()).await?;
    let mut client = MaintenanceClient::connect(stage.endpoint(leader)).await?;
    client.move_leader(pb::MoveLeaderRequest { target_id }).await?;
    Ok(())
}
