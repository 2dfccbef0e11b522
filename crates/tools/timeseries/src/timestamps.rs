//! Reads dates and times as programs and spreadsheets write them.

use clap::ValueEnum;
use time::{Date, Month, PrimitiveDateTime, Time};

use crate::numbers::{self, DECIMAL_MARKS};

/// Which comes first in a date that ends with its year.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DateOrder {
    /// 31/12/2024
    DayFirst,
    /// 12/31/2024
    MonthFirst,
}

pub const DATE_ORDERS: [DateOrder; 2] = [DateOrder::DayFirst, DateOrder::MonthFirst];
pub const MICROS_PER_SECOND: i64 = 1_000_000;
/// The usual names of a column of timestamps.
const COLUMN_NAMES: [&str; 7] = ["timestamp", "time", "date", "datetime", "ts", "_time", "@timestamp"];
const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
/// A number in this range is a spreadsheet's count of days (1954 to 2119).
const SERIAL_DAYS: std::ops::Range<f64> = 20_000.0..80_000.0;
/// A column with only whole numbers in this range has years.
const YEARS: std::ops::Range<i32> = 1500..2200;
/// 1970-01-01 in that count.
const SERIAL_EPOCH: f64 = 25_569.0;
/// A Unix time above this (the year 5138) is in a finer unit than seconds.
const UNIX_SECONDS_MAX: f64 = 1e11;

pub fn is_column_name(text: &str) -> bool {
    COLUMN_NAMES.iter().any(|name| text.eq_ignore_ascii_case(name))
}

/// Whether it can be read as a time, which any number can.
pub fn is_time(text: &str) -> bool {
    DATE_ORDERS.iter().any(|order| parse(text, *order).is_some())
}

/// Whether it is a date without a day, such as `March 2024`, which may also be a sheet's title.
pub fn is_month(text: &str) -> bool {
    is_date(text) && text.split([' ', '-', '/', '.']).count() == 2 && !text.contains(':')
}

/// Whether it is a time, and cannot be a number.
pub fn is_date(text: &str) -> bool {
    is_time(text) && DECIMAL_MARKS.iter().all(|mark| numbers::parse(text, *mark).is_none())
}

/// Microseconds since 1970. A time without a zone counts as UTC.
pub fn parse(text: &str, order: DateOrder) -> Option<i64> {
    let is_compact_date =
        text.len() == 8 && (text.starts_with("19") || text.starts_with("20")) && !text.contains(['.', ',']);
    if let Some(number) = number(text).filter(|_| !is_compact_date) {
        return Some(of_unix_time(number));
    }
    let text = text.to_ascii_lowercase();
    let time_starts =
        text.find(':').map(|colon| text[..colon].trim_end_matches(|c: char| c.is_ascii_digit()).len());
    let (date, time) = text.split_at(time_starts.unwrap_or(text.len()));
    let (time, offset_seconds) = if time.is_empty() { (Time::MIDNIGHT, 0) } else { parse_time(time)? };
    let date = parse_date(date.strip_suffix('t').filter(|_| time_starts.is_some()).unwrap_or(date), order)?;
    let seconds = PrimitiveDateTime::new(date, time).assume_utc().unix_timestamp() - offset_seconds;
    seconds.checked_mul(MICROS_PER_SECOND)?.checked_add(time.microsecond().into())
}

/// Microseconds since 1970, if it can be a spreadsheet's count of days.
pub fn serial_day(text: &str) -> Option<i64> {
    let days = number(text).filter(|days| SERIAL_DAYS.contains(days))?;
    Some(((days - SERIAL_EPOCH) * 86_400.0).round() as i64 * MICROS_PER_SECOND)
}

/// Microseconds since 1970, if it can be a year, or a month such as `202401`.
pub fn year_or_month(text: &str) -> Option<i64> {
    let number: i32 = text.parse().ok()?;
    let (year, month) =
        if YEARS.contains(&(number / 100)) { (number / 100, number % 100) } else { (number, 1) };
    let date = Date::from_calendar_date(year, Month::try_from(month as u8).ok()?, 1).ok()?;
    YEARS.contains(&year).then(|| date.midnight().assume_utc().unix_timestamp() * MICROS_PER_SECOND)
}

/// A time that is written as one number.
pub fn number(text: &str) -> Option<f64> {
    let number = if text.contains(',') { text.replace(',', ".").parse::<f64>() } else { text.parse() };
    number.ok().filter(|number| number.is_finite())
}

fn of_unix_time(mut number: f64) -> i64 {
    while number.abs() > UNIX_SECONDS_MAX {
        number /= 1000.0;
    }
    (number * MICROS_PER_SECOND as f64).round() as i64
}

