//! Splits a client's bytes into commands: arrays of bulk strings, or plain lines.

use std::ops::Range;

use redis_machine::args::is;
use redis_machine::limits::COMMAND_BYTES_MAX;
use redis_machine::{Error, Result, parse_i64, split_words};

use crate::oversized::{Excess, Oversized};
use crate::request_cost::{SMALL_COMMAND_BYTES, check_announced};

/// Redis takes a longer argument for a broken request.
const ARGUMENT_BYTES_MAX: usize = 512 << 20;

/// The longest inline command or header line.
const LINE_BYTES_MAX: usize = 64 << 10;

/// What a client may send. Lengths are checked when they are announced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limits {
    /// A command of up to [`COMMAND_BYTES_MAX`].
    Normal,
    /// A command of up to this size.
    UpTo(usize),
    /// What a keyspace's settings and the member's memory allow.
    Set {
        /// For a whole command.
        command_bytes: usize,
        /// For one of its arguments. It is at least 1 MiB.
        argument_bytes: usize,
    },
    /// Just enough to log in.
    Unauthenticated,
}

impl Limits {
    #[inline]
    fn command_bytes(self) -> usize {
        match self {
            Limits::UpTo(bytes) | Limits::Set { command_bytes: bytes, .. } => bytes,
            Limits::Normal | Limits::Unauthenticated => COMMAND_BYTES_MAX,
        }
    }
}

/// Whether an unknown command is a part of an HTTP request, or begins a TLS handshake. Any web page can make a browser send those, and
/// what follows would run as commands.
pub(crate) fn is_from_browser(name: &[u8]) -> bool {
    is(name, "post") || is(name, "host:") || name.starts_with(b"\x16\x03")
}

fn protocol_error(what: impl std::fmt::Display) -> Error {
    Error::new(format_args!("Protocol error: {what}"))
}

/// Reads one command at a time, and remembers how far it got in an incomplete one.
#[derive(Debug, Default)]
pub struct Parser {
    /// How many bytes of the command have been read.
    offset: usize,
    /// How many of its arguments are still to come.
    missing: usize,
    spans: Vec<Range<usize>>,
    /// Where the argument that is arriving ends, once its length is known.
    announced_len: usize,
    /// Set if the last error was that the command exceeds a limit.
    excess: Option<Excess>,
}

impl Parser {
    /// Reads the command at the start of `input`, and returns its length. Returns `None` if it is incomplete: call again with the
    /// same bytes and more. An inline command is unquoted in place.
    ///
    /// # Errors
    /// The bytes are no command, or exceed `limits`. The connection must be closed.
    pub fn parse(&mut self, input: &mut [u8], limits: Limits) -> Result<Option<usize>> {
        if self.offset == 0 {
            if let Some(len) = self.parse_short(input, limits) {
                return Ok(Some(len));
            }
            self.spans.clear();
            match input.first() {
                None => return Ok(None),
                Some(b'*') if self.read_count(input, limits)? => {}
                Some(b'*') => return Ok(None),
                Some(_) => return self.parse_inline(input),
            }
        }
        while self.missing > 0 {
            if !self.read_argument(input, limits)? {
                return Ok(None);
            }
        }
        Ok(Some(std::mem::take(&mut self.offset)))
    }

    /// After an error that only the size of a command has caused: how many of its bytes were read, and its rest. The parser then
    /// expects the next command.
    pub(crate) fn take_oversized(&mut self) -> Option<(usize, Oversized)> {
        let excess = self.excess.take()?;
        self.announced_len = 0;
        Some((std::mem::take(&mut self.offset), Oversized::new(std::mem::take(&mut self.missing), excess)))
    }

    /// How long the incomplete command is at least, by the lengths that it has announced; 0 if that is not known.
    pub(crate) fn announced_len(&self) -> usize {
        self.announced_len
    }

    /// The memory for the places of a command's arguments.
    pub(crate) fn held_bytes(&self) -> usize {
        self.spans.capacity() * size_of::<Range<usize>>()
    }

    /// Frees what a command with many arguments has left behind. The last command's [`arguments`](Self::arguments) are forgotten.
    pub(crate) fn shrink(&mut self) {
        if self.offset == 0 {
            self.spans = Vec::new();
        }
    }

