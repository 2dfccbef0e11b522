//! Booleans, integers and durations as Go's `flag` package spells them.

pub use service_kit::go_duration as duration;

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
