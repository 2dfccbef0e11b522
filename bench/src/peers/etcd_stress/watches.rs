//! Watches: a million that nothing happens to.

use anyhow::{Context, ensure};
use etcd_proto::etcdserverpb as pb;
use pb::WatchClient;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Figure, Kind, Stage, memory};

const WATCHES: u64 = 1_000_000;
/// Streams that share them.
const STREAMS: u64 = 20;

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    let watches = stage.scaled(WATCHES).next_multiple_of(STREAMS);
    let pid = stage.first_pid()?;
    let idle_us = stage.idle_p99_us()?;
    let before = memory::bytes(pid)?;
    let streams = stage.runtime.block_on(async {
        let mut streams = Vec::new();
        for stream in 0..STREAMS {
            streams.push(open(&stage.endpoint(0), stream, watches / STREAMS).await?);
        }
        anyhow::Ok(streams)
    })?;
    let each = (memory::bytes(pid)? - before) / watches as f64;
    let busy_us = stage.background_p99_us()?;
    drop(streams);
    Ok(vec![
        (Kind::Memory, "idle watch, of a million", each),
        (Kind::Slowdown, "put beside a million idle watches", busy_us / idle_us),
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
