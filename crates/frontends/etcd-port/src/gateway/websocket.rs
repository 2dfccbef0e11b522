//! The gateway over a websocket (RFC 6455), for web pages: each message of an RPC is one of text, both ways.
//!
//! ```text
//!   GET /v3/watch, upgrade ──▶ 101 ──▶ {"create_request":…} ──▶ the RPC ──▶ {"result":…} ──▶ …
//! ```
//!
//! A page cannot set headers here, so a token may come as etcd's gateway takes it: as the protocols `Bearer, TOKEN`.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Sink, SinkExt, StreamExt};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tonic::Status;

use super::errors::{error, error_of};
use super::json::{Translator, check_objects};
use super::{call, json_len_max, plain};
use crate::context::ServerContext;
use crate::grpc::{Body, RequestBody};
use crate::method::{Kind, Method};

/// What is read of a connection in one go.
const READ_BYTES: usize = 4 << 10;

/// The protocol that says that the next one is a token.
const BEARER: &str = "Bearer";

/// Whether somebody wants to go on over a websocket.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(header::UPGRADE).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Changes to a websocket, and calls the RPC on it.
pub(super) fn open(
    context: Arc<ServerContext>,
    method: Method,
    mut request: Request<RequestBody>,
) -> Response<Body> {
    let mut response = match create_response_with_body(&request, Body::default) {
        Ok(response) => response,
        Err(error) => return plain(StatusCode::BAD_REQUEST, format!("no websocket: {error}\n")),
    };
    if let Some(token) = token(request.headers()) {
        request.headers_mut().insert(header::AUTHORIZATION, token);
        response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    let upgraded = hyper::upgrade::on(&mut request);
    let (head, _) = request.into_parts();
    serving::spawn(async move {
        let Ok(upgraded) = upgraded.await else { return };
        let mut config = WebSocketConfig::default();
        config.read_buffer_size = READ_BYTES;
        config.max_message_size = Some(json_len_max(&context));
        config.max_frame_size = config.max_message_size;
        let socket =
            WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config)).await;
        if let Err(error) = run(context, method, head, socket).await {
            tracing::debug!(%error, "a websocket broke off");
        }
    });
    response
}

fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    let token = protocols.strip_prefix(BEARER)?.trim_start().strip_prefix(',')?.trim();
    HeaderValue::from_str(token).ok()
}

/// Goes on until either side has no more to say.
async fn run(
    context: Arc<ServerContext>,
    method: Method,
    head: Parts,
    socket: impl Stream<Item = Result<Message, Error>> + Sink<Message, Error = Error>,
) -> Result<(), Error> {
    let (mut sink, source) = socket.split();
    let (requests, receiver) = mpsc::channel(1);
    let refused = tokio::select! {
        received = forward_requests(source, method, context.config.max_txn_ops, requests) => received.err().map(|status| error(&status)),
        sent = send_responses(&context, method, head, RequestBody::Channel(receiver), &mut sink) => {
            sent?.err().map(|status| error_of(method.describe().2, &status))
        }
    };
    if let Some(refusal) = refused {
        sink.send(text(refusal.trim_ascii_end())).await?;
    }
    sink.close().await
}

/// Hands on what the client asks for, until it closes the socket.
async fn forward_requests(
    mut source: impl Stream<Item = Result<Message, Error>> + Unpin,
    method: Method,
    txn_ops_max: usize,
    requests: mpsc::Sender<Bytes>,
) -> Result<(), Status> {
    let translator = Translator::of(method);
    let (_, _, kind) = method.describe();
    let mut requests = Some(requests);
    while let Some(Ok(message)) = source.next().await {
        if let Some(open) = requests.as_ref().filter(|_| message.is_text() || message.is_binary()) {
            let text = message.into_data();
            check_objects(&text, txn_ops_max)?;
            // An answer that has ended is told of by whoever tells answers.
            open.send(translator.requests(&text)?).await.ok();
            requests = requests.filter(|_| kind == Kind::BidiStream);
        }
    }
    Ok(())
}

/// Sends what the RPC answers, or returns its refusal.
async fn send_responses(
    context: &Arc<ServerContext>,
    method: Method,
    head: Parts,
    requests: RequestBody,
    sink: &mut (impl Sink<Message, Error = Error> + Unpin),
) -> Result<Result<(), Status>, Error> {
    let mut answer = match call(context, method, head, requests).await {
        Ok(answer) => answer,
        Err(status) => return Ok(Err(status)),
    };
    while let Some(frame) = answer.frame().await {
        match frame.map(Frame::into_data) {
            Ok(Ok(line)) => sink.send(text(line.trim_ascii_end())).await?,
            Ok(Err(_trailers)) => {}
            Err(status) => return Ok(Err(status)),
        }
    }
    Ok(Ok(()))
}

fn text(json: &[u8]) -> Message {
    Message::text(String::from_utf8_lossy(json).into_owned())
}
