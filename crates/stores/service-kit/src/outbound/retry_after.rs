//! The header `Retry-After` (RFC 9110, section 10.2.3).

use std::time::{Duration, SystemTime};

use http::{HeaderMap, header};

/// Keeps sums with a time from overflowing.
const DELAY_MAX: Duration = Duration::from_secs(u32::MAX as u64);

/// How long a response asks its client to wait; `None` if it does not say, or the header is malformed.
///
/// A date is compared with the response's `Date` if it has one, so that the clocks need not agree.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: header::HeaderName| Some(headers.get(name)?.to_str().ok()?.trim());
    let asked = text(header::RETRY_AFTER).filter(|asked| !asked.is_empty())?;
    let delay = if asked.bytes().all(|byte| byte.is_ascii_digit()) {
        asked.parse().map_or(DELAY_MAX, Duration::from_secs)
    } else {
        let sent = text(header::DATE).and_then(|date| httpdate::parse_http_date(date).ok());
        let until = httpdate::parse_http_date(asked).ok()?;
        until.duration_since(sent.unwrap_or_else(SystemTime::now)).unwrap_or_default()
    };
    Some(delay.min(DELAY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_seconds_or_a_date_by_the_servers_clock() {
        for (text, seconds) in [
            ("3600", Some(3600)),
            ("99999999999999999999999", Some(DELAY_MAX.as_secs())),
            ("Sat, 01 Jan 2000 12:02:00 GMT", Some(120)),
            ("Sat, 01 Jan 2000 11:00:00 GMT", Some(0)),
            ("", None),
            ("-5", None),
            ("soon", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::DATE, "Sat, 01 Jan 2000 12:00:00 GMT".parse().unwrap());
            headers.insert(header::RETRY_AFTER, text.parse().unwrap());
            assert_eq!(retry_after(&headers), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
