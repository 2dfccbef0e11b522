//! A client's stream as hyper sees it.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use serving::{HookedIo, Hooks};
use tokio::io::{AsyncRead, ReadBuf};

use crate::proxy::Activity;
use crate::read_limit::LimitedReads;

/// Enough for most request heads.
const PREFIX_BYTES_MAX: usize = 2048;

pub(super) type ClientIo = HookedIo<LimitedReads, ClientHooks>;

pub(super) struct ClientHooks {
    /// The bytes that were read to tell the HTTP version, or while the connection was parked. They are delivered first.
    pub(super) prefix: Bytes,
    /// Told of all traffic on HTTP/1. On HTTP/2 bytes say nothing, because pings alone would keep a connection open.
    pub(super) activity: Option<Arc<Activity>>,
}

impl ClientHooks {
    /// Waits until the stream has bytes or has ended, without holding a buffer.
    pub(super) fn poll_prefix(
        &mut self,
        stream: &mut LimitedReads,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            let mut space = [MaybeUninit::uninit(); PREFIX_BYTES_MAX];
            let mut buffer = ReadBuf::uninit(&mut space);
            ready!(Pin::new(stream).poll_read(cx, &mut buffer))?;
            self.prefix = Bytes::copy_from_slice(buffer.filled());
        }
        Poll::Ready(Ok(()))
    }
}

impl Hooks for ClientHooks {
    #[inline]
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if self.prefix.is_empty() {
            ready!(stream.poll_read(cx, buf))?;
        } else {
            let count = self.prefix.len().min(buf.remaining());
            buf.put_slice(&self.prefix.split_to(count));
        }
        if let Some(activity) = &self.activity {
            activity.received(&buf.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }

    fn on_written(&mut self, _bytes: &[u8]) {
        if let Some(activity) = &self.activity {
            activity.sent();
        }
    }

    fn on_blocked(&mut self) {
        if let Some(activity) = &self.activity {
            activity.output_pending();
        }
    }
}
