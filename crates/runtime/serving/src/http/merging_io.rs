//! Hooks that merge a client's small HTTP/2 DATA frames while its handlers are behind.
//!
//! `h2` closes a connection that has too many small frames unread, whatever flow control allows, and hyper has no option for that limit.
//! Larger frames are free. Where one DATA frame ends and the next begins means nothing (RFC 9113 §8.1), so during a [`Backlog`] each
//! stream's small frames are collected until they make a larger one. Flow control then slows the client down, on any number of streams.
//!
//! **Invariant** `StreamOrder`: what was collected for a stream is passed on before any other frame of that stream, and never inside a
//! frame or a header block.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::backlog::Backlog;
use crate::hooked_io::Hooks;

/// `h2` charges an unread frame what it lacks of this size.
pub(super) const FRAME_CHARGE_BYTES: usize = 256;

/// How long a message may be held, if its own handler waits for it while another is behind.
const HOLD_MAX: Duration = Duration::from_millis(50);

/// The most streams that frames are collected for.
const STREAMS_MAX: usize = 4096;

/// RFC 9113 §3.4, §4.1, §6.1, §6.2 and §6.10.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_LEN: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x04;

pub(super) struct FrameMerging {
    backlog: Backlog,
    merger: Merger,
    /// Runs while frames are held.
    timer: Option<Pin<Box<Sleep>>>,
}

impl FrameMerging {
    pub(super) fn new(backlog: Backlog) -> FrameMerging {
        FrameMerging { backlog, merger: Merger::default(), timer: None }
    }

    /// Passes on what is held, if its time is up or the handlers have caught up.
    fn poll_held(&mut self, cx: &mut Context<'_>) {
        if self.merger.held.is_empty() {
            self.timer = None;
            return;
        }
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(HOLD_MAX)));
        if timer.as_mut().poll(cx).is_ready() || self.backlog.poll_cleared(cx).is_ready() {
            self.timer = None;
            self.merger.release();
        }
    }
}

impl Hooks for FrameMerging {
    fn poll_read(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        while buf.remaining() > 0 && buf.filled().len() == before {
            self.poll_held(cx);
            if !self.merger.output.is_empty() {
                let len = self.merger.output.len().min(buf.remaining());
                buf.put_slice(&self.merger.output[..len]);
                self.merger.take_output(len);
                break;
            }
            std::task::ready!(stream.as_mut().poll_read(cx, buf))?;
            let unchanged = match &buf.filled()[before..] {
                [] if self.merger.finish() => 0,
                [] => break,
                received => self.merger.receive(received, self.backlog.exists()),
            };
            buf.set_filled(before + unchanged);
        }
        self.backlog.add(std::mem::take(&mut self.merger.small_frames));
        Poll::Ready(Ok(()))
    }
}

/// Follows the frames of a connection. It copies nothing while it holds nothing.
#[derive(Default)]
struct Merger {
    position: Position,
    is_in_header_block: bool,
    /// The start of a frame that is not yet long enough to decide on.
    input: BytesMut,
    output: BytesMut,
    /// The collected payloads by stream, each shorter than [`FRAME_CHARGE_BYTES`].
    held: BTreeMap<u32, Vec<u8>>,
    /// They are to be passed on as soon as `StreamOrder` allows.
    is_release_due: bool,
    /// Those that were passed on since the caller last reset this.
    small_frames: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// So much of it has been seen.
    Preface(usize),
    /// So many bytes before the next frame.
    Frames(usize),
    NotHttp2,
}

impl Default for Position {
    fn default() -> Position {
        Position::Preface(0)
    }
}

#[derive(Clone, Copy)]
struct Header {
    payload_len: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl Header {
    fn parse(bytes: &[u8]) -> Option<Header> {
        let [high, middle, low, kind, flags, stream @ ..] = *bytes.first_chunk::<HEADER_LEN>()?;
        let payload_len = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(Header { payload_len, kind, flags, stream: u32::from_be_bytes(stream) & (u32::MAX >> 1) })
    }

    /// A frame that ends its stream or is padded has a flag.
    fn is_small_data(self) -> bool {
        self.kind == DATA && self.flags == 0 && (1..FRAME_CHARGE_BYTES).contains(&self.payload_len)
    }
}

impl Merger {
    /// Returns how many of `bytes` are to be passed on as they are. `output`, which must be empty, follows those.
    fn receive(&mut self, bytes: &[u8], merges: bool) -> usize {
        let mut at = 0;
        if let Position::Preface(seen) = self.position {
            at = bytes.len().min(PREFACE.len() - seen);
            self.position = match seen + at {
                _ if !PREFACE[seen..].starts_with(&bytes[..at]) => Position::NotHttp2,
                seen if seen < PREFACE.len() => Position::Preface(seen),
                _ => Position::Frames(0),
            };
        }
        if !matches!(self.position, Position::Frames(_)) {
            return bytes.len();
        }
        if !merges && self.input.is_empty() && self.held.is_empty() {
            at += self.advance(bytes.len() - at);
            while let Some(header) = Header::parse(&bytes[at..]) {
                self.begin(header);
                at += self.advance(bytes.len() - at);
            }
        }
        if at < bytes.len() {
            self.input.extend_from_slice(&bytes[at..]);
            self.process(merges);
        }
        at
    }

