//! Durations on the command line. Every option takes a unit, and a bare number.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use clap::builder::TypedValueParser;

/// Parses `250ms`, `1h30m`, or a number of seconds.
pub fn parse(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(&with_unit(text))
        .map_err(|_| "expected seconds or a duration with a unit, such as 30, 250ms or 1h30m".to_owned())
}

/// Like [`parse`], for etcd's options whose bare numbers are milliseconds.
pub fn parse_millis(text: &str) -> Result<Duration, String> {
    let duration = text.parse().map(Duration::from_millis).or_else(|_| humantime::parse_duration(text));
    duration.map_err(|_| "expected milliseconds or a duration with a unit, such as 100 or 1s".to_owned())
}

/// Appends `s` to a bare number. Zero needs no unit.
pub fn with_unit(text: &str) -> String {
    let is_bare = text.parse::<f64>().is_ok_and(f64::is_finite) && text != "0";
    if is_bare { format!("{text}s") } else { text.to_owned() }
}

/// A parser for durations that an API carries as whole seconds in `range`.
pub fn seconds<T>(range: RangeInclusive<T>) -> impl TypedValueParser<Value = T>
where
    T: FromStr + TryFrom<u64> + PartialOrd + Display + Clone + Send + Sync + 'static,
{
    move |text: &str| -> Result<T, String> {
        let seconds = match text.parse::<T>() {
            Ok(seconds) => Some(seconds),
            Err(_) => T::try_from(whole_seconds(text)?).ok(),
        };
        match seconds {
            Some(seconds) if range.contains(&seconds) => Ok(seconds),
            Some(seconds) if seconds < *range.start() => Err(format!("must be at least {}s", range.start())),
            _ => Err(format!("must be at most {}s", range.end())),
        }
    }
}

fn whole_seconds(text: &str) -> Result<u64, String> {
    let duration = parse(text)?;
    if duration.subsec_nanos() != 0 {
        return Err("must be a whole number of seconds".to_owned());
    }
    Ok(duration.as_secs())
}
