//! Keeps gRPC clients away from a member that is catching up or has withdrawn, by leaving their HTTP/2 handshake unanswered.
//!
//! gRPC libraries balance over the connections on which the server has sent its SETTINGS, and etcd's client does not retry a
//! write that was refused. Withholding SETTINGS sends all its requests to the other members. A client that sends a request
//! without waiting for them, as Prometheus and curl do, is served at once.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use crate::hooked_io::{HookedIo, Hooks};
use crate::lifecycle::Shutdown;

/// RFC 9113 §3.4 and §4.1.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
const FRAME_HEADERS: u8 = 1;

/// No handshake is longer than this; what is, is left to the HTTP server.
const READ_AHEAD_BYTES_MAX: usize = 4 << 10;

/// A connection without a request is closed after this long. gRPC libraries dial again.
const HOLD_MAX: Duration = Duration::from_secs(30);

/// First returns the bytes that were read ahead from the stream.
pub(crate) struct ReadAhead {
    unread: Bytes,
}

/// Holds a connection until `ready` resolves to true or a request begins.
///
/// Returns `None` if the connection is to be closed.
pub(crate) async fn hold_handshake<S: AsyncRead + Unpin>(
    mut stream: S,
    ready: impl Future<Output = bool>,
    shutdown: &Shutdown,
) -> Option<HookedIo<S, ReadAhead>> {
    let mut read = BytesMut::new();
    let request_begun = async {
        while is_only_handshake(&read) {
            stream.read_buf(&mut read).await.ok().filter(|count| *count > 0)?;
        }
        Some(())
    };
    tokio::select! {
        begun = request_begun => begun?,
        is_ready = ready => is_ready.then_some(())?,
        () = tokio::time::sleep(HOLD_MAX) => return None,
        () = shutdown.requested() => return None,
    }
    Some(HookedIo::new(stream, ReadAhead { unread: read.freeze() }))
}

/// Whether the first bytes of a connection are HTTP/2 without a request so far.
fn is_only_handshake(bytes: &[u8]) -> bool {
    let Some(mut frames) = bytes.strip_prefix(PREFACE) else { return PREFACE.starts_with(bytes) };
    while let Some(&[high, middle, low, kind, ..]) = frames.first_chunk::<FRAME_HEADER_BYTES>() {
        if kind == FRAME_HEADERS {
            return false;
        }
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        frames = frames.get(FRAME_HEADER_BYTES + length..).unwrap_or_default();
    }
    bytes.len() < READ_AHEAD_BYTES_MAX
}

impl Hooks for ReadAhead {
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return stream.poll_read(cx, buf);
        }
        let count = self.unread.len().min(buf.remaining());
        buf.put_slice(&self.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x01\0\0\x01\x01";
    const HEADERS: &[u8] = b"\0\0\x01\x01\x04\0\0\0\x01";

    #[test]
    fn a_handshake_lasts_until_a_request_begins_however_the_bytes_are_cut() {
        let bytes = [PREFACE, SETTINGS, SETTINGS, HEADERS].concat();
        for length in 0..bytes.len() {
            assert!(is_only_handshake(&bytes[..length]), "{length}");
        }
        assert!(!is_only_handshake(&bytes));
    }

    #[test]
    fn http1_and_an_endless_handshake_are_not_held() {
        assert!(!is_only_handshake(b"POST /v3/kv/range"));
        assert!(!is_only_handshake(&[PREFACE, &SETTINGS.repeat(300)].concat()));
    }
}
