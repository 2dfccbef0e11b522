//! Lets hyper read the sloppy response heads that nginx accepts, and notes how their names are spelt.
//!
//! ```text
//!   a request asks for it ─▶ its first bytes are written ─▶ lines are tidied, up to the end of the final head ─▶ bytes pass untouched
//! ```
//!
//! It begins only with that write, so that hyper still sees stray bytes on an idle connection, and gives that up.
//! A header that says where the body ends is never repaired. As in nginx, a TLS backend may close without `close_notify`.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use serving::Hooks;
use tokio::io::{AsyncRead, ReadBuf};
use types::sync::lock;

use crate::message::Spellings;
use crate::util::Alphabet;

/// The rest of a longer head is left to hyper, which has a limit.
const TIDIED_BYTES_MAX: usize = 128 << 10;
const FRAMING: [&[u8]; 2] = [b"content-length", b"transfer-encoding"];
/// The printable characters that a header's name cannot have (RFC 9110 §5.6.2).
const DELIMITERS: &[u8] = b"\"(),/;<=>?@[\\]{}";
static IN_USUAL_NAME: Alphabet = Alphabet::alphanumeric_and(b"-_");

/// What the sender of a request shares with its connection's stream.
#[derive(Default)]
pub(super) struct Leniency {
    is_wanted: AtomicBool,
    /// Whether the request that wants it has yet to be written.
    is_due: AtomicBool,
    spellings: Mutex<Spellings>,
}

#[derive(Default)]
pub(super) struct LenientReads {
    shared: Arc<Leniency>,
    head: Option<Head>,
    /// Tidied, and not yet read.
    output: Bytes,
}

/// A response's head, as far as it has arrived.
#[derive(Default)]
struct Head {
    stage: Stage,
    partial_line: Vec<u8>,
    size_bytes: usize,
    spellings: Spellings,
}

#[derive(Default, PartialEq)]
enum Stage {
    #[default]
    Status,
    /// The headers of a 1xx response, which another head follows.
    Interim,
    Final,
    Ended,
}

impl Leniency {
    /// For the response to the next request.
    pub(super) fn set(&self, is_wanted: bool) {
        self.is_wanted.store(is_wanted, Relaxed);
        self.is_due.store(is_wanted, Relaxed);
    }

    pub(super) fn take_spellings(&self) -> Spellings {
        std::mem::take(&mut *lock(&self.spellings))
    }
}

impl LenientReads {
    pub(super) fn shared(&self) -> Arc<Leniency> {
        self.shared.clone()
    }

    #[inline]
    fn poll_stream(
        &self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(stream.poll_read(cx, buf)) {
            // A body that has a length or chunks is still known to be cut short.
            Err(error)
                if error.kind() == io::ErrorKind::UnexpectedEof && self.shared.is_wanted.load(Relaxed) =>
            {
                Poll::Ready(Ok(()))
            }
            read => Poll::Ready(read),
        }
    }