    /// Passes on all that is held, now or after the frame that has begun.
    fn release(&mut self) {
        self.is_release_due = self.position != Position::Frames(0) || self.is_in_header_block;
        while !self.is_release_due
            && let Some(&stream) = self.held.keys().next()
        {
            self.emit(stream);
        }
    }

    /// The input has ended. Returns whether there is output.
    fn finish(&mut self) -> bool {
        self.release();
        self.held.clear();
        self.output.extend_from_slice(&std::mem::take(&mut self.input));
        !self.output.is_empty()
    }

    /// An idle connection keeps no buffer.
    fn take_output(&mut self, len: usize) {
        self.output.advance(len);
        for buffer in [&mut self.input, &mut self.output] {
            if buffer.is_empty() {
                *buffer = BytesMut::new();
            }
        }
    }

    fn process(&mut self, merges: bool) {
        loop {
            let len = self.advance(self.input.len());
            self.output.extend_from_slice(&self.input[..len]);
            self.input.advance(len);
            if self.is_release_due || self.held.len() >= STREAMS_MAX {
                self.release();
            }
            let Some(header) = Header::parse(&self.input) else { return };
            if self.is_in_header_block {
                self.begin(header);
            } else if merges && header.is_small_data() {
                let Some(payload) = self.input.get(HEADER_LEN..HEADER_LEN + header.payload_len) else {
                    return;
                };
                let held = self.held.entry(header.stream).or_default();
                held.extend_from_slice(payload);
                if held.len() >= FRAME_CHARGE_BYTES {
                    self.emit(header.stream);
                }
                self.input.advance(HEADER_LEN + header.payload_len);
            } else {
                self.emit(header.stream);
                self.begin(header);
            }
        }
    }

    /// This frame is passed on as it is.
    fn begin(&mut self, header: Header) {
        self.position = Position::Frames(HEADER_LEN + header.payload_len);
        self.small_frames += usize::from(header.is_small_data());
        if matches!(header.kind, HEADERS | CONTINUATION) {
            self.is_in_header_block = header.flags & END_HEADERS == 0;
        }
    }

    /// Moves up to `available` bytes towards the next frame, and returns how many.
    fn advance(&mut self, available: usize) -> usize {
        let Position::Frames(left) = &mut self.position else { return available };
        let len = available.min(*left);
        *left -= len;
        len
    }

    fn emit(&mut self, stream: u32) {
        let Some(payload) = self.held.remove(&stream) else { return };
        self.small_frames += usize::from(payload.len() < FRAME_CHARGE_BYTES);
        self.output.put_uint(payload.len() as u64, 3);
        self.output.put_slice(&[DATA, 0]);
        self.output.put_u32(stream);
        self.output.put_slice(&payload);
    }
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use http_body_util::BodyExt;
    use tokio::io::{AsyncWriteExt, duplex};
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::http::{Body, Settings, full_body, responder, serve};
    use crate::{Peer, Tasks};

    const END_STREAM: u8 = 0x01;
    const WINDOW_UPDATE: u8 = 8;

    #[test]
    fn small_frames_are_merged_and_each_stream_keeps_its_order() {
        let long = "x".repeat(FRAME_CHARGE_BYTES - 1);
        let sent = [
            frame(DATA, 0, 1, "a"),
            frame(DATA, 0, 3, "b"),
            frame(WINDOW_UPDATE, 0, 0, "size"),
            frame(DATA, 0, 5, "c"),
            frame(DATA, 0, 1, "d"),
            frame(DATA, 0, 3, &long),
            frame(DATA, END_STREAM, 1, "e"),
        ];
        let merged = [
            frame(WINDOW_UPDATE, 0, 0, "size"),
            frame(DATA, 0, 3, format!("b{long}")),
            frame(DATA, 0, 1, "ad"),
            frame(DATA, END_STREAM, 1, "e"),
            frame(DATA, 0, 5, "c"),
        ];
        let (sent, merged) = ([PREFACE, &sent.concat()].concat(), [PREFACE, &merged.concat()].concat());
        for read_len in 1..=sent.len() {
            for (merges, expected) in [(true, &merged), (false, &sent)] {
                let mut merger = Merger::default();
                let mut passed: Vec<u8> =
                    sent.chunks(read_len).flat_map(|read| pass(&mut merger, read, merges)).collect();
                merger.finish();
                passed.extend(merger.output);
                assert_eq!(&passed, expected, "in reads of {read_len}");
            }
        }
    }

