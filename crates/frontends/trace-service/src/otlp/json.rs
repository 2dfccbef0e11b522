//! How OTLP's JSON spells values: ids in hex, numbers as strings or numbers, and `null` for a default.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serializer};

/// OTLP asks for numbers, but Protobuf's own JSON printers write these names.
const ENUM_NAMES: [(&str, i32); 9] = [
    ("SPAN_KIND_UNSPECIFIED", 0),
    ("SPAN_KIND_INTERNAL", 1),
    ("SPAN_KIND_SERVER", 2),
    ("SPAN_KIND_CLIENT", 3),
    ("SPAN_KIND_PRODUCER", 4),
    ("SPAN_KIND_CONSUMER", 5),
    ("STATUS_CODE_UNSET", 0),
    ("STATUS_CODE_OK", 1),
    ("STATUS_CODE_ERROR", 2),
];

/// Replaces each unpaired surrogate escape with U+FFFD. JavaScript writes one when it cuts a string inside an emoji.
pub(super) fn without_lone_surrogates(text: &[u8]) -> Cow<'_, [u8]> {
    const REPLACEMENT: &[u8] = br"\ufffd";
    const ESCAPE_LEN: usize = REPLACEMENT.len();
    let unit_at = |at: usize| {
        let digits = text.get(at..at + ESCAPE_LEN)?.strip_prefix(br"\u")?;
        u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    };
    let (mut mended, mut at) = (Cow::Borrowed(text), 0);
    while let Some(distance) = text.get(at..).and_then(|rest| rest.iter().position(|byte| *byte == b'\\')) {
        at += distance;
        at += match (unit_at(at), unit_at(at + ESCAPE_LEN)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => 2 * ESCAPE_LEN,
            (Some(0xd800..=0xdfff), _) => {
                mended.to_mut()[at..at + ESCAPE_LEN].copy_from_slice(REPLACEMENT);
                ESCAPE_LEN
            }
            _ => 2,
        };
    }
    mended
}

pub(super) fn nullable<'de, D, T>(input: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

pub(super) fn hex<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
    let text: String = nullable(input)?;
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let byte = |pair: &[u8]| u8::try_from(digit(pair.first()?)? << 4 | digit(pair.get(1)?)?).ok();
    let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(byte).collect();
    bytes.ok_or_else(|| Error::custom("an id must be pairs of hex digits, not Base64"))
}

pub(super) fn base64<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<u8>>, D::Error> {
    let text = Option::<String>::deserialize(input)?;
    text.map(|text| STANDARD.decode(text).map_err(|_| Error::custom("bytesValue must be Base64"))).transpose()
}

pub(super) fn number<'de, D: Deserializer<'de>, T: FromStr + Default>(input: D) -> Result<T, D::Error> {
    Ok(optional_number(input)?.unwrap_or_default())
}

pub(super) fn optional_number<'de, D: Deserializer<'de>, T: FromStr>(
    input: D,
) -> Result<Option<T>, D::Error> {
    let parse =
        |text: String| text.parse().map_err(|_| Error::custom("a number is malformed or out of range"));
    input.deserialize_any(Scalar)?.map(parse).transpose()
}

pub(super) fn enumeration<'de, D: Deserializer<'de>>(input: D) -> Result<i32, D::Error> {
    let Some(text) = input.deserialize_any(Scalar)? else { return Ok(0) };
    let named = ENUM_NAMES.iter().find(|(name, _)| *name == text).map(|(_, number)| *number);
    named.or_else(|| text.parse().ok()).ok_or_else(|| Error::custom("a kind or status code must be a number"))
}

pub(super) fn as_string<S: Serializer>(number: &i64, output: S) -> Result<S::Ok, S::Error> {
    output.collect_str(number)
}

/// Reads a number or a string as text.
struct Scalar;

impl Visitor<'_> for Scalar {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number, or a string that holds one")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E>(self, value: &str) -> Result<Self::Value, E> {
        Ok(Some(value.to_owned()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Self::Value, E> {
        Ok(Some(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Self::Value, E> {
        Ok(Some(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Self::Value, E> {
        Ok(Some(value.to_string()))
    }
}
