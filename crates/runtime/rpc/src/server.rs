//! The serving side of one connection.
//!
//! A call is `POST /SCOPE/NAME` with one message in each direction. A stream goes on after the request's message, with plain bytes.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderName, Request, Response, StatusCode};
use tokio::sync::watch;
use tokio::time::{interval, sleep, timeout};
use transport::{Peers, RpcSocket};
use types::NodeId;

use crate::declined::Declined;
use crate::error::{CallError, Cause};
use crate::keepalive::{SILENCE_MAX, Watchdog};
use crate::limits::{CALLS_MAX, STREAMS_MAX, limited};
use crate::registry::{Handler, Registry, Route};
use crate::stream::{self, Reader, Writer, frame, read_message};

/// How soon the streams of a removed member are ended. Its calls are refused at once.
const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a member that stops may take to send what its handlers have written.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a call that may have waited through a pause of this process is held. Its cancellation may be a round trip behind it.
const HOLD_AFTER_PAUSE: Duration = Duration::from_millis(100);

/// The errors that a server reports.
const ERRORS: [(StatusCode, CallError); 5] = [
    (StatusCode::SERVICE_UNAVAILABLE, CallError::NotSent(Cause::Declined)),
    (StatusCode::PAYLOAD_TOO_LARGE, CallError::NotSent(Cause::TooLarge)),
    (StatusCode::BAD_REQUEST, CallError::NotSent(Cause::Malformed)),
    (StatusCode::INSUFFICIENT_STORAGE, CallError::Unknown(Cause::TooLarge)),
    (StatusCode::GONE, CallError::Unknown(Cause::Declined)),
];

/// The header that says why a handler has declined.
const REASON: HeaderName = HeaderName::from_static("reason");

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) transport: Arc<Peers>,
    /// Group 0, which knows of the process's pauses.
    pub(crate) node: node::Handle,
    pub(crate) registry: Registry,
    /// Each stream holds a receiver until its output has ended.
    pub(crate) sending: watch::Sender<()>,
}

impl Server {
    /// Serves `member` until the connection ends, or `stop` changes or closes.
    pub(crate) async fn serve(
        &self,
        member: NodeId,
        socket: Box<dyn RpcSocket>,
        stop: &mut watch::Receiver<()>,
    ) -> Result<(), h2::Error> {
        // The caller keeps to lower limits, but its count falls before a cancellation arrives here.
        let handshake = limited!(h2::server::Builder::new())
            .max_concurrent_streams((STREAMS_MAX + CALLS_MAX) as u32)
            .handshake(Watchdog::new(socket, SILENCE_MAX));
        let (mut connection, mut checks) = (handshake.await?, interval(MEMBER_CHECK_INTERVAL));
        loop {
            tokio::select! {
                accepted = connection.accept() => {
                    let Some((request, respond)) = accepted.transpose()? else { return Ok(()) };
                    let route = self.route(request.uri().path()).filter(|_| self.transport.is_member(member));
                    tokio::spawn(answer(route, request, respond, self.node.was_just_paused(), self.sending.clone()));
                }
                _ = checks.tick() => {
                    if !self.transport.is_member(member) {
                        return Ok(());
                    }
                }
                _ = stop.changed() => break,
            }
        }
        connection.graceful_shutdown();
        let closed = async {
            while let Some(Ok((_, respond))) = connection.accept().await {
                refuse(respond, CallError::NotSent(Cause::Declined));
            }
        };
        timeout(CLOSE_TIMEOUT, closed).await.ok();
        Ok(())
    }

    fn route(&self, path: &str) -> Option<Arc<Route>> {
        let (scope, name) = path.strip_prefix('/')?.split_once('/')?;
        self.registry.find(u64::from_str_radix(scope, 16).ok()?, name)
    }
}

pub(crate) fn url(scope: u64, name: &str) -> String {
    format!("http://member/{scope:x}/{name}")
}

pub(crate) fn error_of<B>(response: &Response<B>) -> CallError {
    let known = ERRORS.into_iter().find(|(status, _)| *status == response.status());
    match (known, response.headers().get(REASON)) {
        (Some((_, CallError::NotSent(Cause::Declined))), Some(reason)) => {
            CallError::NotSent(Cause::DeclinedBecause(Declined::from_header(reason)))
        }
        (Some((_, error)), _) => error,
        (None, _) => CallError::Unknown(Cause::Malformed),
    }
}

/// `None` for an error of the connection.
fn response_of(error: &CallError) -> Option<Response<()>> {
    let mut response = Response::new(());
    *response.status_mut() = match error {
        CallError::NotSent(Cause::DeclinedBecause(declined)) => {
            response.headers_mut().insert(REASON, declined.to_header());
            StatusCode::SERVICE_UNAVAILABLE
        }
        _ => ERRORS.into_iter().find(|(_, known)| known == error)?.0,
    };
    Some(response)
}

async fn answer(
    route: Option<Arc<Route>>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    may_have_waited: bool,
    sending: watch::Sender<()>,
) {
    let Some(route) = route else { return refuse(respond, CallError::NotSent(Cause::Declined)) };
    if let Err(error) = route.admit() {
        return refuse(respond, error);
    }
    let mut input = Reader::new(request.into_body());
    let request = match read_message(&mut input).await {
        Ok(request) => request,
        Err(cause) => return refuse(respond, CallError::NotSent(cause)),
    };
    // Sending fails only if the caller has left.
    match &route.handler {
        Handler::Call(handler) => {
            // The handler is not even called for a caller that has left.
            let run = async {
                if may_have_waited {
                    sleep(HOLD_AFTER_PAUSE).await;
                }
                route.finish(handler(request)).await
            };
            let response = tokio::select! {
                biased;
                _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
                response = run => response,
            };
            match response {
                Ok(response) => {
                    let output = respond.send_response(Response::new(()), false);
                    output.and_then(|mut output| output.send_data(frame(&response), true)).ok();
                }
                Err(error) => refuse(respond, error),
            }
        }
        Handler::Stream(handler) => match handler(request) {
            Ok(take) => {
                if let Ok(output) = respond.send_response(Response::new(()), false) {
                    take(stream::join(input, Writer::new(output, sending.subscribe(), None)));
                }
            }
            Err(cause) => refuse(respond, CallError::NotSent(cause)),
        },
    }
}

/// An error without a status is one of the connection. Dropping `respond` then resets the stream.
fn refuse(mut respond: SendResponse<Bytes>, error: CallError) {
    if let Some(response) = response_of(&error) {
        respond.send_response(response, true).ok(); // or the caller has left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_its_header_a_refusal_is_that_of_older_releases() {
        let declined = CallError::NotSent(Cause::DeclinedBecause(Declined::new("it does not lead")));
        let mut response = response_of(&declined).unwrap();
        assert_eq!(error_of(&response), declined);

        response.headers_mut().clear();

        assert_eq!(response.status(), 503);
        assert_eq!(error_of(&response), CallError::NotSent(Cause::Declined));
    }
}
