//! The spellings that etcd's gateway tolerates beyond protobuf's JSON mapping.
//!
//! etcd has used two JSON decoders: `jsonpb` in the official builds of 3.4 and 3.5, and `protojson` in 3.6 and in Debian's 3.5. What
//! either takes is rewritten here to the canonical form. The rest is left as it is, for the strict decoder to refuse with the cause.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::{Kind, MessageDescriptor};
use serde_json::{Map, Number, Value};

/// Up to here a float holds every whole number exactly.
const EXACT_FLOAT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// Rewrites a whole request. `null` is the empty one.
pub(super) fn normalize(request: &mut Value, descriptor: &MessageDescriptor) {
    if request.is_null() {
        *request = Value::Object(Map::new());
    }
    normalize_message(request, descriptor);
}

fn normalize_message(message: &mut Value, descriptor: &MessageDescriptor) {
    let Some(fields) = message.as_object_mut() else { return };
    for field in descriptor.fields() {
        // Of a field's two spellings, the one in camel case wins.
        let camel_case = fields.remove(field.json_name());
        let Some(mut value) = camel_case.or(fields.remove(field.name())) else { continue };
        let kind = field.kind();
        match &mut value {
            Value::Array(items) if field.is_list() => {
                items.iter_mut().for_each(|item| normalize_value(item, &kind))
            }
            single => normalize_value(single, &kind),
        }
        fields.insert(field.name().to_owned(), value);
    }
}

fn normalize_value(value: &mut Value, kind: &Kind) {
    let canonical = match (kind, &mut *value) {
        (Kind::Message(descriptor), message) => return normalize_message(message, descriptor),
        // `base64` on the command line wraps its output.
        (Kind::Bytes, Value::String(text)) if text.contains(['\r', '\n']) => {
            Some(text.replace(['\r', '\n'], "").into())
        }
        (Kind::Bytes, Value::Array(numbers)) => {
            bytes(numbers).map(|bytes| BASE64_STANDARD.encode(bytes).into())
        }
        (Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64, Value::String(text)) => {
            match serde_json::from_str(text) {
                Ok(Value::Number(number)) => integer(&number),
                Ok(Value::Null) => Some(Value::Null),
                _ => None,
            }
        }
        (Kind::Enum(_), Value::Number(number)) => integer(number),
        _ => None,
    };
    if let Some(canonical) = canonical {
        *value = canonical;
    }
}

fn bytes(numbers: &[Value]) -> Option<Vec<u8>> {
    numbers.iter().map(|number| u8::try_from(number.as_u64()?).ok()).collect()
}

/// Takes `1.0` and `1e3` too, unless digits may have been lost: a rounded id would name another lease.
fn integer(number: &Number) -> Option<Value> {
    if !number.is_f64() {
        return Some(Value::Number(number.clone()));
    }
    let whole = number.as_f64().filter(|float| float.fract() == 0.0 && float.abs() < EXACT_FLOAT_MAX)?;
    Some((whole as i64).into())
}
