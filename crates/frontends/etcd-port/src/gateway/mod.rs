//! The JSON gateway: etcd's API over plain HTTP (`etcd-api.md` §4.11).
//!
//! ```text
//!   POST /v3/kv/range {JSON} ──▶ message ──▶ the router, as if it came by gRPC ──▶ message ──▶ {JSON}
//! ```
//!
//! Nothing is known here of what the messages mean: fields and their names come from the description of the API that the
//! clients are generated from. A request goes the same way as any other, past the same checks.

mod errors;
mod json;
mod lenient;
mod lines;
mod paths;
mod websocket;

use std::sync::Arc;

use budget::memory::{Buffer, admit_buffer};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method as Verb, Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use tonic::{Code, Status};

use errors::{error, error_of, http_status};
use json::{Translator, check_objects};
use lines::Lines;

use crate::context::ServerContext;
use crate::grpc::{Body, RequestBody, http_response};
use crate::method::{Kind, Method};
use crate::router;

/// A longer message is translated away from the threads that serve sockets.
const LARGE_BYTES: usize = 64 << 10;

/// About how many times its size a response takes while it is decoded and written as JSON.
const RESPONSE_COPIES: usize = 5;

/// Whether a path belongs to the gateway.
pub(crate) fn owns_path(path: &str) -> bool {
    paths::without_prefix(path).is_some()
}

/// The RPC that a path stands for.
pub(crate) fn method(path: &str) -> Option<Method> {
    paths::method(path)
}

/// The response to a request that is refused unread.
pub(crate) fn refusal(status: &Status) -> Response<Body> {
    json(http_status(status.code()), Body::Plain(error(status)))
}

/// Whether a path is that of a streaming RPC, such as a watch.
pub(crate) fn is_stream(path: &str) -> bool {
    paths::method(path).is_some_and(|method| method.describe().2 != Kind::Unary)
}

/// Answers one request.
pub(crate) async fn answer(context: Arc<ServerContext>, request: Request<RequestBody>) -> Response<Body> {
    let method = paths::method(request.uri().path());
    match (request.method(), method) {
        (&Verb::POST, Some(method)) => forward(context, method, request).await,
        (_, None) => plain(StatusCode::NOT_FOUND, "Not Found\n"),
        (&Verb::GET, Some(method)) if websocket::is_requested(request.headers()) => {
            websocket::open(context, method, request)
        }
        _ => plain(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n"),
    }
}

async fn forward(
    context: Arc<ServerContext>,
    method: Method,
    request: Request<RequestBody>,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let messages = match read(&context, method, body).await {
        Ok(messages) => messages,
        Err(status) => return json(http_status(status.code()), Body::Plain(error(&status))),
    };
    match call(&context, method, head, RequestBody::Buffered(messages)).await {
        Ok(body) => json(StatusCode::OK, body),
        Err(status) => json(http_status(status.code()), Body::Plain(error_of(method.describe().2, &status))),
    }
}

/// Has an RPC answered as if its messages came by gRPC, and its answer written as JSON.
async fn call(
    context: &Arc<ServerContext>,
    method: Method,
    mut head: Parts,
    messages: RequestBody,
) -> Result<Body, Status> {
    let (service, name, kind) = method.describe();
    head.uri = format!("/{service}/{name}").parse().expect("the name of an RPC is a path");
    forward_metadata(&mut head.headers);
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let mut request = Request::from_parts(head, messages);
    let answered = Box::pin(router::route(context, &mut request)).await;
    let refused = Status::from_header_map(answered.headers()).filter(|status| status.code() != Code::Ok);
    if let Some(status) = refused {
        return Err(status);
    }
    let (translator, answer) = (Translator::of(method), answered.into_body());
    if kind != Kind::Unary {
        return Ok(Body::Other(Box::pin(Lines::start(translator, answer).await?)));
    }
    let (message, _held) = collect(answer).await?;
    let text = translate(context, message.len(), move || translator.response(&message)).await?;
    Ok(Body::Plain(budget::memory::counted(text)))
}

/// A whole response, and the memory for its translation. The prefix of its first part says how long it is.
async fn collect(mut answer: Body) -> Result<(Bytes, Buffer), Status> {
    let first =
        answer.frame().await.transpose()?.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
    let len = first.get(1..).and_then(<[u8]>::first_chunk).map_or(0, |len| u32::from_be_bytes(*len) as usize);
    let held = admit_buffer(len.saturating_mul(RESPONSE_COPIES), "an etcd response in JSON")
        .map_err(crate::errors::of_shortage)?;
    let mut message = Vec::from(first);
    message.reserve_exact(len);
    while let Some(frame) = answer.frame().await.transpose()? {
        message.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    Ok((message.into(), held))
}

async fn translate<T: Send + 'static>(
    context: &ServerContext,
    len: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if len < LARGE_BYTES { work() } else { context.read_steps.run(work).await }
}

/// `Grpc-Metadata-X` becomes the metadata `x`, such as `token` or `hasleader`. gRPC's own headers cannot be set this way.
fn forward_metadata(headers: &mut HeaderMap) {
    let metadata = |(name, value): (&HeaderName, &HeaderValue)| {
        let key = name.as_str().strip_prefix("grpc-metadata-").filter(|key| !key.starts_with("grpc-"))?;
        Some((HeaderName::try_from(key).ok()?, value.clone()))
    };
    let forwarded: HeaderMap = headers.iter().filter_map(metadata).collect();
    headers.extend(forwarded);
}

async fn read(context: &ServerContext, method: Method, body: RequestBody) -> Result<Bytes, Status> {
    let limited = http_body_util::Limited::new(body, json_len_max(context));
    let collected = limited.collect().await.map_err(|error| Status::resource_exhausted(error.to_string()))?;
    let text = collected.to_bytes();
    check_objects(&text, context.config.max_txn_ops)?;
    translate(context, text.len(), move || Translator::of(method).requests(&text)).await
}

/// A request may take a third more room as JSON, where byte strings are base64.
fn json_len_max(context: &ServerContext) -> usize {
    let len_max = context.config.receive_bytes_max();
    len_max + len_max / 2
}

fn json(status: StatusCode, body: Body) -> Response<Body> {
    http_response(status, "application/json", body)
}

fn plain(status: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    http_response(status, "text/plain; charset=utf-8", Body::Plain(text.into()))
}
