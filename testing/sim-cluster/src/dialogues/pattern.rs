//! Variables and patterns of a dialogue.
//!
//! Anywhere in a line, `$NAME` is a variable and `b64(TEXT)` is Base64. A pattern covers the whole answer, whose white space is
//! collapsed: `*` matches anything, and `<NAME>` matches a word and sets that variable.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};

pub struct Variables(pub BTreeMap<String, String>);

impl Variables {
    pub fn expand(&self, line: &str) -> String {
        // In reverse order, a name comes before its prefixes.
        let mut line = self
            .0
            .iter()
            .rev()
            .fold(line.to_owned(), |line, (name, value)| line.replace(&format!("${name}"), value));
        while let Some((before, rest)) = line.split_once("b64(")
            && let Some((text, after)) = rest.split_once(')')
        {
            line = format!("{before}{}{after}", BASE64_STANDARD.encode(text));
        }
        line
    }

    pub fn matches(&mut self, pattern: &str, text: &str) -> bool {
        let (literal, pattern) = pattern.split_at(pattern.find(['*', '<']).unwrap_or(pattern.len()));
        let Some(text) = text.strip_prefix(literal) else { return false };
        if let Some(pattern) = pattern.strip_prefix('*') {
            return pattern.is_empty()
                || text.char_indices().any(|(at, _)| self.matches(pattern, &text[at..]));
        }
        let Some((name, pattern)) = pattern.strip_prefix('<').and_then(|rest| rest.split_once('>')) else {
            return pattern == text;
        };
        let rest = text.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || "-_+/=.".contains(it));
        self.0.insert(name.to_owned(), text[..text.len() - rest.len()].to_owned());
        rest.len() < text.len() && self.matches(pattern, rest)
    }
}
