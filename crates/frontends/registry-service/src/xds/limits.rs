//! The timeouts and upgrades of a service behind Envoy. They come from its metadata, and mean what a gateway route's fields mean.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use service_kit::go_duration;

/// The gateway's defaults.
const TIMEOUT: Duration = Duration::from_secs(300);
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Envoy has no wildcard, and refuses an upgrade that a route does not name.
const UPGRADES: &str = "websocket,spdy/3.1";
/// They would open a tunnel past the routes.
const BARRED_UPGRADES: [&str; 5] = ["connect", "h2c", "h2", "http", "tls"];
/// Envoy counts in milliseconds, and rejects all routes or clusters if one of them has a value out of range.
const DURATION_MIN: Duration = Duration::from_millis(1);
const DURATION_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

type Meta = BTreeMap<String, String>;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub is_http2: bool,
    /// Until the response headers. Zero means no limit, as for `idle_timeout`.
    pub timeout: Duration,
    pub idle_timeout: Duration,
    pub connect_timeout: Duration,
    /// In lower case.
    pub upgrades: BTreeSet<String>,
}

impl Limits {
    /// Refuses a registration with an invalid value.
    pub fn check(meta: &Meta) -> Result<(), String> {
        Limits::read(meta).1.map_or(Ok(()), Err)
    }

    /// An invalid value, which an earlier release may have stored, leaves the default.
    pub fn of(meta: &Meta) -> Limits {
        Limits::read(meta).0
    }

    fn read(meta: &Meta) -> (Limits, Option<String>) {
        let mut error = None;
        let mut duration = |key: &str, default: Duration, allows_zero: bool| {
            let Some(text) = meta.get(key) else { return default };
            let is_valid =
                |it: &Duration| (DURATION_MIN..=DURATION_MAX).contains(it) || (allows_zero && it.is_zero());
            go_duration(text).filter(is_valid).unwrap_or_else(|| {
                error =
                    Some(format!("{key}: {text:?} is not a duration such as \"10s\", from 1 ms to 30 days"));
                default
            })
        };
        let is_http2 = meta.get("protocol").is_some_and(|protocol| protocol == "grpc" || protocol == "http2");
        // A gRPC stream may send its headers only with its first message.
        let timeout = duration("envoy_timeout", if is_http2 { Duration::ZERO } else { TIMEOUT }, true);
        let idle_timeout = duration("envoy_idle_timeout", IDLE_TIMEOUT, true);
        let connect_timeout = duration("envoy_connect_timeout", CONNECT_TIMEOUT, false);
        let text = meta.get("envoy_upgrades").map_or(UPGRADES, String::as_str);
        let upgrades = upgrades(text).unwrap_or_else(|| {
            error = Some(format!(
                "envoy_upgrades: {text:?} is not \"none\", or a list of allowed upgrades such as {UPGRADES:?}"
            ));
            UPGRADES.split(',').map(str::to_owned).collect()
        });
        (Limits { is_http2, timeout, idle_timeout, connect_timeout, upgrades }, error)
    }
}

fn upgrades(text: &str) -> Option<BTreeSet<String>> {
    let protocol = |name: &str| {
        let name = name.trim().to_ascii_lowercase();
        let is_token = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./+".contains(&byte));
        let family = name.split(['/', '-']).next().unwrap_or_default();
        let is_allowed =
            is_token && !["", "all", "none"].contains(&family) && !BARRED_UPGRADES.contains(&family);
        is_allowed.then_some(name)
    };
    if text.trim().eq_ignore_ascii_case("none") {
        Some(BTreeSet::new())
    } else {
        text.split(',').map(protocol).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_replaces_the_defaults() {
        let limits = Limits::of(&meta(&[
            ("envoy_timeout", "1m30s"),
            ("envoy_idle_timeout", "0"),
            ("envoy_upgrades", "WebSocket, derp,websocket"),
        ]));
        assert_eq!(
            (limits.timeout.as_secs(), limits.idle_timeout.as_secs(), limits.connect_timeout.as_secs()),
            (90, 0, 2)
        );
        assert_eq!(Vec::from_iter(limits.upgrades), ["derp", "websocket"]);
        assert!(Limits::of(&meta(&[("envoy_upgrades", "none")])).upgrades.is_empty());
        assert_eq!(Limits::of(&meta(&[("protocol", "grpc")])).timeout, Duration::ZERO);
    }

    #[test]
    fn an_invalid_value_is_refused_and_never_reaches_envoy() {
        for pair in [
            ("envoy_timeout", "30"),
            ("envoy_idle_timeout", "9000h"),
            ("envoy_connect_timeout", "0"),
            ("envoy_upgrades", "websocket,"),
            ("envoy_upgrades", "CONNECT"),
            ("envoy_upgrades", "all"),
        ] {
            assert!(Limits::check(&meta(&[pair])).unwrap_err().starts_with(pair.0));
            assert_eq!(Limits::of(&meta(&[pair])), Limits::of(&Meta::new()));
        }
    }

    fn meta(pairs: &[(&str, &str)]) -> Meta {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }
}
