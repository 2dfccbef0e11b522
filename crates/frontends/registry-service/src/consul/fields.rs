//! Reads JSON objects as Consul does: keys ignore case and underscores, `null` means absent, and unknown keys are errors.
//!
//! Every error names its field, such as `Checks[1].Interval`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use service_kit::{ApiError, go_duration};

use super::call::unsupported;
use super::errors::DECODE_FAILED;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The fields of an object that have not been taken yet.
pub(super) struct Fields {
    /// The path of the object, with a final dot unless it is the root.
    path: String,
    /// By normalised key: the key as it was written, and the value.
    remaining: BTreeMap<String, (String, Value)>,
}

/// Parses a body. An empty one counts as `null`. As in Go, what follows the first value is ignored.
pub(super) fn parse_json(body: &[u8]) -> Result<Value, ApiError> {
    let text = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body).trim_ascii();
    serde_json::Deserializer::from_slice(text)
        .into_iter()
        .next()
        .unwrap_or(Ok(Value::Null))
        .map_err(|error| ApiError::invalid(format_args!("{DECODE_FAILED}: {error}")))
}

impl Fields {
    pub fn parse(body: &[u8]) -> Result<Fields, ApiError> {
        if body.trim_ascii().is_empty() {
            return Err(ApiError::invalid("the body is empty"));
        }
        Fields::new("", parse_json(body)?)
    }

    pub fn new(path: &str, value: Value) -> Result<Fields, ApiError> {
        let object = match value {
            Value::Object(object) => object,
            Value::Null => serde_json::Map::new(),
            _ if path.is_empty() => return Err(ApiError::invalid("the body must be a JSON object")),
            _ => return Err(ApiError::invalid(format_args!("{path}: must be an object"))),
        };
        let present = object.into_iter().filter(|(_, value)| !value.is_null());
        Ok(Fields {
            path: if path.is_empty() { String::new() } else { format!("{path}.") },
            remaining: present.map(|(key, value)| (normalise(&key), (key, value))).collect(),
        })
    }

    /// An error about one of the object's fields.
    pub fn invalid(&self, name: &str, reason: impl Display) -> ApiError {
        ApiError::invalid(format_args!("{}{name}: {reason}", self.path))
    }

    pub fn optional<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, ApiError> {
        self.take(name)
            .map(|value| serde_json::from_value(value).map_err(|error| self.invalid(name, error)))
            .transpose()
    }

    /// The field, or its type's default if it is absent.
    pub fn get<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, ApiError> {
        Ok(self.optional(name)?.unwrap_or_default())
    }

    /// A duration such as `"1m30s"`, or a number of nanoseconds. An empty string counts as absent.
    pub fn duration(&mut self, name: &str) -> Result<Option<Duration>, ApiError> {
        let value = match self.take(name) {
            Some(value) if value != "" => value,
            _ => return Ok(None),
        };
        let text = value.as_str().and_then(go_duration);
        match text.or(value.as_f64().map(|nanos| Duration::from_nanos(nanos as u64))) {
            Some(duration) => Ok(Some(duration)),
            None => Err(self.invalid(name, format_args!("{value} is not a duration such as \"10s\""))),
        }
    }

    /// A nested object; `None` if it is absent or holds only zero values.
    pub fn object(&mut self, name: &str) -> Result<Option<Fields>, ApiError> {
        let value = self.take(name).filter(|value| !is_zero(value));
        value.map(|value| Fields::new(&format!("{}{name}", self.path), value)).transpose()
    }

    /// A list of nested objects.
    pub fn objects(&mut self, name: &str) -> Result<Vec<Fields>, ApiError> {
        let values: Vec<Value> = self.get(name)?;
        let nested = |(index, value)| Fields::new(&format!("{}{name}[{index}]", self.path), value);
        values.into_iter().enumerate().map(nested).collect()
    }

    /// Accepts fields that have no effect here.
    pub fn ignore(&mut self, names: &[&str]) {
        for name in names {
            self.take(name);
        }
    }

    /// Answers 501 if one of these fields is set. Go's clients send zero values for what they do not use.
    pub fn refuse(&mut self, names: &[&str]) -> Result<(), ApiError> {
        for name in names {
            if self.take(name).is_some_and(|value| !is_zero(&value)) {
                return Err(unsupported(format_args!("{}{name}: this field", self.path)));
            }
        }
        Ok(())
    }

    /// Accepts the default namespace and partition, and no other.
    pub fn refuse_tenancy(&mut self) -> Result<(), ApiError> {
        for name in ["Namespace", "Partition", "PeerName"] {
            if self.take(name).is_some_and(|value| value != "" && value != "default") {
                return Err(unsupported(format_args!("{}{name}: this field", self.path)));
            }
        }
        Ok(())
    }

    /// Refuses the fields that were not taken.
    pub fn finish(self) -> Result<(), ApiError> {
        match self.remaining.values().next() {
            Some((key, _)) => Err(self.invalid(key, "unknown field")),
            None => Ok(()),
        }
    }

    fn take(&mut self, name: &str) -> Option<Value> {
        self.remaining.remove(&normalise(name)).map(|(_, value)| value)
    }
}

fn normalise(key: &str) -> String {
    key.replace('_', "").to_ascii_lowercase()
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(|value| !value.is_object() && is_zero(value)),
    }
}