    /// The arguments of the command that was just read from `input`. An empty line or array has none.
    pub fn arguments<'a>(&self, input: &'a [u8]) -> impl ExactSizeIterator<Item = &'a [u8]> {
        self.spans.iter().map(|span| &input[span.clone()])
    }

    /// Reads the usual command in one pass: it is complete, and too short to exceed a limit.
    fn parse_short(&mut self, input: &[u8], limits: Limits) -> Option<usize> {
        if matches!(limits, Limits::Unauthenticated) {
            return None;
        }
        self.spans.clear();
        let (count, mut end) = short_header(b'*', input)?;
        for _ in 0..count {
            let (len, header_len) = short_header(b'$', input.get(end..)?)?;
            let start = end + header_len;
            self.spans.push(start..start + len);
            end = start + len + 2;
        }
        (end <= input.len().min(limits.command_bytes())).then_some(end)
    }

    fn read_count(&mut self, input: &[u8], limits: Limits) -> Result<bool> {
        let Some(line) = header(input, "too big mbulk count string")? else { return Ok(false) };
        let count = parse_i64(&line[1..])
            .filter(|count| *count <= limits.command_bytes().max(COMMAND_BYTES_MAX) as i64 / 4);
        self.missing =
            usize::try_from(count.ok_or_else(|| protocol_error("invalid multibulk length"))?).unwrap_or(0);
        if limits == Limits::Unauthenticated && self.missing > 10 {
            return Err(protocol_error("unauthenticated multibulk length"));
        }
        self.offset = line.len() + 2;
        Ok(true)
    }

    fn read_argument(&mut self, input: &[u8], limits: Limits) -> Result<bool> {
        let rest = &input[self.offset..];
        let Some(line) = header(rest, "too big bulk count string")? else { return Ok(false) };
        let Some(digits) = line.strip_prefix(b"$") else {
            return Err(protocol_error(format_args!("expected '$', got '{}'", char::from(rest[0]))));
        };
        let len = parse_i64(digits).and_then(|len| usize::try_from(len).ok());
        let invalid = || protocol_error("invalid bulk length");
        let len = len.ok_or_else(invalid)?;
        if let Some(excess) = self.excess_with(len, limits) {
            let can_be_skipped = limits != Limits::Unauthenticated && len <= ARGUMENT_BYTES_MAX;
            self.excess = can_be_skipped.then_some(excess);
            return Err(invalid());
        }
        if limits == Limits::Unauthenticated && len > 16 << 10 {
            return Err(protocol_error("unauthenticated bulk length"));
        }
        let start = self.offset + line.len() + 2;
        let has_arrived = input.len() >= start + len + 2;
        self.announced_len = if has_arrived { 0 } else { start + len + 2 };
        if has_arrived {
            self.spans.push(start..start + len);
            (self.offset, self.missing) = (start + len + 2, self.missing - 1);
        }
        Ok(has_arrived)
    }

    /// The limit that the command exceeds if its next argument has `len` bytes. It is asked again after each read, so a command is also
    /// refused if others take the memory while it arrives.
    fn excess_with(&self, len: usize, limits: Limits) -> Option<Excess> {
        let bytes_max = limits.command_bytes();
        if len > bytes_max {
            return Some(Excess::Command);
        }
        if matches!(limits, Limits::Set { argument_bytes, .. } if len > argument_bytes) {
            return Some(Excess::Argument);
        }
        let command_len = self.offset + len;
        // The slack lets a value of exactly the limit through, with its command and key.
        if command_len > bytes_max + LINE_BYTES_MAX {
            return Some(Excess::Command);
        }
        if command_len <= SMALL_COMMAND_BYTES || !matches!(limits, Limits::Set { .. }) {
            return None;
        }
        check_announced(command_len, self.spans.len()).err().map(Excess::Memory)
    }

    fn parse_inline(&mut self, input: &mut [u8]) -> Result<Option<usize>> {
        let Some(len) = input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
            return if input.len() < LINE_BYTES_MAX {
                Ok(None)
            } else {
                Err(protocol_error("too big inline request"))
            };
        };
        let mut end = 0;
        for word in
            split_words(&input[..len]).ok_or_else(|| protocol_error("unbalanced quotes in request"))?
        {
            input[end..end + word.len()].copy_from_slice(&word);
            self.spans.push(end..end + word.len());
            end += word.len();
        }
        Ok(Some(len + 1))
    }
}

