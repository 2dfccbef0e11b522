//! The gRPC server: finds the handler of each method. Handlers take and return encoded messages, so tonic's code is compiled once.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use bytes::Bytes;
use etcd_proto::{BytesCodec, Unary, decode, etcdserverpb as pb};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use prost::Message;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::{Grpc, StreamingService, UnaryService};
use tonic::{Request, Response, Status, Streaming};

use crate::agreement::Question;
use crate::answer::Answer;
use crate::{MESSAGE_BYTES_MAX, Proxy, cluster, lease, watch};

/// The response to a unary call.
pub(crate) type Reply = BoxFuture<'static, Result<Response<Bytes>, Status>>;
/// The responses to a streaming call.
pub(crate) type Replies = BoxStream<'static, Result<Bytes, Status>>;

type UnaryHandler = fn(Proxy, Request<Bytes>) -> Result<Reply, Status>;
type StreamHandler = fn(Proxy, Streaming<Bytes>) -> Replies;

enum Route {
    Unary(UnaryHandler),
    Stream(StreamHandler),
    Unsupported(&'static str),
}

fn route(path: &str) -> Option<Route> {
    Some(match path {
        pb::RangeRequest::PATH => Route::Unary(ordered::<pb::RangeRequest>),
        pb::PutRequest::PATH => Route::Unary(ordered::<pb::PutRequest>),
        pb::DeleteRangeRequest::PATH => Route::Unary(ordered::<pb::DeleteRangeRequest>),
        pb::TxnRequest::PATH => Route::Unary(ordered::<pb::TxnRequest>),
        pb::CompactionRequest::PATH => Route::Unary(ordered::<pb::CompactionRequest>),
        "/etcdserverpb.Watch/Watch" => Route::Stream(watch::start),
        pb::LeaseGrantRequest::PATH => Route::Unary(lease::grant),
        pb::LeaseRevokeRequest::PATH => Route::Unary(ordered::<pb::LeaseRevokeRequest>),
        lease::KEEP_ALIVE_PATH => Route::Stream(lease::keep_alive),
        pb::LeaseTimeToLiveRequest::PATH => Route::Unary(lease::time_to_live),
        pb::LeaseLeasesRequest::PATH => Route::Unary(lease::list),
        pb::MemberListRequest::PATH => Route::Unary(cluster::member_list),
        pb::AlarmRequest::PATH => Route::Unary(cluster::alarm),
        pb::StatusRequest::PATH => Route::Unary(cluster::status),
        // Clients then fall back to a range.
        "/etcdserverpb.KV/RangeStream" => Route::Unsupported("range_stream"),
        pb::MemberAddRequest::PATH => Route::Unsupported("member_add"),
        pb::MemberRemoveRequest::PATH => Route::Unsupported("member_remove"),
        pb::MemberUpdateRequest::PATH => Route::Unsupported("member_update"),
        pb::MemberPromoteRequest::PATH => Route::Unsupported("member_promote"),
        "/etcdserverpb.Maintenance/Snapshot" => Route::Unsupported("snapshot"),
        pb::DefragmentRequest::PATH => Route::Unsupported("defragment"),
        pb::HashRequest::PATH => Route::Unsupported("hash"),
        pb::HashKvRequest::PATH => Route::Unsupported("hash_kv"),
        pb::MoveLeaderRequest::PATH => Route::Unsupported("move_leader"),
        pb::DowngradeRequest::PATH => Route::Unsupported("downgrade"),
        _ => return None,
    })
}

/// Refuses a method that operators send to the members themselves.
pub(crate) fn unsupported(method: &str) -> Status {
    Status::unimplemented(format!("the proxy does not support {method}; send it to a cluster member"))
}

/// Handles a method whose requests go through the log.
fn ordered<R>(proxy: Proxy, request: Request<Bytes>) -> Result<Reply, Status>
where
    R: Unary<Response: Answer> + Message + Default,
{
    Ok(proxy.order(Question::of(&decode::<R>(request.into_inner())?)))
}

impl Service<http::Request<Body>> for Proxy {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let proxy = self.clone();
        Box::pin(async move {
            let mut grpc = Grpc::new(BytesCodec)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX);
            Ok(match route(request.uri().path()) {
                Some(Route::Unary(handler)) => grpc.unary(UnaryCall(proxy, handler), request).await,
                Some(Route::Stream(handler)) => grpc.streaming(StreamCall(proxy, handler), request).await,
                Some(Route::Unsupported(method)) => grpc.unary(Refusal(method), request).await,
                None => Status::unimplemented("").into_http(),
            })
        })
    }
}

struct UnaryCall(Proxy, UnaryHandler);

impl UnaryService<Bytes> for UnaryCall {
    type Response = Bytes;
    type Future = Reply;

    fn call(&mut self, request: Request<Bytes>) -> Reply {
        self.1(self.0.clone(), request).unwrap_or_else(|status| Box::pin(ready(Err(status))))
    }
}

/// Refuses a call after its request was read. An earlier answer resets the stream, and some clients then miss the status.
struct Refusal(&'static str);

impl UnaryService<Bytes> for Refusal {
    type Response = Bytes;
    type Future = Ready<Result<Response<Bytes>, Status>>;

    fn call(&mut self, _: Request<Bytes>) -> Self::Future {
        ready(Err(unsupported(self.0)))
    }
}

struct StreamCall(Proxy, StreamHandler);

impl StreamingService<Bytes> for StreamCall {
    type Response = Bytes;
    type ResponseStream = Replies;
    type Future = Ready<Result<Response<Replies>, Status>>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        ready(Ok(Response::new(self.1(self.0.clone(), request.into_inner()))))
    }
}
