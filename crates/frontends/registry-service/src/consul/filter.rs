//! `?filter=` and `?node-meta=`: which records a list keeps.
//!
//! ```text
//!   expression = term {"or" term}        term = factor {"and" factor}        factor = "not" factor | "(" expression ")" | match
//!   match      = SELECTOR ("==" | "!=" | ["not"] "contains" | ["not"] "matches") VALUE
//!              | SELECTOR "is" ["not"] "empty"  |  VALUE ["not"] "in" SELECTOR
//! ```
//!
//! A selector that passes through a list matches if any element does.

use std::collections::VecDeque;

use regex::{Regex, RegexBuilder};
use registry_catalog::Node;
use serde_json::Value;
use service_kit::ApiError;

use super::call::Call;

const EXPRESSION_BYTES_MAX: usize = 4096;
const DEPTH_MAX: usize = 32;
const REGEX_BYTES_MAX: usize = 256 << 10;
/// Fields of Consul's records that ours leave out when they are empty.
const OPTIONAL_FIELDS: [&str; 5] = ["Kind", "TaggedAddresses", "Locality", "Proxy", "Connect"];

/// A request's conditions on records.
pub(super) struct Filter {
    expression: Option<Expression>,
    node_meta: Vec<(String, String)>,
}

enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Match { selector: Vec<String>, test: Test, is_negated: bool },
    Not(Box<Expression>),
}

enum Test {
    Equals(String),
    Contains(String),
    Matches(Regex),
    IsEmpty,
}

#[derive(Debug, PartialEq)]
enum Token {
    Word(String),
    Quoted(String),
    Symbol(&'static str),
}

impl Filter {
    pub fn of(call: &Call<'_>) -> Result<Filter, ApiError> {
        let pair = |text: &str| {
            let (key, value) = text.split_once(':').unwrap_or((text, ""));
            (key.to_owned(), value.to_owned())
        };
        let text = call.param("filter").filter(|text| !text.trim().is_empty());
        let expression = text.map(parse).transpose().map_err(|reason| invalid(&reason))?;
        Ok(Filter { expression, node_meta: call.params("node-meta").map(pair).collect() })
    }

    pub fn has_expression(&self) -> bool {
        self.expression.is_some()
    }

    pub fn keeps_node(&self, node: &Node) -> bool {
        self.node_meta.iter().all(|(key, value)| node.meta.get(key) == Some(value))
    }

    pub fn keeps(&self, record: &Value) -> Result<bool, ApiError> {
        self.expression
            .as_ref()
            .map_or(Ok(true), |expression| expression.holds(record))
            .map_err(|reason| invalid(&reason))
    }

    pub fn apply(&self, records: impl IntoIterator<Item = Value>) -> Result<Vec<Value>, ApiError> {
        let mut kept = Vec::new();
        for record in records {
            if self.keeps(&record)? {
                kept.push(record);
            }
        }
        Ok(kept)
    }
}

fn invalid(reason: &str) -> ApiError {
    ApiError::invalid(format_args!("filter: {reason}"))
}

impl Expression {
    fn holds(&self, record: &Value) -> Result<bool, String> {
        let results =
            |parts: &[Expression]| parts.iter().map(|part| part.holds(record)).collect::<Result<Vec<_>, _>>();
        match self {
            Expression::Any(parts) => Ok(results(parts)?.contains(&true)),
            Expression::All(parts) => Ok(!results(parts)?.contains(&false)),
            Expression::Not(inner) => Ok(!inner.holds(record)?),
            Expression::Match { selector, test, is_negated } => {
                let field = selector[0].as_str();
                if record.get(field).is_none() && !OPTIONAL_FIELDS.contains(&field) {
                    return Err(format!("these records have no field {field:?}"));
                }
                Ok(any_selected(record, selector, &|value| test.holds(value) != *is_negated))
            }
        }
    }
}

fn any_selected(value: &Value, selector: &[String], holds: &dyn Fn(&Value) -> bool) -> bool {
    match (selector.split_first(), value) {
        (None, _) => holds(value),
        (Some(_), Value::Array(items)) => items.iter().any(|item| any_selected(item, selector, holds)),
        (Some((field, rest)), _) => any_selected(&value[field], rest, holds),
    }
}

impl Test {
    fn holds(&self, value: &Value) -> bool {
        match (self, value) {
            (Test::Equals(wanted), Value::String(text)) => text == wanted,
            (Test::Equals(wanted), Value::Number(number)) => number.as_i64() == wanted.parse().ok(),
            (Test::Equals(wanted), Value::Bool(set)) => Ok(*set) == wanted.parse(),
            (Test::Equals(wanted), Value::Null) => wanted.is_empty(),
            (Test::Contains(wanted), Value::String(text)) => text.contains(wanted),
            (Test::Contains(wanted), Value::Array(items)) => items.iter().any(|item| item == wanted),
            (Test::Contains(wanted), Value::Object(fields)) => fields.contains_key(wanted),
            (Test::Matches(pattern), Value::String(text)) => pattern.is_match(text),
            (Test::IsEmpty, Value::Null) => true,
            (Test::IsEmpty, Value::String(text)) => text.is_empty(),
            (Test::IsEmpty, Value::Array(items)) => items.is_empty(),
            (Test::IsEmpty, Value::Object(fields)) => fields.is_empty(),
            _ => false,
        }
    }
}

fn parse(text: &str) -> Result<Expression, String> {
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
            return Ok(Expression::Match { selector: self.selector()?, test, is_negated });
        }
        let selector = self.selector()?;
        let (test, is_negated) = self.test()?;
        Ok(Expression::Match { selector, test, is_negated })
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn expressions_select_as_in_consul() {
        let record = json!({
            "Service": { "Tags": ["v1", "a b"], "Port": 80, "Meta": { "env-name": "prod" }, "ID": "web-1" },
            "Checks": [{ "Status": "passing" }, { "Status": "warning" }],
        });
        for (text, expected) in [
            (r#""a b" in Service.Tags"#, true),
            ("v2 not in Service.Tags and Service.Port == 80", true),
            (r#"Service.Meta["env-name"] != `prod`"#, false),
            ("Service.Meta.missing is empty", true),
            ("Service.Tags is not empty and not (Service.Port == 80 or Service.Port == 81)", false),
            ("Service.Port == 1 and Service.Port == 2 or Service.Port == 80", true),
            (r#"Service.ID matches "^web-\\d$""#, true),
            ("Service.ID not contains eb", false),
            ("Checks.Status == warning", true),
            ("Checks.Status == critical", false),
        ] {
            assert_eq!(parse(text).unwrap().holds(&record), Ok(expected), "{text}");
        }
        assert!(parse("Servce.Port == 80").unwrap().holds(&record).unwrap_err().contains("Servce"));
    }

    #[test]
    fn malformed_and_oversized_expressions_are_refused() {
        let deep = format!("{}a == b{}", "(".repeat(100), ")".repeat(100));
        let long = "a == b and ".repeat(1000);
        for text in [
            "not a valid expression((",
            "a ==",
            "a == \"b",
            "a = b",
            "a == b c",
            "a matches `(`",
            "é",
            &deep,
            &long,
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
