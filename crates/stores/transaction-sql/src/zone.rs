//! Time zones in the text of a timestamp. Both kinds of database drop one without an error where a type has none.

use std::time::{Duration, SystemTime};

/// The last second that MySQL and MariaDB can convert between zones: 2038-01-19T03:14:07Z.
const CONVERTIBLE_MAX: Duration = Duration::from_secs(i32::MAX as u64);

/// A time, split before its zone.
pub struct Zoned<'t> {
    local: &'t str,
    zone: &'t str,
}

impl<'t> Zoned<'t> {
    /// `None` unless an offset or the name of a zone follows a time of day.
    pub fn parse(text: &'t str) -> Option<Zoned<'t>> {
        let colon = text.find(':').filter(|at| text[..*at].ends_with(|c: char| c.is_ascii_digit()))?;
        let (local, rest) =
            text.split_at(colon + text[colon..].find(|c: char| !c.is_ascii_digit() && !":.".contains(c))?);
        let is_no_zone =
            |word: &&str| ["AM", "PM", "BC", "AD"].iter().any(|other| word.eq_ignore_ascii_case(other));
        let zone = rest.split_whitespace().find(|word| !is_no_zone(word))?;
        zone.starts_with(|c: char| c.is_ascii_alphabetic() || "+-".contains(c))
            .then_some(Zoned { local: local.trim(), zone })
    }

    pub fn is_utc(&self) -> bool {
        self.offset_minutes() == Some(0)
    }

    /// The same instant in UTC, as MySQL and MariaDB read it.
    pub fn in_utc(&self) -> Result<String, &'static str> {
        let minutes = self.offset_minutes().ok_or("its zone must be Z or an offset such as +09:00")?;
        let offset = Duration::from_secs(u64::from(minutes.unsigned_abs()) * 60);
        let seconds = if self.local.matches(':').count() == 1 { ":00" } else { "" };
        let local = humantime::parse_rfc3339_weak(&format!("{}{seconds}", self.local)).ok();
        let utc = local.map(|local| if minutes < 0 { local + offset } else { local - offset });
        let is_convertible = |utc: &SystemTime| {
            utc.duration_since(SystemTime::UNIX_EPOCH)
                .is_ok_and(|it| it.as_secs() > 0 && it <= CONVERTIBLE_MAX)
        };
        let utc = utc
            .filter(is_convertible)
            .ok_or("a time with a zone must be in ISO 8601, and between 1970 and 2038")?;
        Ok(humantime::format_rfc3339_micros(utc).to_string().replace('T', " ").replace('Z', ""))
    }

    fn offset_minutes(&self) -> Option<i32> {
        if ["Z", "UTC", "GMT"].iter().any(|name| self.zone.eq_ignore_ascii_case(name)) {
            return Some(0);
        }
        let digits = self
            .zone
            .strip_prefix(['+', '-'])
            .filter(|rest| rest.bytes().all(|byte| byte.is_ascii_digit() || byte == b':'))?;
        let (hours, minutes) = digits.split_once(':').unwrap_or_else(|| digits.split_at(digits.len().min(2)));
        let (hours, minutes): (u8, u8) =
            (hours.parse().ok()?, if minutes.is_empty() { 0 } else { minutes.parse().ok()? });
        let sign = if self.zone.starts_with('-') { -1 } else { 1 };
        (hours < 24 && minutes < 60).then_some(sign * (i32::from(hours) * 60 + i32::from(minutes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_offset_gives_the_same_instant() {
        for text in [
            "2026-03-01T09:00:00+09:00",
            "2026-03-01 09:00 +09",
            "2026-02-28T18:30:00.0-0530",
            "2026-03-01T00:00:00Z",
        ] {
            assert_eq!(
                Zoned::parse(text).unwrap().in_utc().as_deref(),
                Ok("2026-03-01 00:00:00.000000"),
                "{text}"
            );
        }
        for text in [
            "2026-03-01 09:00 Asia/Tokyo",
            "2026-02-30T09:00:00Z",
            "9999-12-31T00:00:00Z",
            "2026-03-01T09:00:00+9é",
        ] {
            assert!(Zoned::parse(text).unwrap().in_utc().is_err(), "{text}");
        }
        for text in [
            "2026-03-01",
            "2026-03-01T09:00:00.5",
            "0001-01-01 09:00 PM BC",
            "Sun Mar 1 09:00:00 2026",
            "note: Z",
        ] {
            assert!(Zoned::parse(text).is_none(), "{text}");
        }
    }
}
