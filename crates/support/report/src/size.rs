//! Parses sizes as people type them: `1000`, `512MB`, `1Gi`, `1.5 GiB`.
//!
//! Units with an `i` are powers of 1024 and the others powers of 1000, as in Kubernetes. Case does not matter.

use bytesize::{ByteSize, Unit};

/// Why a text is not a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    /// It is not a non-negative decimal number with an optional unit.
    #[error("{0:?} is not a size such as 1048576, 512MB or 1.5GiB")]
    Malformed(String),
    /// The letters after the number are not a unit.
    #[error("unknown unit {0:?}: use kB, MB, GB, TB (powers of 1000) or KiB, MiB, GiB, TiB (powers of 1024)")]
    UnknownUnit(String),
    /// A comma may separate thousands or decimals, and so may a point in a number of bytes.
    #[error(
        "{0:?} is ambiguous: write bytes without separators (1500), or decimals with a point and a unit (1.5kB)"
    )]
    Ambiguous(String),
    /// It does not fit in 64 bits.
    #[error("{0:?} is too large")]
    TooLarge(String),
}

/// Returns the size in bytes, rounded down.
///
/// # Errors
/// See [`SizeError`].
pub fn parse(text: &str) -> Result<u64, SizeError> {
    let text = text.trim();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = &text[number.len()..];
    let number = number.trim_end();
    let number = number.strip_prefix('+').unwrap_or(number);
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.' || c == ',';
    if !number.chars().all(is_numeric) || !number.contains(|c: char| c.is_ascii_digit()) {
        return Err(SizeError::Malformed(text.to_owned()));
    }
    let is_bytes = unit.is_empty()
        || unit.parse::<Unit>().map_err(|_| SizeError::UnknownUnit(unit.to_owned()))? == Unit::Byte;
    if number.contains(',') || number.matches('.').count() > usize::from(!is_bytes) {
        return Err(SizeError::Ambiguous(text.to_owned()));
    }
    let size: ByteSize =
        format!("{number}{unit}").parse().map_err(|_| SizeError::Malformed(text.to_owned()))?;
    // The library saturates where it would overflow.
    let has_overflowed = size.as_u64() == u64::MAX && !(is_bytes && number.parse::<u64>().is_ok());
    if has_overflowed { Err(SizeError::TooLarge(text.to_owned())) } else { Ok(size.as_u64()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_and_binary_units_are_parsed() {
        for (text, bytes) in [
            ("0", 0),
            (" 1000 ", 1000),
            ("+12B", 12),
            ("512MB", 512_000_000),
            ("2g", 2_000_000_000),
            ("1Gi", 1 << 30),
            ("64 kib", 64 << 10),
            ("1.5GiB", 3 << 29),
            (".5Ti", 1 << 39),
            ("1.1KiB", 1126),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text:?}");
        }
    }

    #[test]
    fn a_refusal_names_the_cause() {
        for (text, cause) in [
            ("", "is not a size"),
            ("GiB", "is not a size"),
            ("-1", "is not a size"),
            ("8.5e+09", "is not a size"),
            ("1 000", "is not a size"),
            ("1GiBs", "unknown unit \"GiBs\""),
            ("1iB", "unknown unit"),
            ("1,5GB", "ambiguous"),
            ("1.000", "ambiguous"),
            ("1.000.000kB", "ambiguous"),
            ("99999999999TiB", "too large"),
        ] {
            let refusal = parse(text).unwrap_err().to_string();
            assert!(refusal.contains(cause), "{text:?}: {refusal}");
        }
    }
}