    #[test]
    fn nothing_is_released_inside_a_frame_or_a_header_block() {
        let block = [frame(HEADERS, 0, 3, "head"), frame(CONTINUATION, END_HEADERS, 3, "ers")].concat();
        let held = frame(DATA, 0, 1, "a");
        for cut in HEADER_LEN..block.len() {
            let mut merger = Merger::default();
            assert_eq!(pass(&mut merger, &[PREFACE, &held].concat(), true), PREFACE);
            let mut passed = pass(&mut merger, &block[..cut], true);
            merger.release();
            passed.extend(pass(&mut merger, &block[cut..], true));
            assert_eq!(passed, [&block[..], &held].concat(), "cut at {cut}");
        }
    }

    /// Unmerged, these frames are half as many again as `h2` allows.
    #[sim_test::test]
    async fn bursts_on_several_streams_wait_for_their_handlers() {
        const STREAMS: u32 = 8;
        const FRAMES: usize = 12_500;
        const SETTINGS: u8 = 4;
        /// `POST` and `GET` of `http:///`, from HPACK's static table.
        const HEADER_BLOCKS: [[u8; 3]; 2] = [[0x83, 0x86, 0x84], [0x82, 0x86, 0x84]];

        // No body is read before the last request, the `GET`, has arrived.
        let (has_arrived, (bodies, mut received)) = (watch::Sender::new(false), mpsc::unbounded_channel());
        let respond = responder(move |request: Request<Body>| {
            let (has_arrived, bodies) = (has_arrived.clone(), bodies.clone());
            Box::pin(async move {
                if request.method() == "GET" {
                    has_arrived.send_replace(true);
                } else {
                    has_arrived.subscribe().wait_for(|has_arrived| *has_arrived).await.unwrap();
                    bodies.send(request.into_body().collect().await.unwrap().to_bytes()).unwrap();
                }
                Response::new(full_body(""))
            })
        });
        let timeout = Duration::from_secs(60);
        let settings = Settings {
            max_concurrent_streams: 100,
            keepalive: None,
            ping_interval_min: None,
            handshake_timeout: timeout,
            header_timeout: timeout,
        };
        let ((mut client, server), peer) = (duplex(1 << 10), Peer::plaintext(([127, 0, 0, 1], 1).into()));
        let mut tasks = Tasks::default();
        tasks.spawn(serve(Box::new(server), peer, settings, tasks.shutdown(), respond));

        let streams = || (0..STREAMS).map(|number| 2 * number + 1);
        let messages = || (0..FRAMES).map(|number| format!("{number:05}"));
        let mut sent = vec![PREFACE.to_vec(), frame(SETTINGS, 0, 0, "")];
        sent.extend(streams().map(|stream| frame(HEADERS, END_HEADERS, stream, HEADER_BLOCKS[0])));
        for message in messages() {
            sent.extend(streams().map(|stream| frame(DATA, 0, stream, &message)));
        }
        sent.extend(streams().map(|stream| frame(DATA, END_STREAM, stream, "")));
        sent.push(frame(HEADERS, END_HEADERS | END_STREAM, 2 * STREAMS + 1, HEADER_BLOCKS[1]));
        client.write_all(&sent.concat()).await.unwrap();
        for _ in streams() {
            let body = tokio::time::timeout(timeout, received.recv()).await.unwrap().unwrap();
            assert!(body == messages().collect::<String>());
        }
    }

    #[test]
    fn another_protocol_is_left_alone() {
        let sent = [b"PUT / HTTP/1.1\r\n\r\n      ", &frame(DATA, 0, 1, "a")[..]].concat();
        assert_eq!(pass(&mut Merger::default(), &sent, true), sent);
    }

    fn frame(kind: u8, flags: u8, stream: u32, payload: impl AsRef<[u8]>) -> Vec<u8> {
        let payload = payload.as_ref();
        let len = (payload.len() as u32).to_be_bytes();
        [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    }

    fn pass(merger: &mut Merger, read: &[u8], merges: bool) -> Vec<u8> {
        let unchanged = merger.receive(read, merges);
        [&read[..unchanged], &merger.output.split()].concat()
    }
}
