//! Large ranges: one client lists 1 GiB in one request: in one answer, and as a stream.

use anyhow::ensure;
use bytes::Bytes;
use etcd_proto::etcdserverpb as pb;
use pb::KvClient;
use tonic::Code;

use super::{Figure, Kind, Stage, memory};

/// Pairs, and bytes of each value: 1 GiB together.
const PAIRS: u64 = 1 << 12;
const VALUE_BYTES: usize = 1 << 18;

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    let pairs = stage.scaled(PAIRS);
    let pid = stage.first_pid()?;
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
        let mut figures = Vec::new();
        // The stream comes first, because a server may keep the memory of the whole answer.
        for (workload, answer) in [
            ("peak while 1 GiB is listed as a stream", Answer::Streamed),
            ("peak while 1 GiB is listed in one answer", Answer::Whole),
        ] {
            memory::forget_peak(pid)?;
            let listed = match list(&mut kv, answer).await {
                Err(status) if status.code() == Code::Unimplemented => list(&mut kv, Answer::Whole).await?,
                listed => listed?,
            };
            ensure!(listed as u64 == pairs, "{listed} of {pairs} pairs were listed");
            figures.push((Kind::Memory, workload, memory::peak_bytes(pid)?));
        }
        Ok(figures)
    })
}

#[derive(Clone, Copy)]
enum Answer {
    Whole,
    /// `RangeStream`, which etcd 3.5 lacks. There, one answer stands in for it.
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
