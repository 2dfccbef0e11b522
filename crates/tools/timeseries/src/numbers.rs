//! Reads numbers with a decimal point or comma, thousands separators, and a unit.

use anomaly_core::VALUE_MAX;
use clap::ValueEnum;

/// What stands before the fraction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DecimalMark {
    /// 1,234.5
    Point,
    /// 1.234,5
    Comma,
}

pub const DECIMAL_MARKS: [DecimalMark; 2] = [DecimalMark::Point, DecimalMark::Comma];
/// Cells that mean "not measured", in lower case.
const GAPS: [&str; 12] =
    ["", "-", "na", "n/a", "#n/a", "nan", "null", "none", "undefined", "no data", "–", "—"];
const INFINITIES: [&str; 3] = ["inf", "infinity", "∞"];
const CURRENCIES: [char; 5] = ['$', '€', '£', '¥', '₹'];

/// A number and its unit, which may be empty.
#[derive(Debug)]
pub struct Quantity {
    /// NaN for a gap.
    pub value: f64,
    pub unit: String,
}

/// Gaps are equal.
impl PartialEq for Quantity {
    fn eq(&self, other: &Quantity) -> bool {
        self.value.to_bits() == other.value.to_bits() && self.unit == other.unit
    }
}

pub fn is_gap(text: &str) -> bool {
    GAPS.iter().any(|gap| text.eq_ignore_ascii_case(gap))
}

pub fn is_quantity(text: &str) -> bool {
    DECIMAL_MARKS.iter().any(|mark| quantity(text, *mark).is_some())
}

/// Reads `1.5`, `40%`, `12 ms`, `-$3`, or an accountant's negative `(3)` or `3-`.
pub fn quantity(text: &str, mark: DecimalMark) -> Option<Quantity> {
    let is_infinite =
        || INFINITIES.iter().any(|word| text.trim_start_matches(['+', '-']).eq_ignore_ascii_case(word));
    if let Some(value) = parse(text, mark).or_else(|| is_infinite().then_some(f64::INFINITY)) {
        return Some(Quantity { value, unit: String::new() });
    }
    let negated = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).or(text.strip_suffix('-'));
    let (sign, text) = negated.map_or((1.0, text), |inner| (-1.0, inner));
    let (number, suffix) = text.split_at(text.rfind(|c: char| c.is_ascii_digit())? + 1);
    let suffix = suffix.trim();
    if suffix.starts_with(|c: char| c.is_ascii_punctuation() && !"%$/".contains(c)) {
        return None;
    }
    let (before, digits) = number.split_at(number.find(|c: char| c.is_ascii_digit())?);
    let currency: String = before.matches(CURRENCIES).collect();
    let value = parse(&format!("{}{digits}", before.replace(CURRENCIES, "").trim()), mark)?;
    Some(Quantity { value: sign * value, unit: format!("{suffix}{currency}") })
}

/// Reads a number; a gap is NaN.
pub fn parse(text: &str, mark: DecimalMark) -> Option<f64> {
    if is_gap(text) {
        return Some(f64::NAN);
    }
    if let Some(value) =
        text.parse::<f64>().ok().filter(|_| mark == DecimalMark::Point || !text.contains('.'))
    {
        return (value.abs() <= VALUE_MAX).then_some(value);
    }
    let (decimal, other) = match mark {
        DecimalMark::Point => ('.', ','),
        DecimalMark::Comma => (',', '.'),
    };
    let text = text.replace('\u{2212}', "-");
    let (whole, fraction) = text.split_once(decimal).unwrap_or((&text, ""));
    let groups: Vec<&str> = whole.split([other, ' ', '\'', '’', '\u{a0}', '\u{202f}']).collect();
    if let [first, rest @ ..] = &groups[..]
        && !rest.is_empty()
    {
        let first = first.trim_start_matches(['-', '+']);
        if !(1..=3).contains(&first.len())
            || first.starts_with('0')
            || rest.iter().any(|group| group.len() != 3)
        {
            return None;
        }
    }
    let point = if fraction.is_empty() { "" } else { "." };
    let value: f64 = format!("{}{point}{fraction}", groups.concat()).parse().ok()?;
    (value.abs() <= VALUE_MAX).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::DecimalMark::{Comma, Point};
    use super::*;

    #[test]
    fn a_separator_of_thousands_must_stand_between_groups_of_three() {
        for (text, with_point, with_comma) in [
            ("1.5", Some(1.5), None),
            ("-0,125", None, Some(-0.125)),
            ("1,234", Some(1234.0), Some(1.234)),
            ("1.234,5", None, Some(1234.5)),
            ("1 234", Some(1234.0), Some(1234.0)),
            ("1e3", Some(1000.0), Some(1000.0)),
            ("inf", None, None),
        ] {
            assert_eq!((parse(text, Point), parse(text, Comma)), (with_point, with_comma), "{text}");
        }
    }
}
