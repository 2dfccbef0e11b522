//! One replica is Byzantine, and clients of the proxy still get correct replies.
#![allow(clippy::unwrap_used, reason = "a test may end anywhere")]

use std::convert::Infallible;
use std::future::{Ready, pending, ready};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bft_proxy::Replicas;
use etcd_proto::{etcdserverpb as pb, mvccpb};
use futures_util::future::BoxFuture;
use pb::KvClient;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::{Grpc, UnaryService};
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;

/// What is ordered, by its nonce: the n-th read finds `n`.
type Log = Arc<Mutex<Vec<String>>>;

/// A replica that executes a log.
#[derive(Clone)]
struct Replica {
    log: Log,
    /// It orders nothing, and answers everything with what the first read found.
    is_byzantine: bool,
}

impl Replica {
    fn answer(&self, mode: &str) -> Option<usize> {
        let mut log = self.log.lock().unwrap();
        if self.is_byzantine {
            return Some(0);
        }
        let (mode, nonce) = mode.split_once(' ')?;
        if mode == "ordered" {
            log.push(nonce.to_owned());
        }
        log.iter().position(|it| it == nonce)
    }
}

impl UnaryService<pb::RangeRequest> for Replica {
    type Response = pb::RangeResponse;
    type Future = Ready<Result<Response<pb::RangeResponse>, Status>>;

    fn call(&mut self, request: Request<pb::RangeRequest>) -> Self::Future {
        let mode = request.metadata().get("althing-manner").and_then(|it| it.to_str().ok());
        let Some(found) = mode.and_then(|mode| self.answer(mode)) else {
            return ready(Err(Status::unavailable("etcdserver: request timed out")));
        };
        let kv = mvccpb::KeyValue { value: found.to_string().into(), ..Default::default() };
        let header = Some(pb::ResponseHeader::default());
        ready(Ok(Response::new(pb::RangeResponse { header, kvs: vec![kv], count: 1, more: false })))
    }
}

/// Serves `Range` with tonic's own codec.
impl Service<http::Request<Body>> for Replica {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        assert_eq!(request.uri().path(), "/etcdserverpb.KV/Range");
        let replica = self.clone();
        Box::pin(async move { Ok(Grpc::new(ProstCodec::default()).unary(replica, request).await) })
    }
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// A client of a proxy for four replicas, one of which is Byzantine. One read was ordered before.
async fn client(byzantine: usize) -> KvClient {
    let (mut endpoints, log) = (Vec::new(), Log::new(vec!["an earlier one".to_owned()].into()));
    for index in 0..4 {
        let replica = Replica { log: log.clone(), is_byzantine: index == byzantine };
        let (listener, address) = listen().await;
        endpoints.push(address.to_string());
        tokio::spawn(Server::builder().serve_with_incoming(replica, TcpListenerStream::new(listener)));
    }
    let (listener, address) = listen().await;
    tokio::spawn(bft_proxy::serve(Replicas::new(&endpoints).unwrap(), listener, Box::pin(pending())));
    KvClient::connect(format!("http://{address}")).await.unwrap()
}

async fn read(client: &mut KvClient) -> Result<String, Code> {
    let answer = client.range(pb::RangeRequest { key: "k".into(), ..Default::default() }).await;
    let answer = answer.map_err(|status| status.code())?.into_inner();
    Ok(String::from_utf8(answer.kvs[0].value.to_vec()).unwrap())
}

#[tokio::test]
async fn a_byzantine_replica_is_outvoted() {
    let mut client = client(1).await;
    assert_eq!(read(&mut client).await, Ok("1".to_owned()));
    assert_eq!(read(&mut client).await, Ok("2".to_owned()));
}

#[tokio::test]
async fn a_stale_reply_is_not_confirmed_and_its_replica_is_not_asked_first_again() {
    let mut client = client(0).await;
    assert_eq!(read(&mut client).await, Err(Code::Unavailable), "the outcome is unknown");
    assert_eq!(read(&mut client).await, Ok("1".to_owned()));
}

#[tokio::test]
async fn an_unsupported_method_is_refused_by_name() {
    let status = client(1).await.range_stream(pb::RangeRequest::default()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);
    assert!(status.message().contains("does not support range_stream"), "{status}");
}
