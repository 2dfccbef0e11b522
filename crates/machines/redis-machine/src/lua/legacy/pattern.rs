//! Lua's string patterns, with a budget. The C implementation can backtrack for hours, or overflow the stack, in a single instruction.
//!
//! # Source
//! Lua 5.1 Reference Manual, section 5.4.1.

use std::ops::Range;

const CAPTURES_MAX: usize = 32;
const RECURSION_MAX: usize = 200;

/// An error message.
type Result<T> = std::result::Result<T, &'static str>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Capture {
    Open(usize),
    Text(Range<usize>),
    Position(usize),
}

pub(super) struct Matcher<'a> {
    pub(super) text: &'a [u8],
    pub(super) captures: Vec<Capture>,
    pub(super) steps: u64,
    steps_max: u64,
    depth: usize,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(text: &'a [u8], steps_max: u64) -> Matcher<'a> {
        Matcher { text, captures: Vec::new(), steps: 0, steps_max, depth: 0 }
    }

    /// The first match at or after `start`; only at `start` if `is_anchored`.
    pub(super) fn search(
        &mut self,
        pattern: &[u8],
        start: usize,
        is_anchored: bool,
    ) -> Result<Option<Range<usize>>> {
        for at in (start..=self.text.len()).take(if is_anchored { 1 } else { usize::MAX }) {
            self.captures.clear();
            if let Some(end) = self.nested(at, pattern)? {
                let is_finished = !self.captures.iter().any(|capture| matches!(capture, Capture::Open(_)));
                return if is_finished { Ok(Some(at..end)) } else { Err("unfinished capture") };
            }
        }
        Ok(None)
    }

    /// The first occurrence of `needle` at or after `start`.
    pub(super) fn search_plain(&mut self, needle: &[u8], start: usize) -> Result<Option<Range<usize>>> {
        for at in start..=self.text.len() {
            let common = self.text[at..].iter().zip(needle).take_while(|(left, right)| left == right).count();
            self.spend(common + 1)?;
            if common == needle.len() {
                return Ok(Some(at..at + common));
            }
        }
        Ok(None)
    }

    fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps += steps as u64;
        if self.steps > self.steps_max { Err("pattern matching takes too long") } else { Ok(()) }
    }

    fn nested(&mut self, at: usize, pattern: &[u8]) -> Result<Option<usize>> {
        if self.depth == RECURSION_MAX {
            return Err("pattern too complex");
        }
        self.depth += 1;
        let end = self.sequence(at, pattern);
        self.depth -= 1;
        end
    }

    /// Where a match of `pattern` that starts at `at` ends.
    fn sequence(&mut self, mut at: usize, mut pattern: &[u8]) -> Result<Option<usize>> {
        loop {
            self.spend(1)?;
            let (next, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), at, rest),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest),
                [b')', rest @ ..] => return self.close(at, rest),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err("unbalanced pattern"),
                [b'%', b'f', rest @ ..] => {
                    let (set, rest) = if rest.starts_with(b"[") {
                        split_class(rest)?
                    } else {
                        return Err("missing '[' after '%f' in pattern");
                    };
                    self.spend(set.len())?;
                    let byte = |at: Option<usize>| at.and_then(|at| self.text.get(at)).copied().unwrap_or(0);
                    ((!is_in(set, byte(at.checked_sub(1))) && is_in(set, byte(Some(at)))).then_some(at), rest)
                }
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.back_reference(at, *digit)?, rest),
                _ => match split_class(pattern)? {
                    (class, [repeat @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repeat(at, class, *repeat, rest);
                    }
                    (class, rest) => (self.accepts(at, class)?.then_some(at + 1), rest),
                },
            };
            let Some(next) = next else { return Ok(None) };
            (at, pattern) = (next, rest);
        }
    }

    fn accepts(&mut self, at: usize, class: &[u8]) -> Result<bool> {
        self.spend(class.len())?;
        Ok(self.text.get(at).is_some_and(|byte| is_in(class, *byte)))
    }

    fn repeat(&mut self, at: usize, class: &[u8], repeat: u8, rest: &[u8]) -> Result<Option<usize>> {
        let mut count = 0;
        loop {
            if repeat == b'-'
                && let Some(end) = self.nested(at + count, rest)?
            {
                return Ok(Some(end));
            }
            if (repeat == b'?' && count == 1) || !self.accepts(at + count, class)? {
                break;
            }
            count += 1;
        }
        let longest_first = (usize::from(repeat == b'+')..=count).rev().take_while(|_| repeat != b'-');
        longest_first
            .map(|count| self.nested(at + count, rest))
            .find(|end| *end != Ok(None))
            .unwrap_or(Ok(None))
    }

    fn open(&mut self, capture: Capture, at: usize, rest: &[u8]) -> Result<Option<usize>> {
        if self.captures.len() == CAPTURES_MAX {
            return Err("too many captures");
        }
        self.captures.push(capture);
        let end = self.nested(at, rest)?;
        self.captures.pop_if(|_| end.is_none());
        Ok(end)
    }

    fn close(&mut self, at: usize, rest: &[u8]) -> Result<Option<usize>> {
        let open = |(index, capture): (usize, &Capture)| {
            if let Capture::Open(start) = capture { Some((index, *start)) } else { None }
        };
        let (index, start) =
            self.captures.iter().enumerate().rev().find_map(open).ok_or("invalid pattern capture")?;
        self.captures[index] = Capture::Text(start..at);
        let end = self.nested(at, rest)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1;
        for (position, byte) in self.text.iter().enumerate().skip(at + 1) {
            self.spend(1)?;
            depth += if *byte == close { -1 } else { i32::from(*byte == open) };
            if depth == 0 {
                return Ok(Some(position + 1));
            }
        }
        Ok(None)
    }

    fn back_reference(&mut self, at: usize, digit: u8) -> Result<Option<usize>> {
        let Some(Capture::Text(range)) =
            self.captures.get(usize::from(digit).wrapping_sub(b'1'.into())).cloned()
        else {
            return Err("invalid capture index");
        };
        self.spend(range.len())?;
        Ok(self.text[at..].starts_with(&self.text[range.clone()]).then_some(at + range.len()))
    }
}

/// Splits off the first single-character class of a non-empty pattern.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let len = match pattern {
        [b'%'] => return Err("malformed pattern (ends with '%')"),
        [b'%', ..] => 2,
        [b'[', ..] => {
            // The first character of a set is never its end.
            let mut at = if pattern.get(1) == Some(&b'^') { 2 } else { 1 };
            loop {
                at += if *pattern.get(at).ok_or("malformed pattern (missing ']')")? == b'%' { 2 } else { 1 };
                if pattern.get(at) == Some(&b']') {
                    break at + 1;
                }
            }
        }
        _ => 1,
    };
    Ok(pattern.split_at(len))
}

fn is_in(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => is_in_named(*name, byte),
        [b'[', b'^', set @ .., b']'] => !is_in_set(set, byte),
        [b'[', set @ .., b']'] => is_in_set(set, byte),
        literal => literal == [byte],
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match set {
            [] => return false,
            [b'%', name, rest @ ..] => (is_in_named(*name, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };
        if is_member {
            return true;
        }
        set = rest;
    }
}

fn is_in_named(name: u8, byte: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    is_member != name.is_ascii_uppercase()
}
