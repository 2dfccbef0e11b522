//! The HTTP/1 client for single requests on a connection that the caller has opened. It is compiled once, here.

use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt};
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;

use crate::listener::Stream;
use crate::routes::Pending;

/// The two halves of a client's connection.
pub struct Http1Client {
    /// Sends requests, and reports the connection's errors.
    pub sender: SendRequest<Full<Bytes>>,
    /// Reads and writes. A request makes progress only while this is polled.
    pub connection: Pending<'static, ()>,
}

impl Http1Client {
    /// Starts HTTP/1 on `stream`.
    pub fn handshake(stream: Box<dyn Stream>) -> Pending<'static, hyper::Result<Http1Client>> {
        let handshake = http1::handshake(TokioIo::new(stream));
        Box::pin(handshake.map_ok(|(sender, connection)| Http1Client {
            sender,
            connection: Box::pin(connection.map(drop)),
        }))
    }
}
