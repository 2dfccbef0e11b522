//! JSON that passes through as text, so that numbers keep their digits and nesting costs no stack.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

/// One valid JSON value.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Json(Box<RawValue>);

/// The kind of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum Shape {
    Null,
    Bool,
    Number,
    String,
    Array,
    Object,
}

impl Json {
    /// Serializes a value.
    pub fn of(value: &(impl Serialize + ?Sized)) -> Json {
        Json(to_raw_value(value).expect("values have only text keys"))
    }

    /// `None` unless the text is one JSON value.
    pub fn parse(text: &str) -> Option<Json> {
        serde_json::from_str(text).ok()
    }

    /// As it was written.
    pub fn text(&self) -> &str {
        self.0.get()
    }

    /// `None` if it is not a `T`.
    pub fn read<'j, T: Deserialize<'j>>(&'j self) -> Option<T> {
        serde_json::from_str(self.text()).ok()
    }

    /// Its kind.
    pub fn shape(&self) -> Shape {
        match self.text().as_bytes().first() {
            Some(b'n') => Shape::Null,
            Some(b't' | b'f') => Shape::Bool,
            Some(b'"') => Shape::String,
            Some(b'[') => Shape::Array,
            Some(b'{') => Shape::Object,
            _ => Shape::Number,
        }
    }

    /// How deeply arrays and objects nest.
    pub fn depth(&self) -> usize {
        let depths = self.outside_strings().scan(0, |depth, c| {
            *depth += usize::from(matches!(c, '[' | '{'));
            *depth -= usize::from(matches!(c, ']' | '}'));
            Some(*depth)
        });
        depths.max().unwrap_or(0)
    }

    /// Every number in it, as written.
    pub fn numbers(&self) -> Vec<String> {
        let bare: String = self.outside_strings().collect();
        let words = bare.split(|c: char| c.is_whitespace() || "[]{},:".contains(c));
        words.filter(|word| word.ends_with(|c: char| c.is_ascii_digit())).map(str::to_owned).collect()
    }

    fn outside_strings(&self) -> impl Iterator<Item = char> {
        let (mut is_inside, mut is_escaped) = (false, false);
        self.text().chars().filter(move |c| {
            is_inside ^= *c == '"' && !is_escaped;
            is_escaped = *c == '\\' && !is_escaped;
            !is_inside && *c != '"'
        })
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Json) -> bool {
        self.text() == other.text()
    }
}

impl JsonSchema for Json {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "AnyValue".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_count_neither_as_nesting_nor_as_numbers() {
        let json = Json::parse(r#" {"]\"[[1": [0.10000000000000000001, true, "\\", {"2": -1e3}]} "#).unwrap();
        assert_eq!((json.shape(), json.depth()), (Shape::Object, 3));
        assert_eq!(json.numbers(), ["0.10000000000000000001", "-1e3"]);
        assert_eq!(Json::parse(&("[".repeat(100_000) + &"]".repeat(100_000))).unwrap().depth(), 100_000);
    }
}
