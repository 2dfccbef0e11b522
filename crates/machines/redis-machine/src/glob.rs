//! The glob patterns of `KEYS`, `SCAN` and `PSUBSCRIBE`: `*`, `?`, `[a-c]`, `[^a]` and `\` to escape.
//!
//! A pattern becomes a nondeterministic automaton whose states are the bits of a few words, so matching never backtracks and takes
//! time linear in the text. State `n` is active if the first `n` items match the text so far; a `*` keeps its state active.
//!
//! # Source
//! The Shift-And algorithm (Baeza-Yates and Gonnet, "A new approach to text searching", 1992).

use crate::error::{Error, Result};
use crate::limits::PATTERN_BYTES_MAX;

const WORD_BITS: usize = u64::BITS as usize;
const WORDS_MAX: usize = PATTERN_BYTES_MAX / WORD_BITS + 1;

/// A compiled pattern.
#[derive(Debug)]
pub struct Glob {
    words: Vec<Word>,
    /// The accepting state: the number of items other than `*`.
    last_state: usize,
}

/// Sixty-four states.
#[derive(Clone, Debug)]
struct Word {
    /// For each byte, the states that it leads to from the state before.
    entered_by: [u64; 256],
    /// The states that are followed by `*`.
    starred: u64,
}

impl Glob {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// It is too long.
    pub fn new(mut pattern: &[u8]) -> Result<Glob> {
        Glob::check(pattern)?;
        let empty = Word { entered_by: [0; 256], starred: 0 };
        let (mut words, mut state) = (vec![empty; pattern.len() / WORD_BITS + 1], 0);
        while !pattern.is_empty() {
            if let [b'*', rest @ ..] = pattern {
                words[state / WORD_BITS].starred |= bit(state);
                pattern = rest;
            } else {
                state += 1;
                pattern = words[state / WORD_BITS].add_item(pattern, bit(state));
            }
        }
        Ok(Glob { words, last_state: state })
    }

    /// Fails if `pattern` is too long to be compiled.
    pub(crate) fn check(pattern: &[u8]) -> Result {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(Error::new(format_args!("the pattern exceeds {PATTERN_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    /// Whether all of `text` matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        let (last_word, accepting) = (self.last_state / WORD_BITS, bit(self.last_state));
        let accepts_any_rest = accepting & self.words[last_word].starred;
        let mut active = [0; WORDS_MAX];
        active[0] = bit(0);
        for byte in text {
            if active[last_word] & accepts_any_rest != 0 {
                return true;
            }
            let (mut carry, mut any_active) = (0, 0);
            for (states, word) in active.iter_mut().zip(&self.words) {
                let advanced = (*states << 1 | carry) & word.entered_by[usize::from(*byte)];
                carry = *states >> (WORD_BITS - 1);
                *states = advanced | (*states & word.starred);
                any_active |= *states;
            }
            if any_active == 0 {
                return false;
            }
        }
        active[last_word] & accepting != 0
    }
}

fn bit(state: usize) -> u64 {
    1 << (state % WORD_BITS)
}

impl Word {
    /// Lets the bytes that match the first item of `pattern` lead to `state`. Returns the rest of the pattern.
    fn add_item<'a>(&mut self, pattern: &'a [u8], state: u64) -> &'a [u8] {
        match pattern {
            [] => pattern,
            [b'?', rest @ ..] => {
                self.add_range(u8::MIN, u8::MAX, state);
                rest
            }
            [b'[', b'^', class @ ..] => {
                let rest = self.add_class(class, state);
                self.entered_by.iter_mut().for_each(|states| *states ^= state);
                rest
            }
            [b'[', class @ ..] => self.add_class(class, state),
            [b'\\', literal, rest @ ..] | [literal, rest @ ..] => {
                self.add_range(*literal, *literal, state);
                rest
            }
        }
    }

    fn add_class<'a>(&mut self, mut class: &'a [u8], state: u64) -> &'a [u8] {
        loop {
            let (low, high, rest) = match class {
                [b']', rest @ ..] | rest @ [] => return rest,
                [b'\\', literal, rest @ ..] => (literal, literal, rest),
                [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
                [literal, rest @ ..] => (literal, literal, rest),
            };
            self.add_range(*low, *high, state);
            class = rest;
        }
    }

    fn add_range(&mut self, low: u8, high: u8, state: u64) {
        self.entered_by[usize::from(low)..=usize::from(high)].iter_mut().for_each(|states| *states |= state);
    }
}

/// What every match of `pattern` starts with.
pub(crate) fn literal_prefix(pattern: &[u8]) -> &[u8] {
    &pattern[..pattern.iter().position(|byte| b"*?[\\".contains(byte)).unwrap_or(pattern.len())]
}

/// Matches a pattern that is used once. Most texts are ruled out before it is compiled.
pub(crate) fn matches_once(pattern: &[u8], text: &[u8]) -> bool {
    text.starts_with(literal_prefix(pattern)) && Glob::new(pattern).is_ok_and(|glob| glob.matches(text))
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    #[test]
    fn patterns_match_as_documented() {
        for (pattern, text, expected) in [
            ("h?llo", "hello", true),
            ("h*llo", "hllo", true),
            ("h[^e]llo", "hello", false),
            ("h[^e]llo", "hallo", true),
            ("h[a-b]llo", "hbllo", true),
            ("a\\*", "ab", false),
            ("a\\*", "a*", true),
            ("*a*b", "xaxbxb", true),
            ("", "", true),
            ("a*a*a*a*a*a*a*a*a*a*a*a*b", "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", false),
        ] {
            assert_eq!(matches_once(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} on {text}");
        }
    }

    #[test]
    fn the_automaton_agrees_with_backtracking_across_words() {
        let (mut rng, mut matched) = (Rng::new(1), 0);
        for _ in 0..2_000 {
            let common = vec![b'a'; rng.between(58, 64) as usize];
            let mut draw = |alphabet: &[u8]| {
                let tail = (0..rng.below(7)).map(|_| *rng.pick(alphabet).unwrap());
                common.iter().copied().chain(tail).collect::<Vec<_>>()
            };
            let (pattern, text) = (draw(b"ab?**"), draw(b"ab"));
            let expected = backtrack(&pattern, &text);
            assert_eq!(Glob::new(&pattern).unwrap().matches(&text), expected, "{pattern:?} on {text:?}");
            matched += usize::from(expected);
        }
        assert!((100..1_900).contains(&matched), "{matched}");
    }

    #[test]
    fn the_longest_pattern_compiles_and_a_longer_one_does_not() {
        let longest = [b'a'; PATTERN_BYTES_MAX];
        assert!(Glob::new(&longest).unwrap().matches(&longest));
        assert!(Glob::new(&[b'*'; PATTERN_BYTES_MAX + 1]).is_err());
    }

    fn backtrack(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|skipped| backtrack(rest, &text[skipped..])),
            ([item, pattern @ ..], [byte, text @ ..]) => {
                [*byte, b'?'].contains(item) && backtrack(pattern, text)
            }
            _ => pattern.is_empty() && text.is_empty(),
        }
    }
}
