//! Watches: a million that nothing happens to.

use anyhow::{Context, ensure};
use etcd_proto::etcdserverpb as pb;
use pb::WatchClient;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Figure, Stage, memory};

const WATCHES: u64 = 1_000_000;
/// Streams that share them.
const STREAMS: u64 = 20;

pub fn measure(stage: &Stage) -> anyhow::Result<Vec<Figure>> {
    let watches = stage.scaled(WATCHES).next_multiple_of(STREAMS);
    let pid = stage.cluster.pid(0).context("the first node does not run")?;
    let idle_ms = stage.idle_p99_ms()?;
    let before = memory::bytes(pid)?;
    let streams = stage.runtime.block_on(async {
        let mut streams = Vec::new();
        for stream in 0..STREAMS {
            streams.push(open(&stage.endpoint(0), stream, watches / STREAMS).await?);
        }
        anyhow::Ok(streams)
    })?;
    let each = (memory::bytes(pid)? - before) / watches as f64;
    let busy_ms = stage.background_p99_ms()?;
    drop(streams);
    Ok(vec![
        Figure::new(format!("memory for each of {watches} idle watches"), each, "bytes"),
        Figure::new("put p99 beside them, compared with none", busy_ms / idle_ms, "×"),
    ])
}

type Open = (mpsc::Sender<pb::WatchRequest>, etcd_proto::Streaming<pb::WatchResponse>);

/// A stream with so many watches, each of a key of its own, all of them confirmed.
async fn open(endpoint: &str, stream: u64, watches: u64) -> anyhow::Result<Open> {
    let (requests, sent) = mpsc::channel(64);
    let mut client = WatchClient::connect(endpoint.to_owned()).await?;
    let asking = tokio::spawn({
        let requests = requests.clone();
        async move {
            for number in 0..watches {
                let key = format!("service/{stream:03}/{number:08}").into();
                let create = pb::WatchCreateRequest { key, ..Default::default() };
                let request_union = Some(RequestUnion::CreateRequest(create));
                if requests.send(pb::WatchRequest { request_union }).await.is_err() {
                    return; // the stream has ended, and whoever reads it says why
                }
            }
        }
    });
    let mut answers = client.watch(ReceiverStream::new(sent)).await?.into_inner();
    for _ in 0..watches {
        let answer = answers.message().await?.context("the stream has ended")?;
        ensure!(answer.created && !answer.canceled, "a watch was refused: {answer:?}");
    }
    asking.await?;
    Ok((requests, answers))
}
