//! Hooks that repair the `:authority` header of HTTP/2 requests before `h2` parses it.
//!
//! gRPC's Go server accepts any authority, and etcd's Go client 3.4 sends `http://host:port`. `h2` resets such a request, and
//! has no option not to. So an invalid authority is replaced with a valid one of the same length, which keeps the header
//! tables of both sides in step (HPACK, RFC 7541 §4.1).
//!
//! A client sends the same authority with every request of a connection. If the first request needs no repair, or the
//! connection is not HTTP/2, the filter is dropped and reads go straight to the stream.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use httlib_huffman::DecoderSpeed;
use http::uri::Authority;
use tokio::io::{AsyncRead, ReadBuf};

use crate::hooked_io::Hooks;

/// RFC 9113 §3.4, §4.1 and §6.2.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_LEN: usize = 9;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The largest frame that the server accepts.
const PAYLOAD_LEN_MAX: usize = 16 << 10;

/// The index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;

pub(crate) struct AuthorityRepair {
    filter: Option<Box<Filter>>,
}

impl AuthorityRepair {
    pub(crate) fn new() -> AuthorityRepair {
        AuthorityRepair { filter: Some(Box::default()) }
    }
}

impl Hooks for AuthorityRepair {
    fn poll_read(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(filter) = &mut self.filter else { return stream.poll_read(cx, buf) };
        while filter.output.is_empty() && filter.state != State::Done && buf.remaining() > 0 {
            let before = buf.filled().len();
            ready!(stream.as_mut().poll_read(cx, buf))?;
            match &buf.filled()[before..] {
                [] => filter.finish(),
                received => filter.receive(received),
            }
            buf.set_filled(before);
        }
        let len = filter.output.len().min(buf.remaining());
        buf.put_slice(&filter.output[..len]);
        filter.output.advance(len);
        if filter.state == State::Done && filter.output.is_empty() {
            self.filter = None;
        }
        Poll::Ready(Ok(()))
    }
}

/// Holds back at most one frame.
#[derive(Default)]
struct Filter {
    state: State,
    input: BytesMut,
    output: BytesMut,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Preface,
    FirstRequest,
    /// The authority is sent in full again whenever the header table has evicted it.
    Repairing,
    Done,
}

impl Filter {
    fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        if self.state == State::Preface {
            if !self.input.starts_with(&PREFACE[..self.input.len().min(PREFACE.len())]) {
                return self.finish();
            }
            if self.input.len() < PREFACE.len() {
                return;
            }
            self.pass(PREFACE.len());
            self.state = State::FirstRequest;
        }
        while let Some(&[high, middle, low, kind, ..]) = self.input.first_chunk::<FRAME_HEADER_LEN>() {
            let payload_len = u32::from_be_bytes([0, high, middle, low]) as usize;
            if payload_len > PAYLOAD_LEN_MAX {
                return self.finish();
            }
            let Some(frame) = self.input.get(..FRAME_HEADER_LEN + payload_len) else { return };
            let len = frame.len();
            match (kind == HEADERS).then(|| repaired(frame)) {
                Some(Some(frame)) => {
                    self.input.advance(len);
                    self.output.extend_from_slice(&frame);
                    self.state = State::Repairing;
                }
                Some(None) if self.state == State::FirstRequest => return self.finish(),
                _ => self.pass(len),
            }
        }
    }

    fn pass(&mut self, len: usize) {
        self.output.extend_from_slice(&self.input[..len]);
        self.input.advance(len);
    }

    fn finish(&mut self) {
        self.pass(self.input.len());
        self.state = State::Done;
    }
}

/// The HEADERS frame with a valid authority; `None` if it needs no repair, or is malformed and left for `h2` to refuse.
fn repaired(frame: &[u8]) -> Option<Vec<u8>> {
    let (place, mut authority) = find_authority(frame)?;
    if authority.is_empty() || Authority::try_from(&authority[..]).is_ok() {
        return None;
    }
    authority.iter_mut().filter(|byte| !byte.is_ascii_alphanumeric()).for_each(|byte| *byte = b'-');
    let mut frame =
        [&frame[..place.start], &encode_len(authority.len()), &authority, &frame[place.end..]].concat();
    let payload_len = frame.len() - FRAME_HEADER_LEN;
    frame[..3].copy_from_slice(&(payload_len as u32).to_be_bytes()[1..]);
    (payload_len <= PAYLOAD_LEN_MAX).then_some(frame)
}

/// Where the authority's value is spelled out in the frame, and the value (RFC 7541 §6).
fn find_authority(frame: &[u8]) -> Option<(Range<usize>, Vec<u8>)> {
    let flags = frame[4];
    let (mut at, mut end) = (FRAME_HEADER_LEN, frame.len());
    if flags & PADDED != 0 {
        end = end.checked_sub(usize::from(*frame.get(at)?))?;
        at += 1;
    }
    if flags & PRIORITY != 0 {
        at += 5;
    }
    let mut block = Block { bytes: &frame[..end], at };
    loop {
        let (prefix_bits, is_literal) = match block.bytes.get(block.at)? {
            0x80.. => (7, false), // a field from the table
            0x40.. => (6, true),
            0x20.. => (5, false), // a new size for the table
            _ => (4, true),
        };
        let index = block.integer(prefix_bits)?;
        if is_literal {
            let is_authority = index == AUTHORITY_INDEX || (index == 0 && block.string()? == b":authority");
            let start = block.at;
            let value = block.string()?;
            if is_authority {
                return Some((start..block.at, value));
            }
        }
    }
}

/// A header block, and the position in it.
struct Block<'b> {
    bytes: &'b [u8],
    at: usize,
}

