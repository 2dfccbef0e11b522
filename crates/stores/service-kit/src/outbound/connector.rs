//! Lets hyper's connection pool dial through the allow list.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;

use super::dialer::{Dialer, OutboundError, target};
use super::proxy::{self, Path};
use super::transfer::{Metered, Transport, paced};

#[derive(Clone)]
pub(super) struct Connector(pub(super) Arc<Dialer>);

/// A connection with or without TLS.
pub(super) struct Stream {
    io: TokioIo<Metered>,
    /// Whether a proxy reads the requests, which then carry whole URLs.
    is_forwarded: bool,
}

impl tower_service::Service<Uri> for Connector {
    type Response = Stream;
    type Error = OutboundError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, OutboundError>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), OutboundError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dialer = self.0.clone();
        Box::pin(async move {
            let (host, port, is_secure) = target(&uri)?;
            let path = dialer.path(&uri)?;
            let mut transport: Box<dyn Transport> = match &path {
                Path::Direct => Box::new(paced(dialer.connect(host, port).await?)),
                Path::Forwarded(proxy) => proxy::connect(&dialer, proxy.uri()).await?,
                Path::Tunnel(proxy) => proxy::tunnel(&dialer, proxy, host, port).await?,
            };
            if is_secure {
                transport = dialer.secure(host, transport).await?;
            }
            Ok(Stream {
                io: TokioIo::new(Metered::new(transport)),
                is_forwarded: matches!(path, Path::Forwarded(_)),
            })
        })
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.io.inner().connected().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
