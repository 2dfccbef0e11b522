//! Numbers as Redis reads and prints them.

use state_machine::{Feature, Version};

/// Whole numbers up to this magnitude are printed without an exponent.
const PLAIN_INTEGER_MAX: f64 = (1_u64 << 62) as f64;

/// `INCRBYFLOAT` keeps this many decimal places.
const DECIMAL_PLACES: u32 = 17;

/// Reads an integer in its canonical form: no plus sign, spaces or leading zeros.
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (is_negative, digits) = match text {
        b"0" => return Some(0),
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    if !matches!(digits.first(), Some(b'1'..=b'9')) {
        return None;
    }
    let magnitude = parse_u64(digits)?;
    if is_negative { 0_i64.checked_sub_unsigned(magnitude) } else { i64::try_from(magnitude).ok() }
}

pub(crate) fn parse_u64(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() {
        return None;
    }
    digits.iter().try_fold(0_u64, |number, digit| {
        let digit = char::from(*digit).to_digit(10)?;
        number.checked_mul(10)?.checked_add(digit.into())
    })
}

/// Reads a float. Infinity must be spelled out; NaN and overflow are refused.
pub(crate) fn parse_f64(text: &[u8]) -> Option<f64> {
    let number: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let has_overflowed = number.is_infinite() && text.iter().any(u8::is_ascii_digit);
    (!number.is_nan() && !has_overflowed).then_some(number)
}

/// Formats like C's `%.{digits}g`.
pub(crate) fn format_general(number: f64, digits: usize) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }
    if number.fract() == 0.0 && number.abs() < 1e14 {
        return number.to_string();
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if exponent < -4 || exponent >= digits as i32 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", trim_fraction(mantissa), exponent.abs());
    }
    trim_fraction(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize)).to_owned()
}

/// How scores, and the numbers that scripts pass to commands, become text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Notation {
    /// With the fewest digits that read back as the same number.
    #[default]
    Shortest,
    /// Without `Feature::Redis74Results`.
    Legacy,
}

impl Notation {
    pub(crate) fn of(version: Version) -> Notation {
        if version.has(Feature::Redis74Results) { Notation::Shortest } else { Notation::Legacy }
    }

    pub(crate) fn format(self, number: f64) -> String {
        match self {
            Notation::Shortest => format_shortest(number),
            Notation::Legacy => crate::legacy::format_f64(number),
        }
    }
}

/// Chooses between plain and scientific notation as Redis 7.4 does. Zero has no sign, so that it is a valid integer.
fn format_shortest(number: f64) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }
    if number.fract() == 0.0 && number.abs() <= PLAIN_INTEGER_MAX {
        return (number as i64).to_string();
    }
    if (1e-3..1e4).contains(&number.abs()) {
        return number.to_string();
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    // The power of ten of the last digit: at most 6 decimal places, or 7 trailing zeros, are written out.
    if (-6..=7).contains(&(exponent + 1 - digits)) {
        return number.to_string();
    }
    format!("{mantissa}e{exponent:+}")
}

pub(crate) fn trim_fraction(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// Adds two floats for `INCRBYFLOAT`; `None` if the sum is not finite. Both must be valid for [`parse_f64`].
///
/// Redis adds in `long double`, which differs between platforms. Decimal arithmetic gives the sums that its users expect, such as
/// 0.1 + 0.2 = 0.3, on all of them.
pub(crate) fn add_decimals(left: &[u8], right: &[u8], notation: Notation) -> Option<String> {
    // Earlier versions kept all the places of a number that rounds to 0.
    let is_tiny = |text| notation == Notation::Shortest && parse_f64(text).is_some_and(|it| it.abs() < 1e-18);
    let fixed = |text| to_fixed_point(text).or_else(|| is_tiny(text).then_some(0));
    let exact = || fixed(left)?.checked_add(fixed(right)?);
    if let Some(sum) = exact() {
        let (unit, magnitude) = (10_u128.pow(DECIMAL_PLACES), sum.unsigned_abs());
        let sign = if sum < 0 { "-" } else { "" };
        return Some(
            trim_fraction(&format!("{sign}{}.{:017}", magnitude / unit, magnitude % unit)).to_owned(),
        );
    }
    let sum = parse_f64(left)? + parse_f64(right)?;
    sum.is_finite().then(|| sum.to_string())
}

fn to_fixed_point(text: &[u8]) -> Option<i128> {
    let text = std::str::from_utf8(text).ok()?;
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    let shift = i64::from(exponent.parse::<i32>().ok()?) + i64::from(DECIMAL_PLACES) - fraction.len() as i64;
    let scale = 10_i128.checked_pow(u32::try_from(shift.unsigned_abs()).ok()?)?;
    if shift >= 0 {
        digits.checked_mul(scale)
    } else {
        Some(digits.checked_add(digits.signum() * (scale / 2))? / scale)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_integers_are_read() {
        assert_eq!(parse_i64(b"-9223372036854775808"), Some(i64::MIN));
        for text in ["", "-", "-0", "+1", "01", " 1", "1 ", "9223372036854775808"] {
            assert_eq!(parse_i64(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn scores_print_with_the_fewest_digits() {
        for (number, text) in [
            (19.99, "19.99"),
            (-0.0, "0"),
            (0.1 + 0.2, "0.30000000000000004"),
            (0.001_234_567_8, "0.0012345678"),
            (0.000_123_4, "1.234e-4"),
            (1e-6, "0.000001"),
            (-1e-7, "-1e-7"),
            (12_345.678_901, "12345.678901"),
            (12_345.678_901_2, "1.23456789012e+4"),
            (4e18, "4000000000000000000"),
            (5e18, "5e+18"),
            (1.234_567_890_123e19, "12345678901230000000"),
            (1.234_567_890_12e19, "1.23456789012e+19"),
            (f64::MAX, "1.7976931348623157e+308"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(Notation::Shortest.format(number), text);
        }
    }

    #[test]
    fn scores_of_earlier_versions_print_with_17_digits() {
        let printed = [0.1, 3.0, -1.5, 1e17, 1e-5, f64::NEG_INFINITY].map(|it| Notation::Legacy.format(it));
        assert_eq!(printed, ["0.10000000000000001", "3", "-1.5", "1e+17", "1.0000000000000001e-05", "-inf"]);
    }

    #[test]
    fn decimal_sums_are_exact() {
        assert_eq!(add_decimals(b"0.1", b"0.2", Notation::Shortest).unwrap(), "0.3");
        assert_eq!(add_decimals(b"5.0e3", b"-5200", Notation::Shortest).unwrap(), "-200");
        assert_eq!(add_decimals(b"1", b"inf", Notation::Shortest), None);
    }
}
