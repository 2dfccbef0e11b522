//! The server side of gRPC over HTTP/2: unary calls and streams.
//!
//! ```text
//!   POST /service/method ─▶ find ─▶ unary:  frame ─▶ message ─▶ handler ─▶ message ─▶ frame, trailers
//!                                └▶ stream: tonic's codec, or pieces that are encoded; counted on its way out
//! ```
//!
//! Unary calls do not go through tonic's server, whose generated code boxes every call's future and body and
//! allocates two 8 KiB buffers. A message is decoded in place: its byte strings share the connection's buffer.
//!
//! [`unary`] is compiled once for each call site, so only the frequent calls use it. All others share [`unary_erased`].

mod body;
mod compression;
mod frame;
mod metadata;
mod request_body;

use std::convert::Infallible;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd_machine::Caller;
use etcd_proto::ReplyMode;
use http::{Extensions, HeaderMap};
use prost::Message;
use serving::Peer;
use serving::routes::Pending;
use tonic::codec::{BufferSettings, CompressionEncoding};
use tonic::codegen::Service;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;
use trace_spans::Span;

pub(crate) use body::{Body, chunked_message, from_routes, http_response, of_chunks, of_messages};
pub(crate) use frame::encode_beginning;
pub(crate) use request_body::RequestBody;
#[cfg(development)]
pub(crate) use {compression::inflate, frame::read as read_message};

use self::metadata::Metadata;
use crate::auth;
use crate::call::Call;
use crate::catch_up::hold_request;
use crate::context::ServerContext;
use crate::errors;
use crate::method::Method;
use crate::metrics::Rpc;

/// An import takes a revision in one request, and one small range delete at the source makes a revision of any size. This
/// is half of what a frame between peers may hold.
const IMPORT_BYTES_MAX: usize = 32 << 20;

/// What a unary call can be answered with: any message, and what makes itself into one.
pub(crate) trait Reply {
    /// The response's body.
    ///
    /// # Errors
    /// `ResourceExhausted` if it is larger than a message can be.
    fn into_body(self) -> Result<Body, Status>;
}

impl<M: Message> Reply for M {
    fn into_body(self) -> Result<Body, Status> {
        frame::encode(&self).map(Body::Message)
    }
}

impl Reply for Body {
    fn into_body(self) -> Result<Body, Status> {
        Ok(self)
    }
}

/// A handler whose message types are erased. It gets the request's message undecoded.
pub(crate) type ErasedHandler<'a, T> =
    Box<dyn FnOnce(Call, Bytes) -> Pending<'a, Result<T, Status>> + Send + 'a>;

/// What a handler takes its request as: any message, or its bytes.
pub(crate) trait Decode: Sized {
    /// Reads a request's message.
    ///
    /// # Errors
    /// `Internal`, as grpc-go words it, if the bytes are no such message.
    fn from_message(bytes: Bytes) -> Result<Self, Status>;
}

impl<M: Message + Default> Decode for M {
    fn from_message(bytes: Bytes) -> Result<M, Status> {
        M::decode(bytes)
            .map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
    }
}

struct Undecoded(Bytes);

impl Decode for Undecoded {
    fn from_message(bytes: Bytes) -> Result<Undecoded, Status> {
        Ok(Undecoded(bytes))
    }
}

