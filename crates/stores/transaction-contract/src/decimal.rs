//! Decimal numbers as text, to tell whether a type can hold one exactly.

use std::fmt::LowerExp;
use std::str::FromStr;

/// `digits` × 10^`exponent`, without leading or trailing zeros, so that equal numbers compare equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct Decimal {
    is_negative: bool,
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// Takes an optional sign, point and exponent.
    pub fn parse(text: &str) -> Option<Decimal> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = || whole.chars().chain(fraction.chars());
        if all().next().is_none() || !all().all(|c| c.is_ascii_digit()) {
            return None;
        }
        let padded: String = all().skip_while(|c| *c == '0').collect();
        let digits = padded.trim_end_matches('0').to_owned();
        let exponent = i64::from(exponent.parse::<i32>().ok()?) + (padded.len() - digits.len()) as i64
            - fraction.len() as i64;
        if digits.is_empty() {
            return Some(Decimal::default());
        }
        Some(Decimal { is_negative: text.starts_with('-'), digits, exponent })
    }

    /// The digits that it needs after the point.
    pub fn scale(&self) -> usize {
        usize::try_from(-self.exponent).unwrap_or(0)
    }

    /// The digits that it needs before the point.
    pub fn whole_digits(&self) -> usize {
        usize::try_from(self.digits.len() as i64 + self.exponent).unwrap_or(0)
    }

    /// Without an exponent; `None` if that takes more than `digits_max` digits.
    pub fn plain(&self, digits_max: usize) -> Option<String> {
        let scale = self.scale();
        if self.whole_digits() + scale > digits_max {
            return None;
        }
        let zeros = "0".repeat(usize::try_from(self.exponent).unwrap_or(0));
        let mut text = format!("{:0>width$}{zeros}", self.digits, width = scale + 1);
        if scale > 0 {
            text.insert(text.len() - scale, '.');
        }
        Some(if self.is_negative { format!("-{text}") } else { text })
    }

    /// `None` if it has a fraction, or more than 38 digits.
    pub fn integer(&self) -> Option<i128> {
        self.plain(38)?.parse().ok()
    }

    /// The nearest float, if every digit can be read back from it.
    pub fn float<F: FromStr + LowerExp>(&self) -> Option<F> {
        /// No double has more significant digits.
        const DIGITS_MAX: usize = 767;
        let sign = if self.is_negative { "-" } else { "" };
        let float: F = format!("{sign}0{}e{}", self.digits, self.exponent).parse().ok()?;
        let is_same = |text: String| Decimal::parse(&text).as_ref() == Some(self);
        let places = self.digits.len().clamp(1, DIGITS_MAX) - 1;
        (is_same(format!("{float:e}")) || is_same(format!("{float:.places$e}"))).then_some(float)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_has_one_plain_form() {
        for (text, plain) in [
            ("1.50", "1.5"),
            ("-1e-7", "-0.0000001"),
            ("+12E2", "1200"),
            ("-0.0", "0"),
            (".5", "0.5"),
            ("007", "7"),
        ] {
            assert_eq!(Decimal::parse(text).unwrap().plain(65).as_deref(), Some(plain));
        }
        assert_eq!(Decimal::parse("1e999999999").unwrap().plain(65), None);
        for text in ["", ".", "-", "1e", "1.2.3", "1,5", " 1", "NaN", "--1"] {
            assert_eq!(Decimal::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_float_must_give_every_digit_back() {
        let double = |text| Decimal::parse(text).unwrap().float::<f64>();
        assert_eq!(
            [double("0.1"), double("0.10000000000000001"), double("0")],
            [Some(0.1), Some(0.1), Some(0.0)]
        );
        assert_eq!([double("9007199254740993"), double("1e400"), double("1e-400")], [None; 3]);
        assert_eq!(Decimal::parse("16777217").unwrap().float::<f32>(), None);
    }
}
