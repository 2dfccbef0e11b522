//! Writes replies in RESP2 or RESP3.

use crate::error::{Error, Result};
use crate::limits::REPLY_BYTES_MAX;
use crate::number::Notation;

/// A reply of up to this size is given even past the limit, so that a write that took effect is not reported as failed.
const SHORT_REPLY_BYTES: usize = 64;

/// Encoded replies.
#[derive(Clone, Debug)]
pub struct Output {
    /// What was written so far.
    pub bytes: Vec<u8>,
    /// Whether the client speaks RESP3.
    pub is_resp3: bool,
    /// Set for each command, according to the group's version.
    pub(crate) notation: Notation,
    has_overflowed: bool,
    bytes_max: usize,
    /// A reply was too long for a limit of this member's own.
    pub(crate) is_cut: bool,
}

impl Default for Output {
    fn default() -> Output {
        Output::new(false)
    }
}

impl Output {
    /// An empty output.
    pub fn new(is_resp3: bool) -> Output {
        Output::within(is_resp3, REPLY_BYTES_MAX)
    }

    /// With a limit of this member's own, so no effect may depend on what it holds.
    pub(crate) fn within(is_resp3: bool, bytes_max: usize) -> Output {
        let bytes_max = bytes_max.min(REPLY_BYTES_MAX);
        Output {
            bytes: Vec::new(),
            is_resp3,
            notation: Notation::default(),
            has_overflowed: false,
            bytes_max,
            is_cut: false,
        }
    }

    /// Whether the rest of the current reply would be dropped.
    pub(crate) fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Runs a command. If it fails or writes too much, an error replaces what it wrote. Returns whether it succeeded.
    pub fn reply(&mut self, command: impl FnOnce(&mut Output) -> Result) -> bool {
        let start = self.bytes.len();
        let result = command(self);
        // Strings are checked as they are written, but a reply can also consist of millions of integers or nulls.
        self.has_overflowed |= self.bytes.len() > self.bytes_max.max(start + SHORT_REPLY_BYTES);
        self.is_cut |= self.has_overflowed && self.bytes_max < REPLY_BYTES_MAX;
        let result =
            if std::mem::take(&mut self.has_overflowed) { Err(Error::REPLY_TOO_LONG) } else { result };
        if let Err(error) = &result {
            self.bytes.truncate(start);
            self.error(error);
        }
        result.is_ok()
    }

    /// `+OK`.
    pub fn ok(&mut self) {
        self.bytes.extend_from_slice(b"+OK\r\n");
    }

    /// A simple string.
    pub fn status(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// An error.
    pub fn error(&mut self, error: &Error) {
        self.line(b'-', error.0.as_bytes());
    }

    /// An integer.
    pub fn integer(&mut self, number: i64) {
        self.bytes.push(b':');
        if number < 0 {
            self.bytes.push(b'-');
        }
        self.digits(number.unsigned_abs());
    }

    /// An integer that counts something.
    pub fn count(&mut self, count: usize) {
        self.header(b':', count);
    }

    /// The integer 1 or 0.
    pub fn flag(&mut self, flag: bool) {
        self.count(flag.into());
    }

    /// A bulk string.
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.blob(b'$', b"", bytes);
    }

    /// A bulk string of text.
    pub fn text(&mut self, text: &str) {
        self.bulk(text.as_bytes());
    }

    /// Text for people: a verbatim string in RESP3.
    pub fn verbatim(&mut self, text: &str) {
        if self.is_resp3 { self.blob(b'=', b"txt:", text.as_bytes()) } else { self.text(text) }
    }

