//! Times as operators write and read them. Inside the archive a time is milliseconds since 1970.

use std::time::{Duration, SystemTime};

/// Reads RFC 3339, `10m ago`, or `now`.
///
/// # Errors
/// Says what is expected.
pub fn parse(text: &str, now_ms: i64) -> Result<i64, String> {
    let text = text.trim();
    let parsed = match text.strip_suffix("ago") {
        _ if text == "now" => Some(now_ms),
        Some(duration) => {
            humantime::parse_duration(duration.trim()).ok().map(|ago| now_ms.saturating_sub(millis(ago)))
        }
        None => chrono::DateTime::parse_from_rfc3339(text).ok().map(|time| time.timestamp_millis()),
    };
    let expected = "expected a time with its zone, such as 2027-01-31T12:00:00Z or 2027-01-31T13:00:00+01:00, or \"10m ago\"";
    parsed.filter(|ms| *ms >= 0).ok_or_else(|| expected.to_owned())
}

/// RFC 3339 in UTC, with milliseconds.
pub fn format(ms: i64) -> String {
    const YEAR_9999_MS: i64 = 253_402_300_799_999;
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(ms.clamp(0, YEAR_9999_MS).cast_unsigned());
    humantime::format_rfc3339_millis(time).to_string()
}

/// The time now: in a member, the one that the cluster agrees on.
pub fn now_ms() -> i64 {
    node::cluster_time::now().0
}

/// A duration in the unit of these times.
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_with_their_zones() {
        const NOON: i64 = 1_801_396_800_000;
        for text in [
            "2027-01-31T12:00:00Z",
            " 2027-01-31 13:00:00+01:00",
            "2027-01-31t06:30:00.000-05:30",
            "10m ago",
            "9m 60s ago",
        ] {
            assert_eq!(parse(text, NOON + 600_000), Ok(NOON), "{text}");
        }
        assert_eq!(parse(&format(NOON + 7), 0), Ok(NOON + 7));
        for text in ["", "2027-01-31T12:00:00", "10m", "ago", "yesterday", "1000years ago"] {
            assert!(parse(text, NOON).is_err(), "{text}");
        }
    }
}