/// Checks that the member serves and that the caller may use the RPC, and reads the call's metadata.
async fn admit(
    context: &ServerContext,
    rpc: &mut Rpc,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Call, Status> {
    let method = rpc.method;
    let metadata = Metadata::read(headers);
    context.metrics.clients.count(method.describe().2, metadata.api_version);
    if metadata.requires_leader() && !context.knows_leader() {
        Box::pin(context.wait_for_hand_over()).await;
    }
    check_leader(context, method, &metadata)?;
    if context.handle.waiting().is_some() {
        // Boxed, so that the future of every call stays small.
        Box::pin(hold_request(context, method)).await?;
    }
    // A stream is refused too: an outdated copy may not know that authentication is on.
    auth::sync_users(context, method).await?;
    let (caller, auth_error) = match auth::admit(context, method, headers, extensions).await {
        Ok(caller) => (caller, None),
        Err(status) if auth::access_level(method) == auth::AccessLevel::Stream => {
            (Caller::Nobody, Some(status))
        }
        Err(status) => return Err(status),
    };
    crate::cut_off::check(context, method, &caller)?;
    rpc.sender.caller = caller.clone();
    Ok(Call {
        deadline: deadline(&metadata),
        message_bytes: 0,
        reply_mode: ReplyMode::read(headers)?,
        caller,
        auth_error,
        peer: extensions.get::<Peer>().map(|peer| peer.address),
    })
}

/// Answers one unary call.
pub(crate) async fn unary<Req, Res, Fut>(
    context: &ServerContext,
    method: Method,
    request: &mut http::Request<RequestBody>,
    handler: impl FnOnce(Call, Req) -> Fut,
) -> http::Response<Body>
where
    Req: Decode,
    Res: Reply,
    Fut: Future<Output = Result<Res, Status>>,
{
    let rpc = context.metrics.rpcs.begin(method, request.extensions());
    let mut in_flight =
        InFlight { context, rpc, span: begin_span(method, request.headers()), is_answered: false };
    let InFlight { rpc, span, .. } = &mut in_flight;
    let result = span.scope(pin!(serve_unary(context, rpc, request, handler))).await.and_then(Res::into_body);
    in_flight.end(result)
}

/// Answers one unary call, at the cost of boxing its handler and that handler's future.
pub(crate) async fn unary_erased(
    context: &ServerContext,
    method: Method,
    request: &mut http::Request<RequestBody>,
    handler: ErasedHandler<'_, Body>,
) -> http::Response<Body> {
    unary(context, method, request, |call, Undecoded(bytes)| handler(call, bytes)).await
}

fn begin_span(method: Method, headers: &HeaderMap) -> Span {
    let mut span = Span::of_request("etcd", method.describe().1, headers);
    // These wait for other clients, or are probes.
    if matches!(method, Method::Lock | Method::Campaign | Method::Status | Method::HealthCheck) {
        span.quiet();
    }
    span
}

/// Records a unary call, even if its client goes away before the answer.
struct InFlight<'a> {
    context: &'a ServerContext,
    rpc: Rpc,
    span: Span,
    is_answered: bool,
}

impl InFlight<'_> {
    fn end(&mut self, result: Result<Body, Status>) -> http::Response<Body> {
        self.is_answered = true;
        if let Err(status) = &result {
            self.span.fail(format_args!("{:?}: {}", status.code(), status.message()));
        }
        self.context.metrics.rpcs.answered(&self.rpc, result.as_ref().map(Body::known_bytes), &mut self.span);
        result.map_or_else(Status::into_http, body::grpc_response)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.context.metrics.rpcs.abandoned(&self.rpc, &mut self.span);
        }
    }
}

fn refuse_stream(context: &ServerContext, rpc: &Rpc, status: Status) -> http::Response<Body> {
    context.metrics.rpcs.answered(rpc, Err(&status), &mut Span::default());
    status.into_http()
}

/// Opens a bidirectional stream: `open` gets the call, the requests and whether the client demands a leader, and returns
/// what is sent: [`of_messages`], or [`of_chunks`].
pub(crate) async fn stream<Req: Message + Default + 'static>(
    context: &Arc<ServerContext>,
    method: Method,
    request: http::Request<RequestBody>,
    open: impl FnOnce(Call, Streaming<Req>, bool) -> tonic::body::Body,
) -> http::Response<Body> {
    let mut rpc = context.metrics.rpcs.begin(method, request.extensions());
    let (head, body) = request.into_parts();
    let call = match admit(context, &mut rpc, &head.headers, &head.extensions).await {
        Ok(call) => call,
        Err(status) => return refuse_stream(context, &rpc, status),
    };
    let decoder = ProstCodec::<Req, Req>::raw_decoder(BufferSettings::default());
    let encoding = compression::is_gzip(&head.headers).then_some(CompressionEncoding::Gzip);
    let requests = Streaming::new_request(decoder, body, encoding, Some(context.config.receive_bytes_max()));
    let output = open(call, requests, Metadata::read(&head.headers).requires_leader());
    body::respond_stream(output, context.clone(), rpc)
}

