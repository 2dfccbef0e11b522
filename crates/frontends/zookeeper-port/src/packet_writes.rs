//! Ends every write where a packet ends, so that no TLS record holds parts of two packets.
//!
//! kazoo reads one packet each time its socket is readable. A second packet of the same record would wait in its TLS library until the
//! answer to its next ping arrives, and so would every later reply.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use serving::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A packet begins with the length of its body.
const HEADER_BYTES: usize = 4;

/// The bytes are never changed. The answer to a four-letter word passes as the start of one long packet.
pub(crate) struct PacketWrites {
    stream: Box<dyn Stream>,
    position: Position,
}

impl PacketWrites {
    pub(crate) fn new(stream: Box<dyn Stream>) -> PacketWrites {
        PacketWrites { stream, position: Position::default() }
    }
}

impl AsyncRead for PacketWrites {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for PacketWrites {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let (in_packet, _) = self.position.advance(bytes);
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &bytes[..in_packet]))?;
        self.position = self.position.advance(&bytes[..written]).1;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// A place within a packet. A relay's writes can end anywhere, even within the header.
#[derive(Clone, Copy, Default)]
struct Position {
    header_seen: usize,
    /// Until the header is complete, the value of its bytes so far.
    body_left: usize,
}

impl Position {
    /// Returns how many of `bytes` belong to the current packet, and the position after them.
    fn advance(self, bytes: &[u8]) -> (usize, Position) {
        let (header, rest) = bytes.split_at(bytes.len().min(HEADER_BYTES - self.header_seen));
        let length = header.iter().fold(self.body_left, |length, byte| (length << 8) | usize::from(*byte));
        let body = rest.len().min(length);
        let next = Position { header_seen: self.header_seen + header.len(), body_left: length - body };
        let has_ended = next.header_seen == HEADER_BYTES && next.body_left == 0;
        (header.len() + body, if has_ended { Position::default() } else { next })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_ends_with_its_packet_however_the_bytes_are_divided() {
        let packet = |length: u32| [&length.to_be_bytes()[..], &vec![7; length as usize]].concat();
        let bytes = [packet(16), packet(0), packet(300), packet(1)].concat();
        let packet_ends = [20, 24, 328, 333];
        for offered in 1..=bytes.len() {
            let mut position = Position::default();
            let mut start = 0;
            while let Some(packet_end) = packet_ends.into_iter().find(|end| *end > start) {
                let (count, next) = position.advance(&bytes[start..bytes.len().min(start + offered)]);
                assert_eq!(count, offered.min(packet_end - start));
                position = next;
                start += count;
            }
        }
    }

    #[test]
    fn text_is_written_whole() {
        let text = b"Zookeeper version: 3.9\n";
        assert_eq!(Position::default().advance(text).0, text.len());
    }
}