    #[inline(never)]
    fn poll_head(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.output.is_empty() {
            let before = buf.filled().len();
            ready!(self.poll_stream(stream.as_mut(), cx, buf))?;
            let Some(head) = &mut self.head else { return Poll::Ready(Ok(())) };
            let input = &buf.filled()[before..];
            if head.size_bytes == 0
                && let Some(spellings) = names_if_tidy(input)
            {
                *lock(&self.shared.spellings) = spellings;
                self.head = None;
                return Poll::Ready(Ok(()));
            }
            self.output = head.feed(input).into();
            buf.set_filled(before);
            if let Some(head) = self.head.take_if(|head| head.stage == Stage::Ended) {
                *lock(&self.shared.spellings) = head.spellings;
                break;
            }
        }
        let count = self.output.len().min(buf.remaining());
        buf.put_slice(&self.output.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl Hooks for LenientReads {
    #[inline]
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.head.is_none() && self.output.is_empty() {
            return self.poll_stream(stream, cx, buf);
        }
        self.poll_head(stream, cx, buf)
    }

    fn on_written(&mut self, _bytes: &[u8]) {
        if self.shared.is_due.load(Relaxed) {
            self.shared.is_due.store(false, Relaxed);
            self.head = Some(Head::default());
        }
    }
}

impl Head {
    /// Returns what hyper gets in the place of `input`. No input is the end of the stream.
    fn feed(&mut self, input: &[u8]) -> Vec<u8> {
        if input.is_empty() || self.size_bytes > TIDIED_BYTES_MAX {
            self.stage = Stage::Ended;
        }
        self.size_bytes += input.len();
        let mut output = Vec::with_capacity(input.len());
        let mut line = std::mem::take(&mut self.partial_line);
        let mut rest = input;
        while self.stage != Stage::Ended
            && let Some(end) = memchr::memchr(b'\n', rest)
        {
            // Most lines arrive whole, and need no copy.
            let whole = if line.is_empty() {
                &rest[..end]
            } else {
                line.extend_from_slice(&rest[..end]);
                &line[..]
            };
            self.tidy(whole.strip_suffix(b"\r").unwrap_or(whole), &mut output);
            line.clear();
            rest = &rest[end + 1..];
        }
        if self.stage == Stage::Ended {
            output.append(&mut line);
            output.extend_from_slice(rest);
        } else {
            line.extend_from_slice(rest);
            self.partial_line = line;
        }
        output
    }

    fn tidy(&mut self, line: &[u8], output: &mut Vec<u8>) {
        match (&self.stage, line) {
            (Stage::Status, []) => {}
            (Stage::Status, _) => self.stage = tidy_status(line, output),
            (Stage::Interim, []) => {
                self.stage = Stage::Status;
                self.spellings = Spellings::default();
            }
            (_, []) => self.stage = Stage::Ended,
            _ => match tidy_header(line, output) {
                Some(name) => self.spellings.push(name),
                None => return,
            },
        }
        output.extend_from_slice(b"\r\n");
    }
}

/// The names of a final head that has arrived whole and needs no repair, as nearly all do. Such input passes without a copy.
fn names_if_tidy(input: &[u8]) -> Option<Spellings> {
    let [b'0' | b'1', b' ', b'2'..=b'9', ..] = input.strip_prefix(b"HTTP/1.")? else { return None };
    let mut spellings = Spellings::default();
    let mut start = 0;
    for (earlier_lines, end) in memchr::memchr_iter(b'\n', input).enumerate() {
        let line = input[start..end].strip_suffix(b"\r")?;
        start = end + 1;
        if line.is_empty() {
            // The two at the end of each line must be the only ones.
            return (count_controls(&input[..start]) == 2 * (earlier_lines + 1)).then_some(spellings);
        }
        if earlier_lines > 0 {
            let (name, rest) = line.split_at(line.iter().position(|byte| !IN_USUAL_NAME.has(*byte))?);
            if !rest.starts_with(b":") {
                return None;
            }
            spellings.push(name);
        }
    }
    None
}

/// Sums in single bytes, so that the compiler can look at a whole chunk at once.
fn count_controls(bytes: &[u8]) -> usize {
    let count = |chunk: &[u8]| {
        usize::from(chunk.iter().fold(0_u8, |sum, byte| sum.wrapping_add(byte.is_ascii_control().into())))
    };
    let (chunks, rest) = bytes.as_chunks::<16>();
    chunks.iter().map(|chunk| count(chunk)).sum::<usize>() + count(rest)
}

/// Leaves one space before the code, and returns the stage that follows.
fn tidy_status(line: &[u8], output: &mut Vec<u8>) -> Stage {
    let (version, rest) = line.split_at(line.iter().position(|byte| *byte == b' ').map_or(0, |at| at + 1));
    let status = rest.trim_ascii_start();
    output.extend_from_slice(version);
    output.extend_from_slice(status);
    if status.starts_with(b"1") && !status.starts_with(b"101") { Stage::Interim } else { Stage::Final }
}

/// Returns the name, or `None` if the header is dropped. What nginx refuses stays as it is, for hyper to refuse.
fn tidy_header<'l>(line: &'l [u8], output: &mut Vec<u8>) -> Option<&'l [u8]> {
    let (name, rest) = line.split_at(line.iter().position(|byte| *byte == b':').unwrap_or(line.len()));
    let is_hopeless = name.iter().any(|byte| *byte == b' ' || byte.is_ascii_control())
        || memchr::memchr2(b'\0', b'\r', rest).is_some();
    if is_hopeless || FRAMING.iter().any(|framing| name.eq_ignore_ascii_case(framing)) {
        output.extend_from_slice(line);
        return Some(name);
    }
    let is_foreign =
        |byte: &u8| !byte.is_ascii_alphabetic() && (!byte.is_ascii() || DELIMITERS.contains(byte));
    if name.iter().any(is_foreign) {
        return None;
    }
    output.extend_from_slice(name);
    output.push(b':');
    output.extend(
        rest.iter().skip(1).map(|&byte| if byte.is_ascii_control() && byte != b'\t' { b' ' } else { byte }),
    );
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_passes_without_a_copy_only_if_tidying_would_not_change_it() {
        let tidy = b"HTTP/1.1 200 OK\r\nX-SessionID: a b\r\nContent-Length: 1\r\n\r\n\0";
        assert!(names_if_tidy(tidy).is_some());
        for index in 0..tidy.len() {
            assert_eq!(names_if_tidy(&tidy[..index]).is_some(), index == tidy.len() - 1);
            for byte in 0..=u8::MAX {
                let mut input = *tidy;
                input[index] = byte;
                let Some(spellings) = names_if_tidy(&input) else { continue };
                let mut head = Head::default();
                assert_eq!(head.feed(&input), input);
                assert!(head.stage == Stage::Ended && head.spellings.size_bytes() == spellings.size_bytes());
            }
        }
    }

    #[test]
    fn a_head_is_tidied_however_it_is_split_and_its_body_is_not() {
        let refused =
            "HTTP/1.1 200 OK\r\nContent-Length: \x011\r\nTransfer-Encoding\r\nA b: [\r\n [\r\nA[: \0\r\n\r\n";
        for (sent, expected) in [
            (
                "HTTP/1.1  200 OK\nBare\nA[0]: 1\nB: a\x01b\n\nBare\n",
                "HTTP/1.1 200 OK\r\nBare:\r\nB: a b\r\n\r\nBare\n",
            ),
            (
                "HTTP/1.1 100 -\n\nHTTP/1.1  101 -\n\nA  b\n",
                "HTTP/1.1 100 -\r\n\r\nHTTP/1.1 101 -\r\n\r\nA  b\n",
            ),
            ("HTTP/1.1 200 OK\r\nCut", "HTTP/1.1 200 OK\r\nCut"),
            (refused, refused),
        ] {
            for size in 1..=sent.len() {
                let mut head = Head::default();
                let parts = sent.as_bytes().chunks(size).chain([&b""[..]]);
                let output: Vec<u8> = parts.flat_map(|part| head.feed(part)).collect();
                assert_eq!(String::from_utf8(output).unwrap(), expected, "{size}");
            }
        }
    }
}
