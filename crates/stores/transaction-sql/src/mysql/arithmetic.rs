//! Finds the placeholders that are operands of arithmetic. MariaDB would convert a string there to DOUBLE, and lose digits.

use crate::tokens::Token;

pub const OPERATORS: [&str; 7] = ["+", "-", "*", "/", "%", "DIV", "MOD"];
pub const NUMERIC_FUNCTIONS: [&str; 9] =
    ["ABS", "AVG", "CEIL", "CEILING", "FLOOR", "MOD", "ROUND", "SUM", "TRUNCATE"];
/// These return one of their arguments.
pub const CHOICES: [&str; 6] = ["COALESCE", "GREATEST", "IF", "IFNULL", "LEAST", "NULLIF"];
/// A bracket after these only groups.
const KEYWORDS: [&str; 8] = ["SELECT", "WHERE", "AND", "OR", "WHEN", "THEN", "ELSE", "DIV"];

/// How far out of nested brackets an operand is followed.
const DEPTH_MAX: usize = 16;

/// The brackets and `CASE … END` of a statement.
pub struct Groups<'t> {
    pub tokens: &'t [Token<'t>],
    /// For each token, where the group around it opens.
    pub opens: Vec<Option<usize>>,
    /// For each token that opens a group, where it closes.
    pub closes: Vec<Option<usize>>,
    /// For each such token, whether the group has an operator or a number of its own.
    is_numeric: Vec<bool>,
}

impl<'t> Groups<'t> {
    pub fn new(tokens: &'t [Token<'t>]) -> Groups<'t> {
        let (mut opens, mut stack) = (Vec::new(), Vec::<usize>::new());
        let (mut closes, mut is_numeric) = (vec![None; tokens.len()], vec![false; tokens.len()]);
        for (at, token) in tokens.iter().enumerate() {
            opens.push(stack.last().copied());
            if token.is_any(&["(", "CASE"]) {
                stack.push(at);
            } else if let Some(open) =
                stack.pop_if(|open| token.is(if tokens[*open].is("(") { ")" } else { "END" }))
            {
                closes[open] = Some(at);
            } else if let Some(open) = stack.last() {
                is_numeric[*open] |=
                    token.is_any(&OPERATORS) || token.text.bytes().all(|byte| byte.is_ascii_digit());
            }
        }
        Groups { tokens, opens, closes, is_numeric }
    }

    /// Whether the value of the token at this index is used as a number.
    pub fn is_operand(&self, at: usize) -> bool {
        let (mut first, mut last) = (at, at);
        for _ in 0..DEPTH_MAX {
            let is = |at: usize, words: &[&str]| self.tokens.get(at).is_some_and(|token| token.is_any(words));
            let (before, after) = (first.wrapping_sub(1), last + 1);
            if is(before, &OPERATORS) || is(after, &OPERATORS) {
                return true;
            }
            let is_whole =
                is(before, &["(", ",", "THEN", "ELSE"]) && is(after, &[")", ",", "WHEN", "ELSE", "END"]);
            let group =
                self.opens[first].filter(|_| is_whole).and_then(|open| Some((open, self.closes[open]?)));
            let Some((open, close)) = group else { return false };
            let name = self.tokens[..open]
                .last()
                .filter(|name| is(open, &["("]) && name.is_name() && !name.is_any(&KEYWORDS));
            (first, last) = match name {
                None => (open, close),
                Some(name) if name.is_any(&["GREATEST", "LEAST"]) && self.is_numeric[open] => return true,
                Some(name) if name.is_any(&CHOICES) => (open - 1, close),
                Some(name) => return name.is_any(&NUMERIC_FUNCTIONS),
            };
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::{Dialect, tokenize};

    #[test]
    fn an_operand_is_followed_through_brackets_and_choices() {
        for (sql, expected) in [
            ("UPDATE t SET b = b - ? WHERE code = ?", &[true, false][..]),
            (
                "SELECT ((?)) * b, b + COALESCE(?, 0), COALESCE(?, code), ROUND(?, 2)",
                &[true, true, false, true],
            ),
            (
                "SELECT b + CASE code WHEN ? THEN ? ELSE ? END, 1 + IF(code = ?, ?, 0)",
                &[false, true, true, false, true],
            ),
            ("SELECT 1 + LENGTH(?), code IN (?) + 1, GREATEST(b - 1, ?)", &[false, false, true]),
            ("INSERT INTO t VALUES (?, 1 + 1), (?", &[false, false]),
        ] {
            let tokens = tokenize(sql, Dialect::Mysql);
            let placeholders = (0..tokens.len()).filter(|at| tokens[*at].parameter.is_some());
            assert_eq!(
                placeholders.map(|at| Groups::new(&tokens).is_operand(at)).collect::<Vec<_>>(),
                expected,
                "{sql}"
            );
        }
    }
}
