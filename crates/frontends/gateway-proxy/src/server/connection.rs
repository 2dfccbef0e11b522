//! Serves HTTP/1.1 or HTTP/2 on one connection, within the limits for clients.

use std::fmt::Display;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::task::unconstrained;
use tokio::time::Instant;

use super::http1::{HEAD_BYTES_MAX, Http1};
use super::io::{ClientHooks, ClientIo};
use crate::proxy::{Client, Handler, TICK, Verdict};
use crate::read_limit::{LimitedReads, ReadLimit};
use crate::util::Stream;

/// Tells HTTP/2's connection preface from any HTTP/1 request.
const HTTP2_PREFIX: &[u8; 4] = b"PRI ";
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);
/// A draining gateway closes an HTTP/1.1 connection only after this long without traffic. A client that is about to send a request
/// could not tell whether that was processed. A busy client gets `Connection: close` with its next response instead.
const DRAIN_QUIET: Duration = Duration::from_secs(1);
const STREAMS_MAX: u32 = 256;
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

#[derive(Clone, Copy)]
struct Limits {
    idle_ticks: u32,
    is_http1: bool,
}

pub(super) async fn serve_http(
    client: Arc<Client>,
    mut stream: Stream,
    draining: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut prefix = [0; HTTP2_PREFIX.len()];
    tokio::time::timeout(FIRST_BYTES_TIMEOUT, stream.read_exact(&mut prefix)).await??;
    let is_http2 = prefix == *HTTP2_PREFIX;
    let limits = Limits { idle_ticks: client.shared.idle_ticks, is_http1: !is_http2 };
    // HTTP/2's buffer does not grow with its reads.
    let read_limit = ReadLimit::new((!is_http2).then(|| client.shared.read_buffers.clone()));
    let hooks = ClientHooks {
        prefix: Bytes::copy_from_slice(&prefix),
        activity: (!is_http2).then(|| client.activity.clone()),
    };
    let io = ClientIo::new(LimitedReads::new(stream, read_limit), hooks);
    if is_http2 {
        let connection = Box::pin(
            http2::Builder::new(TokioExecutor::new())
                .max_concurrent_streams(STREAMS_MAX)
                .max_header_list_size(HEAD_BYTES_MAX as u32)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .serve_connection(TokioIo::new(io), Handler(client.clone())),
        );
        supervise(
            connection,
            |connection| connection.as_mut().graceful_shutdown(),
            &client,
            limits,
            draining,
        )
        .await;
    } else {
        supervise(Http1::new(client.clone(), io), Http1::shut_down, &client, limits, draining).await;
    }
    Ok(())
}

/// Drives a connection until it ends or stalls. `shut_down` lets its requests finish, and admits no further one.
async fn supervise<E: Display, C: Future<Output = Result<(), E>> + Unpin>(
    mut connection: C,
    shut_down: fn(&mut C),
    client: &Client,
    limits: Limits,
    draining: watch::Receiver<bool>,
) {
    let (mut tick, mut signal) = (pin!(tokio::time::sleep(TICK)), draining.clone());
    let mut drain = pin!(async {
        let is_draining = signal.wait_for(|draining| *draining).await.is_ok();
        while is_draining && limits.is_http1 && !client.activity.has_been_quiet() {
            Box::pin(tokio::time::sleep(DRAIN_QUIET)).await;
        }
    });
    let (mut is_registered, mut is_draining) = (false, false);
    let supervised = poll_fn(|cx| {
        loop {
            let polled = Pin::new(&mut connection).poll(cx);
            let must_drain = !is_draining && draining.has_changed().unwrap_or(true);
            // Once the timer and the signal have this task's waker, a look at them is enough, and cheaper than a poll.
            if polled.is_ready() || (is_registered && !must_drain && !tick.is_elapsed()) {
                return polled;
            }
            is_registered = false;
            // A future that is out of tokio's budget would not take the waker.
            if pin!(unconstrained(&mut tick)).poll(cx).is_ready() {
                match client.activity.tick(limits.idle_ticks) {
                    Verdict::Alive if limits.is_http1 && client.has_lost_login() => {
                        shut_down(&mut connection)
                    }
                    Verdict::Alive => {}
                    Verdict::Idle => shut_down(&mut connection),
                    Verdict::Stalled => return Poll::Ready(Ok(())),
                }
                tick.as_mut().reset(Instant::now() + TICK);
            } else if !is_draining && pin!(unconstrained(&mut drain)).poll(cx).is_ready() {
                is_draining = true;
                shut_down(&mut connection);
            } else {
                is_registered = true;
                return Poll::Pending;
            }
        }
    });
    if let Err(error) = supervised.await {
        tracing::debug!(%error, "a gateway connection ended with an error");
    }
}