/// Answers one request with the stream that `handler` makes with [`of_messages`].
pub(crate) async fn server_stream(
    context: &Arc<ServerContext>,
    method: Method,
    request: &mut http::Request<RequestBody>,
    handler: ErasedHandler<'_, tonic::body::Body>,
) -> http::Response<Body> {
    let mut rpc = context.metrics.rpcs.begin(method, request.extensions());
    match serve_unary(context, &mut rpc, request, |call, Undecoded(bytes)| handler(call, bytes)).await {
        Ok(output) => body::respond_stream(output, context.clone(), rpc),
        Err(status) => refuse_stream(context, &rpc, status),
    }
}

/// Lets a service answer that was generated for tonic's server.
pub(crate) async fn generated<S>(
    context: &Arc<ServerContext>,
    method: Method,
    request: http::Request<RequestBody>,
    mut service: S,
) -> http::Response<Body>
where
    S: Service<http::Request<RequestBody>, Response = http::Response<tonic::body::Body>, Error = Infallible>,
{
    let mut rpc = context.metrics.rpcs.begin(method, request.extensions());
    let (head, body) = request.into_parts();
    if let Err(status) = admit(context, &mut rpc, &head.headers, &head.extensions).await {
        return refuse_stream(context, &rpc, status);
    }
    let Ok(response) = service.call(http::Request::from_parts(head, body)).await;
    body::counted(response, context.clone(), rpc)
}

async fn serve_unary<Req, Res, Fut>(
    context: &ServerContext,
    rpc: &mut Rpc,
    request: &mut http::Request<RequestBody>,
    handler: impl FnOnce(Call, Req) -> Fut,
) -> Result<Res, Status>
where
    Req: Decode,
    Fut: Future<Output = Result<Res, Status>>,
{
    let (call, bytes) = receive(context, rpc, request).await?;
    let peer = call.peer;
    let message = Req::from_message(bytes)?;
    handler(call, message)
        .await
        .inspect_err(|status| auth::note_denial(context, rpc.method, peer, &rpc.sender.caller, status))
}

async fn receive(
    context: &ServerContext,
    rpc: &mut Rpc,
    request: &mut http::Request<RequestBody>,
) -> Result<(Call, Bytes), Status> {
    let call = admit(context, rpc, request.headers(), request.extensions()).await?;
    let bytes_max = match rpc.method {
        Method::Import => context.config.receive_bytes_max().max(IMPORT_BYTES_MAX),
        _ => context.config.receive_bytes_max(),
    };
    let received = frame::read(request.body_mut(), bytes_max).await?;
    let bytes = match received.is_compressed {
        false => received.message,
        true => compression::inflate(request.headers(), &received.message, bytes_max)?,
    };
    rpc.bytes_in = bytes.len() as u64;
    Ok((Call { message_bytes: bytes.len(), ..call }, bytes))
}

/// Reads the message of a call that is refused anyway.
pub(crate) async fn skip_message(context: &ServerContext, request: &mut http::Request<RequestBody>) {
    frame::read(request.body_mut(), context.config.receive_bytes_max()).await.ok();
}

/// Refuses a call whose metadata demands a leader while none is known.
fn check_leader(context: &ServerContext, method: Method, metadata: &Metadata<'_>) -> Result<(), Status> {
    let has_leader = || match method {
        Method::LeaseKeepAlive => context.knows_leader(),
        _ => context.has_leader(),
    };
    if metadata.requires_leader() && !has_leader() {
        return Err(errors::NO_LEADER.into());
    }
    Ok(())
}

/// When the client of a call gives up, from its `grpc-timeout` header (gRPC over HTTP/2, "Timeout").
fn deadline(metadata: &Metadata<'_>) -> Option<Instant> {
    let text = metadata.timeout?.to_str().ok()?;
    Instant::now().checked_add(parse_timeout(text)?)
}

/// At most eight digits and a unit.
pub(crate) fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let amount: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(amount * 3600),
        "M" => Duration::from_secs(amount * 60),
        "S" => Duration::from_secs(amount),
        "m" => Duration::from_millis(amount),
        "u" => Duration::from_micros(amount),
        "n" => Duration::from_nanos(amount),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_as_the_grpc_protocol_writes_them() {
        assert_eq!(parse_timeout("5S"), Some(Duration::from_secs(5)));
        assert_eq!(parse_timeout("4999887u"), Some(Duration::from_micros(4_999_887)));
        assert_eq!(parse_timeout("99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        for bad in ["", "S", "5", "5x", "123456789S", "-5S", "5µ"] {
            assert_eq!(parse_timeout(bad), None, "{bad:?}");
        }
    }
}
