//! Compaction: a history of 1 GiB goes while clients write.

use anyhow::Context;
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;

use super::{Figure, Kind, Stage};
use crate::turns::median;

/// Puts that make the history, of 1 KiB each.
const PUTS: u64 = 1 << 20;

/// Five minutes, in measurements of ten seconds. Work that the compaction only puts off shows in the later ones.
const MEASUREMENTS: u64 = 30;

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    // The baseline comes before the history, whose own cost would flatter the result.
    stage.extent.keys = 1_000;
    stage.extent.value_size = 1 << 10;
    let idle_us = stage.idle_p99_us()?;
    stage.client().puts(stage.scaled(PUTS))?;
    stage.runtime.block_on(async {
        let mut kv = KvClient::connect(stage.endpoint(0)).await?;
        let request = pb::RangeRequest { key: "bench/".into(), ..Default::default() };
        let header = kv.range(request).await?.into_inner().header.context("an answer without a header")?;
        kv.compact(pb::CompactionRequest { revision: header.revision, physical: false }).await?;
        anyhow::Ok(())
    })?;
    let busy_us = (0..stage.scaled(MEASUREMENTS)).map(|_| stage.background_p99_us());
    let slowdowns = busy_us.map(|busy_us| Ok(busy_us? / idle_us)).collect::<anyhow::Result<Vec<f64>>>()?;
    Ok(vec![
        (Kind::Slowdown, "put after a compaction of 1 GiB", median(slowdowns.iter().copied())),
        (
            Kind::Slowdown,
            "put after that compaction, worst ten seconds",
            slowdowns.into_iter().fold(0.0, f64::max),
        ),
    ])
}
