//! A crowd: somebody has thousands of puts under way at once, and somebody else, from another address, one at a time.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use anyhow::Context;
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;
use tonic::transport::{Channel, Endpoint};

use super::{Figure, Stage};

/// Puts that the greedy one has under way.
const CROWD: u32 = 8_192;
/// Where the modest one sends from. The greedy one sends from 127.0.0.1.
const MODEST: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
/// How long the modest one is looked at, and how long the crowd gathers before.
const LOOK: Duration = Duration::from_secs(5);
const GATHER: Duration = Duration::from_secs(2);

/// How the modest one fares.
struct Modest {
    /// Of the puts that were answered.
    p99_ms: f64,
    refused_percent: f64,
}

pub fn measure(stage: &Stage) -> anyhow::Result<Vec<Figure>> {
    let alone = modest(stage)?;
    let crowd = CROWD.div_ceil(100) * u32::try_from(stage.size)?;
    let crowded = std::thread::scope(|scope| {
        // Some of its puts may be refused.
        let greedy = scope.spawn(|| stage.client().attempt("put", &[], crowd));
        std::thread::sleep(GATHER);
        let modest = modest(stage);
        greedy.join().map_err(|_| anyhow::anyhow!("the load has panicked"))??;
        modest
    })?;
    Ok(vec![
        Figure::new("p99 of who puts one at a time", alone.p99_ms, "ms"),
        Figure::new(format!("… while somebody else has {crowd} puts under way"), crowded.p99_ms, "ms"),
        Figure::new("… and of its puts are refused", crowded.refused_percent, "%"),
    ])
}

fn modest(stage: &Stage) -> anyhow::Result<Modest> {
    stage.runtime.block_on(async {
        // Both speak to all members, as clients do that know them.
        let members = (0..stage.cluster.nodes.len())
            .map(|node| Ok(Endpoint::from_shared(stage.endpoint(node))?.local_address(Some(MODEST))));
        let members: Vec<Endpoint> = members.collect::<anyhow::Result<_>>()?;
        let mut kv = KvClient::new(Channel::balance_list(members.into_iter()));
        let (started, mut took, mut refused) = (Instant::now(), Vec::new(), 0_u32);
        while started.elapsed() < LOOK {
            let asked = Instant::now();
            let put = pb::PutRequest { key: "modest".into(), value: "x".into(), ..Default::default() };
            match kv.put(put).await {
                Ok(_) => took.push(asked.elapsed()),
                // etcd 3.5 has no code for it.
                Err(status) if status.message().ends_with("too many requests") => refused += 1,
                Err(status) => return Err(status.into()),
            }
        }
        took.sort_unstable();
        let p99 = took.get(took.len() * 99 / 100).context("nothing was answered")?;
        let asked = took.len() as f64 + f64::from(refused);
        Ok(Modest { p99_ms: p99.as_secs_f64() * 1000.0, refused_percent: 100.0 * f64::from(refused) / asked })
    })
}