impl Block<'_> {
    fn byte(&mut self) -> Option<usize> {
        self.at += 1;
        self.bytes.get(self.at - 1).copied().map(usize::from)
    }

    /// RFC 7541 §5.1, of up to four bytes.
    fn integer(&mut self, prefix_bits: u32) -> Option<usize> {
        let prefix_max = (1 << prefix_bits) - 1;
        let mut value = self.byte()? & prefix_max;
        if value < prefix_max {
            return Some(value);
        }
        for shift in [0, 7, 14] {
            let byte = self.byte()?;
            value += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// RFC 7541 §5.2.
    fn string(&mut self) -> Option<Vec<u8>> {
        let is_huffman = *self.bytes.get(self.at)? >= 0x80;
        let len = self.integer(7)?;
        let bytes = self.bytes.get(self.at..self.at + len)?;
        self.at += len;
        if !is_huffman {
            return Some(bytes.to_vec());
        }
        let mut decoded = Vec::new();
        httlib_huffman::decode(bytes, &mut decoded, DecoderSpeed::OneBit).ok()?;
        Some(decoded)
    }
}

/// The length of a string that is not Huffman-coded.
fn encode_len(len: usize) -> Vec<u8> {
    let mut bytes = vec![len.min(0x7f) as u8];
    if let Some(rest) = len.checked_sub(0x7f) {
        prost::encoding::encode_varint(rest as u64, &mut bytes);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use types::Rng;

    use super::*;
    use crate::hooked_io::HookedIo;

    /// Each way to spell the name: indexed and remembered, indexed only, and in full.
    const NAMES: [&[u8]; 3] = [b"\x41", b"\x01", b"\x00\x0a:authority"];

    #[sim_test::test]
    async fn an_invalid_authority_is_replaced_however_it_is_coded_and_split() {
        let long = format!("unix:///{}", "a".repeat(300));
        for (invalid, valid) in [
            ("http://127.0.0.1:2379", "http---127-0-0-1-2379"),
            ("#initially=[a:1;b:2]", "-initially--a-1-b-2-"),
            (&long, &long.replace([':', '/'], "-")),
        ] {
            for (name, value) in
                NAMES.iter().flat_map(|name| [(name, plain(invalid)), (name, huffman(invalid))])
            {
                // The second request refers to the table, and the third spells the value again.
                let requests = |value: &[u8]| {
                    let spelled = request(&[name, value].concat());
                    connection(&[spelled.clone(), frame(0, 1, b"body"), request(b"\xbe"), spelled])
                };
                for piece_len in [1, 7, 4096] {
                    let (read, _) = filtered(requests(&value), piece_len).await;
                    assert_eq!(read, requests(&plain(valid)), "{invalid}, {piece_len}");
                }
            }
        }
    }

    #[test]
    fn padding_and_priority_are_kept() {
        let headers = |value| {
            frame(
                HEADERS,
                PADDED | PRIORITY,
                &[&b"\x02\0\0\0\0\x01\x41"[..], &plain(value), b"\0\0"].concat(),
            )
        };
        assert_eq!(repaired(&headers("a/b")), Some(headers("a-b")));
    }

    #[sim_test::test]
    async fn other_connections_lose_the_filter_at_their_first_request() {
        let valid = connection(&[request(&[NAMES[0], &huffman("[::1]:2379")].concat())]);
        for sent in [valid, b"PUT / HTTP/1.0\r\n\r\n".to_vec()] {
            assert_eq!(filtered(sent.clone(), 5).await, (sent, false));
        }
    }

    #[test]
    fn arbitrary_header_blocks_are_survived() {
        let mut rng = Rng::new(1);
        let mut repairs = 0;
        for _ in 0..20_000 {
            let mut block: Vec<u8> = (0..rng.below(24)).map(|_| rng.next_u64() as u8).collect();
            if rng.below(2) == 0 {
                block.splice(..0, [0x41, block.len() as u8 | (rng.below(2) as u8) << 7]);
            }
            if let Some(frame) = repaired(&frame(HEADERS, rng.next_u64() as u8, &block)) {
                assert!(Authority::try_from(find_authority(&frame).unwrap().1).is_ok(), "{block:?}");
                repairs += 1;
            }
        }
        assert!(repairs > 100, "{repairs}");
    }

    /// What is read of `sent`, and whether the filter was still there before the stream ended.
    async fn filtered(sent: Vec<u8>, piece_len: usize) -> (Vec<u8>, bool) {
        let (near, mut far) = duplex(piece_len);
        let writer = tokio::spawn(async move { far.write_all(&sent).await.unwrap() });
        let (mut io, mut read, mut has_filter) =
            (HookedIo::new(near, AuthorityRepair::new()), Vec::new(), true);
        while io.read_buf(&mut read).await.unwrap() > 0 {
            has_filter = io.hooks.filter.is_some();
        }
        writer.await.unwrap();
        (read, has_filter)
    }

    fn connection(frames: &[Vec<u8>]) -> Vec<u8> {
        [PREFACE, &frame(4, 0, b""), &frames.concat()].concat()
    }

    /// A table size, `:method`, `:path`, the given field, and one more.
    fn request(authority: &[u8]) -> Vec<u8> {
        frame(HEADERS, 4, &[b"\x3f\xe1\x1f\x83\x44", &huffman("/a/b")[..], authority, b"\x86"].concat())
    }

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    fn plain(text: &str) -> Vec<u8> {
        [encode_len(text.len()), text.into()].concat()
    }

    fn huffman(text: &str) -> Vec<u8> {
        let mut coded = Vec::new();
        httlib_huffman::encode(text.as_bytes(), &mut coded).unwrap();
        let mut len = encode_len(coded.len());
        len[0] |= 0x80;
        [len, coded].concat()
    }
}
