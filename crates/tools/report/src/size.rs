//! Parses sizes as people type them: `1000`, `512MB`, `1Gi`, `1.5 GiB`.
//!
//! Units with an `i` are powers of 1024 and the others powers of 1000, as in Kubernetes. Case does not matter.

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

/// Later decimals are worth less than a byte in every unit.
const DECIMALS_MAX: usize = 18;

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
    let unit_bytes = unit_bytes(unit).ok_or_else(|| SizeError::UnknownUnit(unit.to_owned()))?;
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    if number.contains(',') || decimals.contains('.') || (unit_bytes == 1 && number.contains('.')) {
        return Err(SizeError::Ambiguous(text.to_owned()));
    }
    let decimals = &decimals[..decimals.len().min(DECIMALS_MAX)];
    let scaled =
        format!("{whole}{decimals}").parse::<u128>().ok().and_then(|digits| digits.checked_mul(unit_bytes));
    let bytes = scaled.and_then(|scaled| u64::try_from(scaled / 10_u128.pow(decimals.len() as u32)).ok());
    bytes.ok_or_else(|| SizeError::TooLarge(text.to_owned()))
}

fn unit_bytes(unit: &str) -> Option<u128> {
    let unit = unit.to_ascii_lowercase();
    let prefix = unit.strip_suffix('b').unwrap_or(&unit);
    if prefix.is_empty() {
        return Some(1);
    }
    let (letter, base) = prefix.strip_suffix('i').map_or((prefix, 1000_u128), |letter| (letter, 1024));
    (1..).zip(["k", "m", "g", "t"]).find(|(_, known)| *known == letter).map(|(power, _)| base.pow(power))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_and_binary_units_are_told_apart() {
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
