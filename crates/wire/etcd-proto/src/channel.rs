//! A connection that adds fixed headers to every request.

use std::sync::Arc;
use std::task::{Context, Poll};

use http::{HeaderMap, HeaderValue, Request, Response};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport;

/// An HTTP/2 connection, and the headers that go with every request on it, such as a token. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Channel {
    transport: transport::Channel,
    headers: Arc<HeaderMap>,
}

impl Channel {
    /// Also sends this header, in place of any that a request has under the same name.
    ///
    /// # Panics
    /// `name` is not a valid header name.
    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: HeaderValue) -> Channel {
        Arc::make_mut(&mut self.headers).insert(name, value);
        self
    }
}

impl From<transport::Channel> for Channel {
    fn from(transport: transport::Channel) -> Channel {
        Channel { transport, headers: Arc::default() }
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = transport::Error;
    type Future = transport::channel::ResponseFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), transport::Error>> {
        self.transport.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        for (name, value) in self.headers.iter() {
            request.headers_mut().insert(name, value.clone());
        }
        self.transport.call(request)
    }
}