/// The number of up to three digits in a header, and the header's length.
#[inline]
fn short_header(kind: u8, input: &[u8]) -> Option<(usize, usize)> {
    let digit = |byte: u8| usize::from(byte - b'0');
    match *input.first_chunk::<5>()? {
        [first, ..] if first != kind => None,
        [_, a @ b'0'..=b'9', b'\r', _, _] => Some((digit(a), 4)),
        [_, a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', _] => Some((10 * digit(a) + digit(b), 5)),
        [_, a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r'] => {
            Some((100 * digit(a) + 10 * digit(b) + digit(c), 6))
        }
        _ => None,
    }
}

/// The line at the start of `input`, once its CR and the byte after that have arrived.
fn header<'a>(input: &'a [u8], too_long: &str) -> Result<Option<&'a [u8]>> {
    match input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\r') {
        Some(len) => Ok((input.len() > len + 1).then(|| &input[..len])),
        None if input.len() < LINE_BYTES_MAX => Ok(None),
        None => Err(protocol_error(too_long)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `bytes` one at a time.
    fn commands(bytes: &[u8], limits: Limits) -> Result<Vec<Vec<String>>> {
        let (mut parser, mut input, mut commands) = (Parser::default(), Vec::new(), Vec::new());
        for byte in bytes {
            input.push(*byte);
            if let Some(len) = parser.parse(&mut input, limits)? {
                commands.push(
                    parser.arguments(&input).map(|arg| String::from_utf8_lossy(arg).into_owned()).collect(),
                );
                input.drain(..len);
            }
        }
        Ok(commands)
    }

    #[test]
    fn commands_may_arrive_in_any_pieces() {
        let parsed =
            commands(b"*2\r\n$4\r\necho\r\n$3\r\na\r\n\r\nset 'a b' \"\\x41\\n\"\r\n*-1\r\n", Limits::Normal)
                .unwrap();
        assert_eq!(parsed, [vec!["echo", "a\r\n"], vec!["set", "a b", "A\n"], vec![]]);
    }

    #[test]
    fn a_whole_command_is_read_as_its_pieces_are() {
        for len in ["0", "9", "10", "99", "100", "999", "1000", "07", "-1", "1x"] {
            for limits in [Limits::Normal, Limits::UpTo(99)] {
                let value = "v".repeat(len.parse().unwrap_or(1));
                let mut input = format!("*2\r\n$4\r\necho\r\n${len}\r\n{value}\r\n").into_bytes();
                let mut parser = Parser::default();
                let whole = parser.parse(&mut input, limits).map(|read| {
                    assert_eq!(read, Some(input.len()));
                    vec![
                        parser
                            .arguments(&input)
                            .map(|arg| String::from_utf8_lossy(arg).into_owned())
                            .collect(),
                    ]
                });
                assert_eq!(whole, commands(&input, limits), "{len}");
            }
        }
    }

    #[test]
    fn an_incomplete_command_tells_the_length_that_it_has_announced() {
        let whole = b"*2\r\n$4\r\necho\r\n$5\r\nhello\r\n";
        let mut parser = Parser::default();
        for (arrived, announced) in [(4, 0), (10, 14), (15, 0), (20, whole.len()), (whole.len(), 0)] {
            parser.parse(&mut whole[..arrived].to_vec(), Limits::Normal).unwrap();
            assert_eq!(parser.announced_len(), announced, "after {arrived} bytes");
        }
    }

    #[test]
    fn lengths_are_refused_when_they_are_announced() {
        for (bytes, limits, message) in [
            (&b"*3000000000\r\n"[..], Limits::Normal, "invalid multibulk length"),
            (b"*1\r\n$16777217\r\n", Limits::Normal, "invalid bulk length"),
            (b"*1\r\n$20000\r\n", Limits::Unauthenticated, "unauthenticated bulk length"),
            (b"*1\r\nfoo\r\n", Limits::Normal, "expected '$', got 'f'"),
            (b"get \"a\"b\n", Limits::Normal, "unbalanced quotes in request"),
        ] {
            assert_eq!(commands(bytes, limits), Err(protocol_error(message)));
        }
    }
}
