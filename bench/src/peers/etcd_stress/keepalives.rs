//! Leases that are kept alive: a million of them.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use etcd_proto::etcdserverpb as pb;
use pb::LeaseClient;
use tokio::task::JoinSet;

use super::leases::{CLIENTS, grant};
use super::{Figure, Kind, Stage, memory};

const LEASES: u64 = 1_000_000;
/// Longer than all of this takes.
const TTL: Duration = Duration::from_secs(3_600);
/// How long they are kept alive.
const LOOK: Duration = Duration::from_secs(10);

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    let leases = stage.scaled(LEASES).next_multiple_of(CLIENTS);
    let pid = stage.first_pid()?;
    let before = memory::bytes(pid)?;
    stage.runtime.block_on(async {
        let ids = grant(&stage.endpoint(0), leases, TTL).await?;
        let each = (memory::bytes(pid)? - before) / leases as f64;
        let kept = keep_alive(&stage.endpoint(0), &ids).await?;
        Ok(vec![
            (Kind::Memory, "lease, of a million", each),
            (Kind::Throughput, "renewal of a lease, of a million", kept as f64 / LOOK.as_secs_f64()),
        ])
    })
}

/// Renews them in turns, a stream for each part of them, and returns how many answers came.
async fn keep_alive(endpoint: &str, ids: &[i64]) -> anyhow::Result<u64> {
    let client = LeaseClient::connect(endpoint.to_owned()).await?;
    let until = Instant::now() + LOOK;
    let mut streams = JoinSet::new();
    for part in ids.chunks(ids.len().div_ceil(CLIENTS as usize)) {
        let (mut client, part) = (client.clone(), part.to_vec());
        streams.spawn(async move {
            let (requests, sent) = tokio::sync::mpsc::channel(1);
            let mut kept = 0;
            requests.send(pb::LeaseKeepAliveRequest { id: part[0] }).await?;
            let sent = tokio_stream::wrappers::ReceiverStream::new(sent);
            let mut answers = client.lease_keep_alive(sent).await?.into_inner();
            for id in part.iter().cycle().skip(1) {
                let answer = answers.message().await?.context("the stream has ended")?;
                ensure!(answer.ttl > 0, "lease {} is gone", answer.id);
                kept += 1;
                if Instant::now() > until {
                    break;
                }
                requests.send(pb::LeaseKeepAliveRequest { id: *id }).await?;
            }
            anyhow::Ok(kept)
        });
    }
    let kept: anyhow::Result<Vec<u64>> = streams.join_all().await.into_iter().collect();
    Ok(kept?.iter().sum())
}
