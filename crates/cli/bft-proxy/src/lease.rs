//! The Lease service. Grants and revokes are ordered; the other requests go to all replicas.

use bytes::Bytes;
use etcd_proto::{Grpc, Streaming, decode, encode, etcdserverpb as pb};
use futures_util::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use crate::Proxy;
use crate::agreement::Question;
use crate::answer::tally;
use crate::routes::{Replies, Reply};

pub(crate) const KEEP_ALIVE_PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// Renewals of one stream that wait for their client.
const RENEWALS_MAX: usize = 64;

pub(crate) fn grant(proxy: Proxy, request: Request<Bytes>) -> Result<Reply, Status> {
    let mut request: pb::LeaseGrantRequest = decode(request.into_inner())?;
    // Otherwise each replica would draw a different id.
    if request.id == 0 {
        request.id = rand::random_range(1..=i64::MAX);
    }
    Ok(proxy.order(Question::of(&request)))
}

pub(crate) fn keep_alive(proxy: Proxy, requests: tonic::Streaming<Bytes>) -> Replies {
    let (answers, output) = mpsc::channel(RENEWALS_MAX);
    let mut requests = Streaming::<pb::LeaseKeepAliveRequest>::from(requests);
    tokio::spawn(async move {
        while let Ok(Some(request)) = requests.message().await {
            let question = Question {
                message: encode(&request),
                send: renew,
                tally: |needed, comparison| tally(needed, comparison, decode::<pb::LeaseKeepAliveResponse>),
            };
            let answer = proxy.ask(question).await.map(Response::into_inner);
            if answers.send(answer).await.is_err() {
                return;
            }
        }
    });
    Box::pin(ReceiverStream::new(output))
}

pub(crate) fn time_to_live(proxy: Proxy, request: Request<Bytes>) -> Result<Reply, Status> {
    let question = Question::of(&decode::<pb::LeaseTimeToLiveRequest>(request.into_inner())?);
    Ok(Box::pin(async move {
        // The replicas disagree if the remaining time passes a whole second while they answer.
        match proxy.ask(question.clone()).await {
            Err(status) if status.code() == Code::Unavailable => proxy.ask(question).await,
            answer => answer,
        }
    }))
}

pub(crate) fn list(proxy: Proxy, request: Request<Bytes>) -> Result<Reply, Status> {
    Ok(proxy.ask(Question::of(&decode::<pb::LeaseLeasesRequest>(request.into_inner())?)))
}

/// Renews once, on a stream of its own.
fn renew(replica: &Grpc, request: Request<Bytes>) -> Reply {
    let requests = request.map(|message| Box::pin(tokio_stream::once(message)) as BoxStream<'static, Bytes>);
    let opened = replica.streaming_encoded(KEEP_ALIVE_PATH, requests);
    Box::pin(async move {
        let answer = opened.await?.into_inner().message().await?;
        answer.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended without a response"))
    })
}