fn parse_date(text: &str, order: DateOrder) -> Option<Date> {
    let (mut numbers, mut named_month) = (Vec::new(), None);
    for word in text.split([' ', '-', '/', '.', ',']).filter(|word| !word.is_empty()) {
        if let Some(month) = MONTHS.iter().position(|month| word.starts_with(month)) {
            named_month = Some(month as i32 + 1);
        } else if !WEEKDAYS.iter().any(|weekday| word.starts_with(weekday)) {
            let digits = ["st", "nd", "rd", "th"].iter().find_map(|suffix| word.strip_suffix(suffix));
            numbers.push(digits.unwrap_or(word).parse::<i32>().ok()?);
        }
    }
    let (year, month, day) = match (&numbers[..], named_month) {
        (&[year @ 1000..=9999, day], Some(month)) | (&[day, year], Some(month)) => (year, month, day),
        (&[year @ 1000..=9999, month, day], None) => (year, month, day),
        (&[day, month, year], None) if order == DateOrder::DayFirst || text.contains('.') => {
            (year, month, day)
        }
        (&[month, day, year], None) => (year, month, day),
        (&[year @ 1000..=9999], Some(month))
        | (&[year @ 1000..=9999, month] | &[month, year @ 1000..=9999], None)
            if !text.contains(',') =>
        {
            (year, month, 1)
        }
        (&[compact], None) => (compact / 10_000, compact / 100 % 100, compact % 100),
        _ => return None,
    };
    // POSIX's rule for two-digit years.
    let year = match year {
        0..69 => year + 2000,
        69..100 => year + 1900,
        _ => year,
    };
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    Date::from_calendar_date(year, month, u8::try_from(day).ok()?).ok()
}

/// The time of day, and the zone's offset in seconds.
fn parse_time(text: &str) -> Option<(Time, i64)> {
    let clock_ends = text.find(|c: char| !c.is_ascii_digit() && !":.,".contains(c)).unwrap_or(text.len());
    let (clock, suffix) = text.split_at(clock_ends);
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, ""));
    let micros = if fraction.is_empty() { 0 } else { format!("{fraction:0<6.6}").parse().ok()? };
    let mut parts = clock.split(':').map(|part| part.parse::<u8>().ok());
    let (hour, minute, second) = (parts.next()??, parts.next()??, parts.next().unwrap_or(Some(0))?);
    let (hour, offset_seconds) = match suffix.trim() {
        "" | "z" | "utc" | "gmt" => (hour, 0),
        "am" => (hour % 12, 0),
        "pm" => (hour % 12 + 12, 0),
        offset => (hour, parse_offset(offset)?),
    };
    Some((Time::from_hms_micro(hour, minute, second, micros).ok()?, offset_seconds))
}

/// `+02`, `+0200` or `+02:00`.
fn parse_offset(text: &str) -> Option<i64> {
    let digits = text.strip_prefix(['+', '-'])?.replace(':', "");
    let (hours, minutes) = digits.split_at_checked(2)?;
    let minutes = if minutes.is_empty() { 0 } else { minutes.parse::<u8>().ok()? };
    let seconds = i64::from(hours.parse::<u8>().ok()?) * 3600 + i64::from(minutes) * 60;
    Some(if text.starts_with('-') { -seconds } else { seconds })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_time_gives_the_same_instant() {
        for text in [
            "2024-03-01 15:00:00",
            "2024-03-01T16:30:00.25+01:30",
            "2024/3/1 15:00",
            "01.03.2024 15:00",
            "3/1/24 3:00 PM",
            "Fri, 01 Mar 2024 15:00:00 GMT",
            "March 1st, 2024 15:00",
            "1709305200",
            "1709305200000",
        ] {
            let seconds = parse(text, DateOrder::MonthFirst).map(|micros| micros / MICROS_PER_SECOND);
            assert_eq!(seconds, Some(1_709_305_200), "{text}");
        }
        for month in ["2024-10", "2024/10", "10/2024", "Oct 2024", "2024-Oct"] {
            assert_eq!(parse(month, DateOrder::DayFirst), Some(1_727_740_800 * MICROS_PER_SECOND), "{month}");
        }
        assert_eq!(serial_day("45352,625"), Some(1_709_305_200 * MICROS_PER_SECOND));
    }

    #[test]
    fn what_is_no_time_is_refused() {
        for text in ["", "timestamp", "2024-02-30", "2024-03-01 25:00", "2024-03-01 10:00 CET", "nan", "é:1"]
        {
            assert_eq!(parse(text, DateOrder::DayFirst), None, "{text}");
        }
    }
}
