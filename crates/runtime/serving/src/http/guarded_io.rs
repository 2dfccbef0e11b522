//! Hooks that close a client connection if it stays silent or pings too often.
//!
//! ```text
//!   opened ──HTTP/2 preface and first frame──▶ established ──pings too often──▶ closed
//!      ├─────any other bytes────────────────▶ HTTP/1, whose headers hyper times out
//!      └─────neither by the deadline────────▶ closed
//! ```
//!
//! hyper has no timeout before it knows the protocol and does not report pings, so this follows the frame headers.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::hooked_io::Hooks;

/// What an HTTP/2 client sends first (RFC 9113 §3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Frame types and flags (RFC 9113 §6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PING: u8 = 6;
const ACK: u8 = 1;

/// Early pings that are tolerated between two responses, as in grpc-go.
const PING_STRIKES_MAX: u32 = 2;

#[derive(Debug)]
pub(crate) struct ConnectionGuard {
    /// `None` once the connection is established.
    deadline: Option<Pin<Box<Sleep>>>,
    /// The part of the preface that has not arrived yet.
    preface: &'static [u8],
    received: Frames,
    sent: Frames,
    /// `None` if pings are not limited, or the client speaks HTTP/1.
    pings: Option<PingLimit>,
}

impl ConnectionGuard {
    pub(crate) fn new(timeout: Duration, ping_interval_min: Option<Duration>) -> ConnectionGuard {
        ConnectionGuard {
            deadline: Some(Box::pin(tokio::time::sleep(timeout))),
            preface: PREFACE,
            received: Frames::default(),
            sent: Frames::default(),
            pings: ping_interval_min.map(PingLimit::new),
        }
    }

    fn on_received(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.deadline.is_none() && self.pings.is_none() {
            return Ok(());
        }
        let (start, mut rest) = bytes.split_at(bytes.len().min(self.preface.len()));
        let Some(preface) = self.preface.strip_prefix(start) else {
            (self.deadline, self.pings) = (None, None);
            return Ok(());
        };
        self.preface = preface;
        while let Some((kind, flags)) = self.received.next(&mut rest) {
            self.deadline = None;
            if kind == PING
                && flags & ACK == 0
                && self.pings.as_mut().is_some_and(|pings| !pings.allows(Instant::now()))
            {
                let why = "the client pings more often than --grpc-keepalive-min-time allows";
                tracing::warn!("closed a client connection: {why}");
                return Err(io::Error::other(why));
            }
        }
        Ok(())
    }
}

impl Hooks for ConnectionGuard {
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if stream.poll_read(cx, buf)?.is_ready() {
            return Poll::Ready(
                self.on_received(&buf.filled()[before..]).inspect_err(|_| buf.set_filled(before)),
            );
        }
        let Some(deadline) = &mut self.deadline else { return Poll::Pending };
        ready!(deadline.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(
            ErrorKind::TimedOut,
            "the client sent neither HTTP/1 nor HTTP/2 in time",
        )))
    }

    fn on_written(&mut self, mut bytes: &[u8]) {
        let Some(pings) = &mut self.pings else { return };
        while let Some((kind, _)) = self.sent.next(&mut bytes) {
            if matches!(kind, DATA | HEADERS) {
                pings.reset();
            }
        }
    }
}

/// Finds the frame boundaries in one direction of an HTTP/2 connection.
#[derive(Debug, Default)]
struct Frames {
    header: [u8; 9],
    /// Bytes of the current frame that have passed, its header included.
    seen: usize,
}

impl Frames {
    /// Consumes `bytes` up to the end of a frame and returns its type and flags; `None` if they end before that.
    fn next(&mut self, bytes: &mut &[u8]) -> Option<(u8, u8)> {
        while self.seen < self.header.len() {
            self.header[self.seen] = *bytes.split_off_first()?;
            self.seen += 1;
        }
        let [high, middle, low, kind, flags, ..] = self.header;
        let size = self.header.len() + u32::from_be_bytes([0, high, middle, low]) as usize;
        let count = bytes.len().min(size - self.seen);
        *bytes = &bytes[count..];
        self.seen = (self.seen + count) % size;
        (self.seen == 0).then_some((kind, flags))
    }
}

/// gRPC's keepalive enforcement. Responses reset it, because clients ping to size their windows while data arrives.
#[derive(Debug)]
struct PingLimit {
    interval_min: Duration,
    last: Option<Instant>,
    strikes: u32,
}

impl PingLimit {
    fn new(interval_min: Duration) -> PingLimit {
        PingLimit { interval_min, last: None, strikes: 0 }
    }

    fn allows(&mut self, now: Instant) -> bool {
        let is_early = self.last.replace(now).is_some_and(|last| now - last < self.interval_min);
        self.strikes += u32::from(is_early);
        self.strikes <= PING_STRIKES_MAX
    }

    fn reset(&mut self) {
        *self = PingLimit::new(self.interval_min);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const SETTINGS: u8 = 4;

    fn frame(kind: u8, flags: u8, size: u16) -> Vec<u8> {
        let [high, low] = size.to_be_bytes();
        [vec![0, high, low, kind, flags, 0, 0, 0, 0], vec![PING; size.into()]].concat()
    }

    #[test]
    fn frames_are_found_wherever_the_stream_is_cut() {
        let stream = [frame(SETTINGS, 0, 0), frame(DATA, 1, 300), frame(PING, ACK, 8)].concat();
        for size in 1..=stream.len() {
            let (mut frames, mut found) = (Frames::default(), Vec::new());
            for mut chunk in stream.chunks(size) {
                found.extend(std::iter::from_fn(|| frames.next(&mut chunk)));
            }
            assert_eq!(found, [(SETTINGS, 0), (DATA, 1), (PING, ACK)], "chunks of {size}");
        }
    }

    #[sim_test::test]
    async fn the_deadline_holds_until_the_first_frame_is_complete() {
        let opening = [PREFACE, &frame(SETTINGS, 0, 6)].concat();
        let mut io = ConnectionGuard::new(HOUR, None);
        for byte in opening {
            assert!(io.deadline.is_some());
            io.on_received(&[byte]).unwrap();
        }
        assert!(io.deadline.is_none());
    }

    #[sim_test::test]
    async fn http1_is_left_to_hyper() {
        let mut io = ConnectionGuard::new(HOUR, Some(HOUR));
        io.on_received(b"POST /").unwrap();
        assert!(io.deadline.is_none());
        io.on_received(&frame(PING, 0, 8).repeat(10)).unwrap();
    }

    #[sim_test::test]
    async fn the_third_early_ping_since_the_last_response_closes_the_connection() {
        let mut io = ConnectionGuard::new(HOUR, Some(HOUR));
        let ping = frame(PING, 0, 8);
        io.on_received(&[PREFACE, &ping.repeat(3), &frame(PING, ACK, 8).repeat(5)].concat()).unwrap();
        io.on_written(&frame(DATA, 0, 1));
        io.on_received(&ping.repeat(3)).unwrap();
        io.on_written(&frame(PING, ACK, 8));
        assert!(io.on_received(&ping).is_err());
    }

    #[test]
    fn pings_that_keep_the_interval_are_never_refused() {
        let (mut limit, start) = (PingLimit::new(HOUR), Instant::now());
        assert!((0..10).all(|count| limit.allows(start + HOUR * count)));
    }
}
