//! The syntax of filters.
//!
//! ```text
//!   expression = term {"or" term}        term = factor {"and" factor}        factor = "not" factor | "(" expression ")" | match
//!   match      = SELECTOR ("==" | "!=" | ["not"] "contains" | ["not"] "matches") VALUE
//!              | SELECTOR "is" ["not"] "empty"  |  VALUE ["not"] "in" SELECTOR
//! ```

use std::collections::VecDeque;

use regex::RegexBuilder;

use super::expression::{Expression, Match, Test};

const EXPRESSION_BYTES_MAX: usize = 4096;
const DEPTH_MAX: usize = 32;
const REGEX_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, PartialEq)]
enum Token {
    Word(String),
    Quoted(String),
    Symbol(&'static str),
}

pub(super) fn parse(text: &str) -> Result<Expression, String> {
    if text.len() > EXPRESSION_BYTES_MAX {
        return Err(format!("is longer than {EXPRESSION_BYTES_MAX} bytes"));
    }
    let mut parser = Parser(tokenize(text)?);
    let expression = parser.expression(0)?;
    if parser.0.is_empty() { Ok(expression) } else { Err(parser.expected("\"and\", \"or\" or the end")) }
}

fn tokenize(text: &str) -> Result<VecDeque<Token>, String> {
    let mut tokens = VecDeque::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let symbol = ["==", "!=", "(", ")", "[", "]"].into_iter().find(|symbol| rest.starts_with(symbol));
        let (token, length) = if let Some(symbol) = symbol {
            (Token::Symbol(symbol), symbol.len())
        } else if first == '`' {
            let (quoted, _) = rest[1..].split_once('`').ok_or("a backquote is not closed")?;
            (Token::Quoted(quoted.to_owned()), quoted.len() + 2)
        } else if first == '"' {
            let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
            let quoted = strings.next().and_then(Result::ok).ok_or("a quoted string is malformed")?;
            (Token::Quoted(quoted), strings.byte_offset())
        } else {
            let length = rest
                .find(|next: char| !next.is_alphanumeric() && !"_-./".contains(next))
                .unwrap_or(rest.len());
            if length == 0 {
                return Err(format!("unexpected {first:?}"));
            }
            (Token::Word(rest[..length].to_owned()), length)
        };
        tokens.push_back(token);
        rest = rest[length..].trim_start();
    }
    Ok(tokens)
}

struct Parser(VecDeque<Token>);

impl Parser {
    fn expression(&mut self, depth: usize) -> Result<Expression, String> {
        let mut terms = Vec::new();
        loop {
            let mut factors = vec![self.factor(depth)?];
            while self.accept("and") {
                factors.push(self.factor(depth)?);
            }
            terms.push(Expression::All(factors));
            if !self.accept("or") {
                return Ok(Expression::Any(terms));
            }
        }
    }

    fn factor(&mut self, depth: usize) -> Result<Expression, String> {
        if depth > DEPTH_MAX {
            return Err(format!("is nested more than {DEPTH_MAX} levels deep"));
        }
        if self.accept("not") {
            return Ok(Expression::Not(Box::new(self.factor(depth + 1)?)));
        }
        if self.accept("(") {
            let inner = self.expression(depth + 1)?;
            self.expect(")")?;
            return Ok(inner);
        }
        if self.is_at(1, "in") || (self.is_at(1, "not") && self.is_at(2, "in")) {
            let test = Test::Contains(self.value()?);
            let is_negated = self.accept("not");
            self.expect("in")?;
            return Ok(Expression::Match(Match { selector: self.selector()?, test, is_negated }));
        }
        let selector = self.selector()?;
        let (test, is_negated) = self.test()?;
        Ok(Expression::Match(Match { selector, test, is_negated }))
    }

    fn test(&mut self) -> Result<(Test, bool), String> {
        for (symbol, is_negated) in [("==", false), ("!=", true)] {
            if self.accept(symbol) {
                return Ok((Test::Equals(self.value()?), is_negated));
            }
        }
        if self.accept("is") {
            let is_negated = self.accept("not");
            self.expect("empty")?;
            return Ok((Test::IsEmpty, is_negated));
        }
        let is_negated = self.accept("not");
        if self.accept("contains") {
            return Ok((Test::Contains(self.value()?), is_negated));
        }
        if self.accept("matches") {
            let pattern = RegexBuilder::new(&self.value()?).size_limit(REGEX_BYTES_MAX).build();
            return Ok((Test::Matches(pattern.map_err(|error| error.to_string())?), is_negated));
        }
        Err(self.expected("an operator"))
    }

    /// `a.b["c"].d`. It is never empty.
    fn selector(&mut self) -> Result<Vec<String>, String> {
        let Some(Token::Word(word)) = self.0.front() else { return Err(self.expected("a selector")) };
        let mut selector: Vec<String> = word.split('.').map(str::to_owned).collect();
        self.0.pop_front();
        while self.accept("[") {
            selector.push(self.value()?);
            self.expect("]")?;
            if let Some(Token::Word(word)) = self.0.front()
                && let Some(fields) = word.strip_prefix('.')
            {
                selector.extend(fields.split('.').map(str::to_owned));
                self.0.pop_front();
            }
        }
        Ok(selector)
    }

    fn value(&mut self) -> Result<String, String> {
        let Some(Token::Word(text) | Token::Quoted(text)) = self.0.front() else {
            return Err(self.expected("a value"));
        };
        let text = text.clone();
        self.0.pop_front();
        Ok(text)
    }

    fn is_at(&self, index: usize, keyword: &str) -> bool {
        match self.0.get(index) {
            Some(Token::Word(word)) => word == keyword,
            Some(Token::Symbol(symbol)) => *symbol == keyword,
            Some(Token::Quoted(_)) | None => false,
        }
    }

    fn accept(&mut self, keyword: &str) -> bool {
        self.is_at(0, keyword) && self.0.pop_front().is_some()
    }

    fn expect(&mut self, keyword: &str) -> Result<(), String> {
        if self.accept(keyword) { Ok(()) } else { Err(self.expected(&format!("{keyword:?}"))) }
    }

    fn expected(&self, what: &str) -> String {
        match self.0.front() {
            Some(Token::Word(text) | Token::Quoted(text)) => format!("expected {what}, found {text:?}"),
            Some(Token::Symbol(symbol)) => format!("expected {what}, found {symbol:?}"),
            None => format!("expected {what} at the end"),
        }
    }
}
