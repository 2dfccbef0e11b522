//! Times as operators write and read them. Inside the archive a time is milliseconds since 1970.

use std::time::{Duration, SystemTime};

use recovery_core::archive::Label;
pub use recovery_core::archive::millis;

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

/// The same, with an optional `@N` for a time that the clock has shown more than once.
///
/// # Errors
/// Says what is expected.
pub fn parse_label(text: &str, now_ms: i64) -> Result<Label, String> {
    let Some((time, occurrence)) = text.rsplit_once('@') else { return parse(text, now_ms).map(Label::at) };
    let occurrence = occurrence.trim().parse().ok().filter(|occurrence| *occurrence > 0);
    let occurrence = Some(occurrence.ok_or("expected a number from 1 after the @")?);
    Ok(Label { wall_ms: parse(time, now_ms)?, occurrence })
}

/// What [`parse_label`] reads.
pub fn format_label(Label { wall_ms, occurrence }: Label) -> String {
    format(wall_ms) + &occurrence.map(|occurrence| format!("@{occurrence}")).unwrap_or_default()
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
        let second = Label { wall_ms: NOON, occurrence: Some(2) };
        assert_eq!(parse_label(&format_label(second), 0), Ok(second));
        assert!(parse_label("now@0", NOON).is_err());
        for text in ["", "2027-01-31T12:00:00", "10m", "ago", "yesterday", "1000years ago"] {
            assert!(parse(text, NOON).is_err(), "{text}");
        }
    }
}
