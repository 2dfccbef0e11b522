//! Reads a command's arguments.

use std::ops::Range;

use crate::error::{Error, Result};
use crate::limits::DATABASES;
use crate::number::{parse_f64, parse_i64};

const KEYWORD_BYTES_MAX: usize = 40;

/// A cursor over a command's options. Running out of arguments is a syntax error.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a>(pub &'a [&'a [u8]]);

impl<'a> Options<'a> {
    /// The next argument as a keyword, or `None` at the end.
    pub fn keyword(&mut self) -> Option<Keyword> {
        self.0.split_off_first().map(|word| Keyword::new(word))
    }

    /// The next argument.
    pub fn bytes(&mut self) -> Result<&'a [u8]> {
        self.0.split_off_first().copied().ok_or(Error::SYNTAX)
    }

    /// The next argument as an integer.
    pub fn integer(&mut self) -> Result<i64> {
        integer(self.bytes()?)
    }

    /// Skips the next argument if it is `keyword`.
    pub fn accept(&mut self, keyword: &str) -> bool {
        let is_next = self.0.first().is_some_and(|word| is(word, keyword));
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    /// Fails if arguments are left.
    pub fn finish(self) -> Result {
        if self.0.is_empty() { Ok(()) } else { Err(Error::SYNTAX) }
    }
}

/// An argument in lower case. One that is too long to be a keyword is empty.
#[derive(Clone, Copy, Debug)]
pub struct Keyword {
    bytes: [u8; KEYWORD_BYTES_MAX],
    len: usize,
}

impl Keyword {
    /// Converts `word` without allocating.
    pub fn new(word: &[u8]) -> Keyword {
        let word = if word.len() > KEYWORD_BYTES_MAX { b"" } else { word };
        let mut bytes = [0; KEYWORD_BYTES_MAX];
        bytes[..word.len()].copy_from_slice(word);
        bytes.make_ascii_lowercase();
        Keyword { bytes, len: word.len() }
    }

    /// The text to match on.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(self.as_bytes()).unwrap_or("")
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Whether `word` is `keyword`, in any case.
#[inline]
pub fn is(word: &[u8], keyword: &str) -> bool {
    // The slice's own method is made for long texts, and is not inlined.
    word.len() == keyword.len()
        && word.iter().zip(keyword.as_bytes()).all(|(byte, other)| byte.eq_ignore_ascii_case(other))
}

/// Reads an integer argument.
pub fn integer(text: &[u8]) -> Result<i64> {
    parse_i64(text).ok_or(Error::NOT_INTEGER)
}

pub(crate) fn float(text: &[u8]) -> Result<f64> {
    parse_f64(text).ok_or(Error::NOT_FLOAT)
}

/// Reads an integer of at least `min`, or fails with `message`.
pub(crate) fn at_least(text: &[u8], min: usize, message: &str) -> Result<usize> {
    let number = parse_i64(text).and_then(|number| usize::try_from(number).ok());
    number.filter(|number| *number >= min).ok_or_else(|| Error::new(message))
}

pub(crate) fn non_negative(text: &[u8]) -> Result<usize> {
    parse_i64(text).and_then(|number| usize::try_from(number).ok()).ok_or(Error::NOT_POSITIVE)
}

/// Reads the number of a database.
pub fn database_index(text: &[u8]) -> Result<u8> {
    let index = u8::try_from(integer(text)?).ok().filter(|index| usize::from(*index) < DATABASES);
    index.ok_or(Error::fixed("ERR DB index is out of range"))
}

/// Reads a blocking command's timeout in seconds, and returns milliseconds; 0 is forever.
pub(crate) fn timeout_ms(text: &[u8]) -> Result<u64> {
    let ms = parse_f64(text).ok_or(Error::fixed("ERR timeout is not a float or out of range"))? * 1000.0;
    if ms < 0.0 {
        return Err(Error::new("timeout is negative"));
    }
    if ms >= i64::MAX as f64 {
        return Err(Error::new("timeout is out of range"));
    }
    Ok(ms.ceil() as u64)
}

/// The ranks from `start` to `stop` inclusive, where negative ones count from the end.
pub(crate) fn rank_range(start: i64, stop: i64, len: usize) -> Range<usize> {
    let from_end = |index: i64| if index < 0 { index + len as i64 } else { index };
    let start = from_end(start).clamp(0, len as i64);
    let end = from_end(stop).saturating_add(1).clamp(start, len as i64);
    start as usize..end as usize
}
