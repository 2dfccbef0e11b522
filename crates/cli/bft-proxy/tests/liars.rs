//! One replica lies to its clients: whoever asks through the proxy is not deceived.
#![allow(clippy::unwrap_used, reason = "a test may end anywhere")]

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bft_proxy::Replicas;
use etcd_proto::{etcdserverpb as pb, mvccpb};
use pb::kv_client::KvClient;
use pb::kv_server::{Kv, KvServer};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status};

/// What is ordered, by its nonce: the n-th read finds `n`.
type Log = Arc<Mutex<Vec<String>>>;

/// A replica that executes a log.
struct Replica {
    log: Log,
    /// It orders nothing, and answers everything with what the first read found.
    lies: bool,
}

impl Replica {
    fn answer(&self, manner: &str) -> Option<usize> {
        let mut log = self.log.lock().unwrap();
        if self.lies {
            return Some(0);
        }
        let (manner, nonce) = manner.split_once(' ')?;
        if manner == "ordered" {
            log.push(nonce.to_owned());
        }
        log.iter().position(|it| it == nonce)
    }
}

#[tonic::async_trait]
impl Kv for Replica {
    type RangeStreamStream = tokio_stream::Empty<Result<pb::RangeStreamResponse, Status>>;

    async fn range_stream(
        &self,
        _: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        Err(Status::unimplemented("range_stream"))
    }

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let manner = request.metadata().get("althing-manner").and_then(|it| it.to_str().ok());
        let Some(found) = manner.and_then(|manner| self.answer(manner)) else {
            return Err(Status::unavailable("etcdserver: request timed out"));
        };
        let kv = mvccpb::KeyValue { value: found.to_string().into(), ..Default::default() };
        let header = Some(pb::ResponseHeader::default());
        Ok(Response::new(pb::RangeResponse { header, kvs: vec![kv], count: 1, more: false }))
    }

    async fn put(&self, _: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        Err(Status::unimplemented("put"))
    }

    async fn delete_range(
        &self,
        _: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        Err(Status::unimplemented("delete"))
    }

    async fn txn(&self, _: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        Err(Status::unimplemented("txn"))
    }

    async fn compact(
        &self,
        _: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        Err(Status::unimplemented("compact"))
    }
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// A client of a proxy that stands before four replicas, one of which lies. One read was ordered before.
async fn client(liar: usize) -> KvClient<tonic::transport::Channel> {
    let (mut endpoints, log) = (Vec::new(), Log::new(vec!["an earlier one".to_owned()].into()));
    for index in 0..4 {
        let replica = Replica { log: log.clone(), lies: index == liar };
        let (listener, address) = listen().await;
        endpoints.push(address.to_string());
        let server = Server::builder().add_service(KvServer::new(replica));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    }
    let (listener, address) = listen().await;
    tokio::spawn(bft_proxy::serve(Replicas::new(&endpoints).unwrap(), listener, std::future::pending()));
    KvClient::connect(format!("http://{address}")).await.unwrap()
}

async fn read(client: &mut KvClient<tonic::transport::Channel>) -> Result<String, Code> {
    let answer = client.range(pb::RangeRequest { key: "k".into(), ..Default::default() }).await;
    let answer = answer.map_err(|status| status.code())?.into_inner();
    Ok(String::from_utf8(answer.kvs[0].value.to_vec()).unwrap())
}

#[tokio::test]
async fn a_liar_is_outvoted() {
    let mut client = client(1).await;
    assert_eq!(read(&mut client).await, Ok("1".to_owned()));
    assert_eq!(read(&mut client).await, Ok("2".to_owned()));
}

#[tokio::test]
async fn a_liar_that_answers_with_the_past_is_believed_by_nobody_and_not_asked_again() {
    let mut client = client(0).await;
    assert_eq!(read(&mut client).await, Err(Code::Unavailable), "nobody can tell what came of it");
    assert_eq!(read(&mut client).await, Ok("1".to_owned()));
}
