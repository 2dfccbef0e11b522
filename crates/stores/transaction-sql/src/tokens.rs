//! Splits a statement far enough to find its placeholders and what stands around them. Values are always bound, so a mistake here
//! cannot turn one into SQL.

/// The lexical rules.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    Postgres,
    Mysql,
    /// MySQL with `NO_BACKSLASH_ESCAPES`.
    MysqlWithoutEscapes,
}

/// A word, a quoted name, a literal, a placeholder or one other character.
#[derive(Clone, Copy, Debug)]
pub struct Token<'s> {
    pub text: &'s str,
    /// In bytes from the start of the statement.
    pub offset: usize,
    /// For a placeholder, the index of its parameter.
    pub parameter: Option<usize>,
}

impl Token<'_> {
    pub fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    pub fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    pub fn is_name(&self) -> bool {
        self.text.starts_with(|c: char| c.is_alphabetic() || "_\"`".contains(c))
    }
}

/// Leaves out white space and comments.
pub fn tokenize(sql: &str, dialect: Dialect) -> Vec<Token<'_>> {
    let is_postgres = dialect == Dialect::Postgres;
    let (mut tokens, mut offset, mut question_marks) = (Vec::<Token<'_>>::new(), 0, 0..);
    while let Some(first) = sql[offset..].chars().next() {
        let rest = &sql[offset..];
        if let Some(length) = blank_length(rest, is_postgres) {
            offset += length;
            continue;
        }
        let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '$';
        let length = match first {
            '\'' if is_postgres => quoted_length(rest, tokens.last().is_some_and(|last| last.is("E"))),
            '\'' | '"' | '`' => quoted_length(rest, dialect == Dialect::Mysql && first != '`'),
            '$' if is_postgres && !rest[1..].starts_with(|c: char| c.is_ascii_digit()) => {
                let tag = &rest[..through(rest, 1, "$")];
                through(rest, tag.len(), tag)
            }
            _ if is_word(first) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        let text = &rest[..length];
        let parameter = match first {
            '$' if is_postgres => text[1..].parse::<usize>().ok().and_then(|number| number.checked_sub(1)),
            '?' if !is_postgres => question_marks.next(),
            _ => None,
        };
        tokens.push(Token { text, offset, parameter });
        offset += length;
    }
    tokens
}

/// Splits at the separators that are outside all brackets.
pub fn split<'t, 's>(
    tokens: &'t [Token<'s>],
    separators: &'t [&str],
) -> impl Iterator<Item = &'t [Token<'s>]> {
    let mut depth = 0;
    tokens.split(move |token| {
        let is_separator = depth == 0 && token.is_any(separators);
        depth += i32::from(token.is_any(&["(", "["])) - i32::from(token.is_any(&[")", "]"]));
        is_separator
    })
}

fn blank_length(text: &str, is_postgres: bool) -> Option<usize> {
    match text.as_bytes() {
        [first, ..] if first.is_ascii_whitespace() => Some(1),
        [b'-', b'-', next, ..] if is_postgres || next.is_ascii_whitespace() => Some(through(text, 2, "\n")),
        [b'#', ..] if !is_postgres => Some(through(text, 1, "\n")),
        [b'/', b'*', ..] => Some(through(text, 2, "*/")),
        _ => None,
    }
}

/// The offset after the first `end` from `start` on, or the whole length.
fn through(text: &str, start: usize, end: &str) -> usize {
    text[start..].find(end).map_or(text.len(), |at| start + at + end.len())
}

fn quoted_length(text: &str, has_escapes: bool) -> usize {
    let (bytes, mut at) = (text.as_bytes(), 1);
    while let Some(byte) = bytes.get(at) {
        let is_quote = *byte == bytes[0];
        if is_quote && bytes.get(at + 1) != Some(byte) {
            return at + 1;
        }
        at += if is_quote || (has_escapes && *byte == b'\\') { 2 } else { 1 };
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_in_quotes_and_comments_do_not_count() {
        let found = |sql, dialect| {
            tokenize(sql, dialect).iter().filter_map(|token| token.parameter).collect::<Vec<_>>()
        };
        assert_eq!(
            found("SELECT '?''\\'?', `?`, \"é?\", 1--? /* ? */, ? # ?\n -- ?", Dialect::Mysql),
            [0, 1]
        );
        assert_eq!(found("SELECT '\\', ?", Dialect::MysqlWithoutEscapes), [0]);
        assert_eq!(
            found("SELECT $a$ $9 $a$, '\\', $2, E'\\'$8', a$7, j ? $1 --$6", Dialect::Postgres),
            [1, 0]
        );
        assert!(found("SELECT $0, '\\é", Dialect::Postgres).is_empty());
    }
}
