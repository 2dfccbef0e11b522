//! Checks a parsed filter against a schema, and evaluates it. A selector that passes through a list matches if any element does.

use regex::Regex;
use serde_json::Value;

use super::schema::Type;

pub(super) enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Match(Match),
    Not(Box<Expression>),
}

pub(super) struct Match {
    /// Never empty.
    pub selector: Vec<String>,
    pub test: Test,
    pub is_negated: bool,
}

pub(super) enum Test {
    Equals(String),
    Contains(String),
    Matches(Regex),
    IsEmpty,
}

impl Expression {
    /// Each selector must name a field, and each test must suit its type.
    pub fn check(&self, record: Type) -> Result<(), String> {
        match self {
            Expression::Any(parts) | Expression::All(parts) => {
                parts.iter().try_for_each(|part| part.check(record))
            }
            Expression::Not(inner) => inner.check(record),
            Expression::Match(Match { selector, test, .. }) => {
                let name = selector.join(".");
                match selector.iter().try_fold(record, |above, field| above.field(field)) {
                    None => Err(format!("these records have no field {name:?}")),
                    Some(found) => test.check(found).map_err(|reason| format!("{name} {reason}")),
                }
            }
        }
    }

    pub fn holds(&self, value: &Value, record: Type) -> bool {
        let holds = |part: &Expression| part.holds(value, record);
        match self {
            Expression::Any(parts) => parts.iter().any(holds),
            Expression::All(parts) => parts.iter().all(holds),
            Expression::Not(inner) => !holds(inner),
            Expression::Match(one) => one.holds(value, Some(record), &one.selector),
        }
    }
}

impl Match {
    /// `known` is the type of `value`, or `None` below a missing key.
    fn holds(&self, value: &Value, known: Option<Type>, selector: &[String]) -> bool {
        let Some((field, rest)) = selector.split_first() else {
            let passes = match (value, known) {
                (Value::Null, Some(Type::Text)) => self.test.holds(&Value::from("")),
                (Value::Null, Some(Type::Number)) => self.test.holds(&Value::from(0)),
                (Value::Null, Some(Type::Flag)) => self.test.holds(&Value::from(false)),
                // In Consul, a missing key does not equal the empty text.
                (Value::Null, None) => matches!(self.test, Test::IsEmpty),
                _ => self.test.holds(value),
            };
            return passes != self.is_negated;
        };
        match known {
            Some(Type::List(element)) => {
                let mut items = value.as_array().into_iter().flatten();
                items.any(|item| self.holds(item, Some(*element), selector))
            }
            Some(Type::Map(_)) if value[field].is_null() => self.holds(&Value::Null, None, rest),
            _ => self.holds(&value[field], known.and_then(|above| above.field(field)), rest),
        }
    }
}

impl Test {
    fn check(&self, field: Type) -> Result<(), &'static str> {
        match (field, self) {
            (Type::Number, Test::Equals(wanted)) if integer(wanted).is_some() => Ok(()),
            (Type::Flag, Test::Equals(wanted)) if boolean(wanted).is_some() => Ok(()),
            (Type::Text, _)
            | (Type::List(_) | Type::Map(_), Test::IsEmpty)
            | (Type::List(Type::Text) | Type::Map(_), Test::Contains(_)) => Ok(()),
            (Type::Number, _) => Err("takes only == and != with an integer"),
            (Type::Flag, _) => Err("takes only == and != with true or false"),
            (Type::List(Type::Text) | Type::Map(_), _) => Err("takes only in, contains and is empty"),
            (Type::List(_) | Type::Record(_), _) => Err("cannot be compared: select one of its fields"),
        }
    }

    fn holds(&self, value: &Value) -> bool {
        match (self, value) {
            (Test::Equals(wanted), Value::String(text)) => text == wanted,
            (Test::Equals(wanted), Value::Number(number)) => number.as_i64() == integer(wanted),
            (Test::Equals(wanted), Value::Bool(set)) => Some(*set) == boolean(wanted),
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

/// As in Go, a prefix gives the base.
fn integer(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let prefixed = [("0x", 16), ("0b", 2), ("0o", 8)]
        .into_iter()
        .find_map(|(prefix, base)| Some((text.strip_prefix(prefix)?, base)));
    let (digits, base) = prefixed.unwrap_or((text.as_str(), if text.starts_with('0') { 8 } else { 10 }));
    i64::from_str_radix(digits, base).ok()
}

fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}
