//! `Cache-Control` (RFC 9111 §5.2).

use std::time::Duration;

use http::{HeaderMap, header};

use crate::message::elements;

/// What a larger number of seconds counts as (§1.2.2).
const SECONDS_MAX: u64 = 1 << 31;

/// The directives that a shared cache which never serves stale responses has to know.
///
/// `private` and `no-cache` with field names count as their plain forms, which the RFC allows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Directives {
    pub(super) no_store: bool,
    pub(super) no_cache: bool,
    pub(super) private: bool,
    pub(super) public: bool,
    pub(super) must_revalidate: bool,
    pub(crate) only_if_cached: bool,
    pub(super) max_age: Option<Duration>,
    pub(super) s_maxage: Option<Duration>,
    pub(super) min_fresh: Option<Duration>,
}

impl Directives {
    pub(crate) fn of_request(headers: &HeaderMap) -> Directives {
        let mut directives = Directives::parse(headers);
        directives.no_cache |= !headers.contains_key(header::CACHE_CONTROL)
            && elements(headers, header::PRAGMA).any(|pragma| pragma.eq_ignore_ascii_case("no-cache"));
        directives
    }

    /// Whether a request could use the response to another, and the reverse.
    pub(crate) fn allow_sharing(&self) -> bool {
        !(self.no_cache || self.no_store || self.max_age == Some(Duration::ZERO))
    }

    pub(super) fn parse(headers: &HeaderMap) -> Directives {
        let (mut found, mut is_quoted) = (Directives::default(), false);
        for element in elements(headers, header::CACHE_CONTROL) {
            // What follows a comma within quotes may forbid, but never allow.
            let permits = !is_quoted;
            is_quoted ^= element.matches('"').count() % 2 == 1;
            let (name, value) = element.split_once('=').unwrap_or((element, ""));
            // An invalid number counts as 0, and of two the smaller counts: both make a response stale sooner.
            let lower = |old: Option<Duration>| {
                let new = seconds(value.trim_matches('"')).unwrap_or_default();
                Some(old.map_or(new, |old| old.min(new)))
            };
            match name.trim_end().to_ascii_lowercase().as_str() {
                "no-store" => found.no_store = true,
                "no-cache" => found.no_cache = true,
                "private" => found.private = true,
                "only-if-cached" => found.only_if_cached = true,
                "min-fresh" => found.min_fresh = lower(found.min_fresh),
                "public" if permits => found.public = true,
                "must-revalidate" if permits => found.must_revalidate = true,
                "max-age" if permits => found.max_age = lower(found.max_age),
                "s-maxage" if permits => found.s_maxage = lower(found.s_maxage),
                _ => {}
            }
        }
        found
    }
}

pub(super) fn seconds(text: &str) -> Option<Duration> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| Duration::from_secs(text.parse().unwrap_or(SECONDS_MAX).min(SECONDS_MAX)))
}
