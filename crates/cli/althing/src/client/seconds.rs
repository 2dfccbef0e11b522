//! Options that take a bare number of seconds, as etcdctl's do.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use clap::builder::TypedValueParser;

/// A parser of whole seconds in `range`. Other options need a unit, so its error says that these take none.
pub fn parser<T>(range: RangeInclusive<T>) -> impl TypedValueParser<Value = T>
where
    T: FromStr + PartialOrd + Display + Clone + Send + Sync + 'static,
{
    move |text: &str| match text.parse() {
        Ok(seconds) if range.contains(&seconds) => Ok(seconds),
        Ok(seconds) if seconds < *range.start() => Err(format!("must be at least {}", range.start())),
        Ok(_) => Err(format!("must be at most {}", range.end())),
        Err(_) => Err("expected whole seconds without a unit, such as 30".to_owned()),
    }
}
