//! Compaction: a history of 1 GiB goes while clients write.

use anyhow::Context;
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;

use super::{Figure, Stage};
use crate::client::Client;
use crate::turns::Extent;

/// Puts that make the history, of 1 KiB each.
const PUTS: u64 = 1 << 20;

/// Long enough for loads to gather and be merged, so that work which is only put off shows, too.
const LATER_SECONDS: u64 = 300;

pub fn measure(stage: &Stage) -> anyhow::Result<Vec<Figure>> {
    let new_ms = stage.idle_p99_ms()?;
    stage.client().puts(stage.scaled(PUTS))?;
    let idle_ms = stage.idle_p99_ms()?;
    let revision = stage.runtime.block_on(async {
        let mut kv = KvClient::connect(stage.endpoint(0)).await?;
        let request = pb::RangeRequest { key: "bench/".into(), ..Default::default() };
        let header = kv.range(request).await?.into_inner().header.context("an answer without a header")?;
        kv.compact(pb::CompactionRequest { revision: header.revision, physical: false }).await?;
        anyhow::Ok(header.revision)
    })?;
    let [busy_ms, worst_ms] = stage.busy_p99_ms()?;
    let later = Extent { seconds: stage.scaled(LATER_SECONDS).try_into()?, ..stage.extent.clone() };
    let later = stage.background_of(&Client::of(&stage.binary, &stage.cluster, &later))?;
    let later_ms = later.whole()?.load()?.p99_us / 1000.0;
    Ok(vec![
        // Where the second is much worse than the first, it is no fair baseline.
        Figure::new("put p99, idle, without a history", new_ms, "ms"),
        Figure::new("put p99, idle", idle_ms, "ms"),
        Figure::new(format!("put p99 while {revision} revisions are compacted"), busy_ms, "ms"),
        Figure::new("… compared with idle", busy_ms / idle_ms, "×"),
        Figure::new("… in the worst ten seconds of thirty", worst_ms, "ms"),
        Figure::new(format!("put p99 in the {} s after those", stage.scaled(LATER_SECONDS)), later_ms, "ms"),
        Figure::new("… compared with idle", later_ms / idle_ms, "×"),
    ])
}
