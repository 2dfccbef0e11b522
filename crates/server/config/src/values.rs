//! Booleans, integers and durations as Go's `flag` package spells them.

use std::time::Duration;

/// `strconv.ParseBool`, in any case.
pub fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        _ => None,
    }
}

/// `strconv.ParseInt` with base 0: `0x10`, `0o20`, `020`, `0b1`, `1_000`. Also `8e+09`, which Helm and JSON encoders
/// make of large numbers.
pub fn integer(text: &str) -> Option<i128> {
    let text = text.trim().to_ascii_lowercase();
    let (sign, number) = split_sign(&text);
    if !number.starts_with(|c: char| c.is_ascii_digit()) || number.contains("__") || number.ends_with('_') {
        return None;
    }
    let number = number.replace('_', "");
    let (digits, radix) = match number.split_at_checked(2) {
        Some(("0x", digits)) => (digits, 16),
        Some(("0o", digits)) => (digits, 8),
        Some(("0b", digits)) => (digits, 2),
        _ if number.contains('e') || number.ends_with(".0") => {
            return whole(&number).map(|whole| sign * whole);
        }
        _ if number.starts_with('0') && !number.contains(['8', '9']) => (&*number, 8),
        _ => (&*number, 10),
    };
    let is_digits = digits.chars().all(|c| c.is_digit(radix));
    i128::from_str_radix(digits, radix).ok().filter(|_| is_digits).map(|number| sign * number)
}

fn whole(number: &str) -> Option<i128> {
    /// Above this, a float no longer holds every integer.
    const EXACT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    let number: f64 = number.parse().ok()?;
    (number.fract() == 0.0 && number <= EXACT_MAX).then_some(number as i128)
}

/// `time.ParseDuration`: `300ms`, `1.5h`, `2h45m`, `0`. A negative duration turns things off in etcd, so it is zero
/// here. Longer units such as `5min` and `1d` are read too.
pub fn duration(text: &str) -> Option<Duration> {
    let (sign, text) = split_sign(text.trim());
    let duration = go_duration(text).or_else(|| humantime::parse_duration(text).ok())?;
    // Go's limit, about 292 years, which can be added to any point in time.
    i64::try_from(duration.as_nanos()).ok()?;
    Some(if sign < 0 { Duration::ZERO } else { duration })
}

fn go_duration(mut text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut nanos = 0.0;
    loop {
        let (number, rest) = text.split_at(text.find(|c| !is_numeric(c))?);
        let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        let unit_nanos = match unit {
            "ns" => 1.0,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            _ => return None,
        };
        nanos += number.parse::<f64>().ok()? * unit_nanos;
        if rest.is_empty() {
            return Some(Duration::from_nanos(nanos.round() as u64));
        }
        text = rest;
    }
}

fn split_sign(text: &str) -> (i128, &str) {
    match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    }
}

/// The items of a comma-separated list, without surrounding spaces and empty items.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans() {
        assert!(["1", "t", "T", "true", "True", "TRUE"].iter().all(|text| boolean(text) == Some(true)));
        assert!(["0", "f", "F", "false", "False", "FALSE"].iter().all(|text| boolean(text) == Some(false)));
        assert!(["yes", "2", ""].iter().all(|text| boolean(text).is_none()));
    }

    #[test]
    fn integers() {
        for text in [
            "1000",
            "+1000",
            " 1000 ",
            "1_000",
            "0x3E8",
            "0o1750",
            "01750",
            "0b1111101000",
            "1e+03",
            "1000.0",
        ] {
            assert_eq!(integer(text), Some(1000), "{text}");
        }
        assert_eq!([integer("-1"), integer("0"), integer("09")], [Some(-1), Some(0), Some(9)]);
        for text in
            ["", "-", "--1", "0x", "0x-1", "1.5", "1.000", "1,000", "1e-1", "1e99", "_1", "1__0", "1s", "0é"]
        {
            assert_eq!(integer(text), None, "{text}");
        }
    }

    #[test]
    fn durations() {
        let millis = |text| duration(text).map(|duration| duration.as_millis());
        for text in ["90m", "1.5h", "1h30m", "+5400s", ".5h1h", "5400000000\u{b5}s", "1h 30min"] {
            assert_eq!(millis(text), Some(5_400_000), "{text}");
        }
        assert_eq!([millis("0"), millis("-1s"), millis("0.3s")], [Some(0), Some(0), Some(300)]);
        for text in ["", "5", "h", "1.2.3s", "1x", "9999999h", "999years"] {
            assert_eq!(millis(text), None, "{text}");
        }
    }

    #[test]
    fn lists() {
        assert_eq!(list(" a, b,,c ,").collect::<Vec<_>>(), ["a", "b", "c"]);
    }
}