    /// A bulk string, or null.
    pub fn optional(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Null in place of a string.
    pub fn null(&mut self) {
        self.bytes.extend_from_slice(if self.is_resp3 { b"_\r\n" } else { b"$-1\r\n" });
    }

    /// Null in place of an array.
    pub fn null_array(&mut self) {
        self.bytes.extend_from_slice(if self.is_resp3 { b"_\r\n" } else { b"*-1\r\n" });
    }

    /// Starts an array of `len` replies.
    pub fn array(&mut self, len: usize) {
        self.header(b'*', len);
    }

    /// Starts a map of `len` pairs: a flat array in RESP2.
    pub fn map(&mut self, len: usize) {
        if self.is_resp3 { self.header(b'%', len) } else { self.array(len * 2) }
    }

    /// Writes a map's key, for its value to follow.
    pub fn field(&mut self, name: &str) -> &mut Output {
        self.field_bytes(name.as_bytes())
    }

    pub(crate) fn field_bytes(&mut self, name: &[u8]) -> &mut Output {
        self.bulk(name);
        self
    }

    /// Starts a set of `len` replies.
    pub fn set(&mut self, len: usize) {
        self.header(if self.is_resp3 { b'~' } else { b'*' }, len);
    }

    /// Starts an out-of-band message of `len` replies.
    pub fn push(&mut self, len: usize) {
        self.header(if self.is_resp3 { b'>' } else { b'*' }, len);
    }

    /// An array of bulk strings.
    pub fn bulks(&mut self, items: impl ExactSizeIterator<Item: AsRef<[u8]>>) {
        self.array(items.len());
        items.for_each(|item| self.bulk(item.as_ref()));
    }

    /// The reply to a `HELP` subcommand.
    pub fn help(&mut self, lines: &[String]) {
        self.array(lines.len());
        lines.iter().for_each(|line| self.status(line));
    }

    /// Appends replies that were written elsewhere.
    pub(crate) fn append(&mut self, other: &Output) {
        self.has_overflowed |= other.has_overflowed || self.bytes.len() + other.bytes.len() > self.bytes_max;
        if !self.has_overflowed {
            self.bytes.extend_from_slice(&other.bytes);
        }
    }

    /// A floating-point number.
    pub fn double(&mut self, number: f64) {
        let text = self.notation.format(number);
        if self.is_resp3 { self.line(b',', text.as_bytes()) } else { self.text(&text) }
    }

    pub(crate) fn optional_double(&mut self, number: Option<f64>) {
        match number {
            Some(number) => self.double(number),
            None => self.null(),
        }
    }

    pub(crate) fn optional_integer(&mut self, number: Option<i64>) {
        match number {
            Some(number) => self.integer(number),
            None => self.null(),
        }
    }

    /// Starts `len` pairs, each to be opened with [`pair`](Self::pair): nested arrays in RESP3, one flat array in RESP2.
    pub(crate) fn pairs(&mut self, len: usize) {
        self.array(if self.is_resp3 { len } else { len * 2 });
    }

    pub(crate) fn pair(&mut self) {
        if self.is_resp3 {
            self.array(2);
        }
    }

    /// A reply of one line. Line breaks in `text` would end it early, so they become spaces.
    pub(crate) fn line(&mut self, kind: u8, text: &[u8]) {
        self.bytes.push(kind);
        self.bytes.extend(text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }));
        self.bytes.extend_from_slice(b"\r\n");
    }

    pub(crate) fn blob(&mut self, kind: u8, prefix: &[u8], bytes: &[u8]) {
        self.has_overflowed |= self.bytes.len() + bytes.len() > self.bytes_max;
        if !self.has_overflowed {
            self.header(kind, prefix.len() + bytes.len());
            // Otherwise the line break would move a long string that has just filled the buffer.
            self.bytes.reserve(prefix.len() + bytes.len() + 2);
            if !prefix.is_empty() {
                self.bytes.extend_from_slice(prefix);
            }
            self.bytes.extend_from_slice(bytes);
            self.bytes.extend_from_slice(b"\r\n");
        }
    }

    fn header(&mut self, kind: u8, len: usize) {
        if !self.has_overflowed {
            self.bytes.push(kind);
            self.digits(len as u64);
        }
    }

    fn digits(&mut self, mut number: u64) {
        if number < 10 {
            return self.bytes.extend_from_slice(&[b'0' + number as u8, b'\r', b'\n']);
        }
        let mut line = *b"00000000000000000000\r\n";
        let mut start = 20;
        loop {
            start -= 1;
            line[start] += (number % 10) as u8;
            number /= 10;
            if number == 0 {
                return self.bytes.extend_from_slice(&line[start..]);
            }
        }
    }
}
