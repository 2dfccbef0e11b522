//! Large ranges: one client lists 1 GiB in one request: in one answer, and as a stream.

use std::time::Instant;

use anyhow::{Context, ensure};
use bytes::Bytes;
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;
use tonic::Code;

use super::{ABSENT, Figure, Stage, memory};

/// Pairs, and bytes of each value: 1 GiB together.
const PAIRS: u64 = 1 << 12;
const VALUE_BYTES: usize = 1 << 18;

pub fn measure(stage: &Stage) -> anyhow::Result<Vec<Figure>> {
    let pairs = stage.scaled(PAIRS);
    let pid = stage.cluster.pid(0).context("the first node does not run")?;
    stage.runtime.block_on(async {
        let kv = KvClient::connect(stage.endpoint(0)).await?;
        let mut kv = kv.max_decoding_message_size(i32::MAX as usize);
        // Values that cannot be compressed: a store that does gains nothing.
        let mut rng = types::Rng::new(1);
        for number in 0..pairs {
            let value: Vec<u8> = (0..VALUE_BYTES / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
            let (key, value) = (Bytes::from(format!("large/{number:08}")), Bytes::from(value));
            kv.put(pb::PutRequest { key, value, ..Default::default() }).await?;
        }
        // For both: what the first leaves behind is not free for the second.
        let before = memory::bytes(pid)?;
        let megabytes = (pairs as usize * VALUE_BYTES) as f64 / 1e6;
        let mut figures = Vec::new();
        for (how, answer) in [("in one answer", Answer::Whole), ("as a stream", Answer::Streamed)] {
            memory::forget_peak(pid)?;
            let started = Instant::now();
            let (grown, seconds) = match list(&mut kv, answer).await {
                Err(status) if status.code() == Code::Unimplemented => (ABSENT, ABSENT),
                listed => {
                    let listed = listed? as u64;
                    ensure!(listed == pairs, "{listed} of {pairs} pairs were listed {how}");
                    (memory::peak_bytes(pid)? - before, started.elapsed().as_secs_f64())
                }
            };
            figures.push(Figure::new(
                format!("memory for listing {megabytes:.0} MB {how}"),
                grown / 1e6,
                "MB",
            ));
            figures.push(Figure::new("… and how long it took", seconds, "s"));
        }
        Ok(figures)
    })
}

#[derive(Clone, Copy)]
enum Answer {
    Whole,
    /// `RangeStream`, which etcd 3.5 does not have.
    Streamed,
}

/// Returns how many pairs came.
async fn list(kv: &mut KvClient, answer: Answer) -> tonic::Result<usize> {
    let request = pb::RangeRequest { key: "large/".into(), range_end: "large0".into(), ..Default::default() };
    match answer {
        Answer::Whole => Ok(kv.range(request).await?.into_inner().kvs.len()),
        Answer::Streamed => {
            let mut pieces = kv.range_stream(request).await?.into_inner();
            let mut pairs = 0;
            while let Some(piece) = pieces.message().await? {
                pairs += piece.range_response.map_or(0, |range| range.kvs.len());
            }
            Ok(pairs)
        }
    }
}
