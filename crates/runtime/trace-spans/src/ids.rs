//! The ids of traces and spans. Neither is ever zero.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Text that is not an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a {what} id is {digits} hex digits, not all zero")]
pub struct ParseIdError {
    what: &'static str,
    digits: usize,
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($int:ty), $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(into = "String", try_from = "String")]
        pub struct $name($int);

        impl $name {
            const DIGITS: usize = 2 * size_of::<$int>();

            /// `None` if the length is wrong or all bytes are zero.
            pub fn from_bytes(bytes: &[u8]) -> Option<$name> {
                let id = <$int>::from_be_bytes(bytes.try_into().ok()?);
                (id != 0).then_some($name(id))
            }

            /// In the order of its hex digits.
            pub fn to_bytes(self) -> [u8; size_of::<$int>()] {
                self.0.to_be_bytes()
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<$name, ParseIdError> {
                let is_hex = text.len() == Self::DIGITS && text.bytes().all(|digit| digit.is_ascii_hexdigit());
                match <$int>::from_str_radix(text, 16) {
                    Ok(id) if is_hex && id != 0 => Ok($name(id)),
                    _ => Err(ParseIdError { what: $what, digits: Self::DIGITS }),
                }
            }
        }

        impl TryFrom<String> for $name {
            type Error = ParseIdError;

            fn try_from(text: String) -> Result<$name, ParseIdError> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> String {
                id.to_string()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:01$x}", self.0, Self::DIGITS)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

id! {
    /// Names a trace: 32 hex digits.
    TraceId(u128), "trace"
}

id! {
    /// Names a span within its trace: 16 hex digits.
    SpanId(u64), "span"
}

impl TraceId {
    /// A new id.
    pub fn random() -> TraceId {
        TraceId(rand::random::<u128>().max(1))
    }
}

impl SpanId {
    /// A new id.
    pub fn random() -> SpanId {
        SpanId(rand::random::<u64>().max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_exactly_their_digits() {
        assert_eq!("00F067aa0ba902b7".parse::<SpanId>().unwrap().to_string(), "00f067aa0ba902b7");
        for bad in ["", "0000000000000000", "+0f067aa0ba902b7", "0f067aa0ba902b7", "00f067aa0ba902b70"] {
            assert!(bad.parse::<SpanId>().is_err(), "{bad}");
        }
    }
}
