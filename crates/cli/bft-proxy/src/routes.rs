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
}

fn route(path: &str) -> Result<Route, Status> {
    Ok(match path {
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
        _ => return Err(unsupported(path)),
    })
}

/// Refuses a method that operators send to the members themselves, or one that is unknown.
pub(crate) fn unsupported(path: &str) -> Status {
    let method = match path {
        // Clients then fall back to a range.
        "/etcdserverpb.KV/RangeStream" => "range_stream",
        pb::MemberAddRequest::PATH => "member_add",
        pb::MemberRemoveRequest::PATH => "member_remove",
        pb::MemberUpdateRequest::PATH => "member_update",
        pb::MemberPromoteRequest::PATH => "member_promote",
        pb::AlarmRequest::PATH => "alarm",
        "/etcdserverpb.Maintenance/Snapshot" => "snapshot",
        pb::DefragmentRequest::PATH => "defragment",
        pb::HashRequest::PATH => "hash",
        pb::HashKvRequest::PATH => "hash_kv",
        pb::MoveLeaderRequest::PATH => "move_leader",
        pb::DowngradeRequest::PATH => "downgrade",
        _ => return Status::unimplemented(""),
    };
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
                Ok(Route::Unary(handler)) => grpc.unary(UnaryCall(proxy, handler), request).await,
                Ok(Route::Stream(handler)) => grpc.streaming(StreamCall(proxy, handler), request).await,
                Err(status) => status.into_http(),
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

struct StreamCall(Proxy, StreamHandler);

impl StreamingService<Bytes> for StreamCall {
    type Response = Bytes;
    type ResponseStream = Replies;
    type Future = Ready<Result<Response<Replies>, Status>>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        ready(Ok(Response::new(self.1(self.0.clone(), request.into_inner()))))
    }
}
