//! Parses the values of a route's fields. Each error is the reason, without the field's name.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderName, Uri};
use ipnet::IpNet;
use secret::SecretUrl;

use crate::{FixedBackend, KeySource, Place};

const NAME_BYTES_MAX: usize = 128;
const HOST_BYTES_MAX: usize = 253;
const PATH_BYTES_MAX: usize = 1024;
const DURATION_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
const WEIGHT_MAX: u32 = 1_000_000;
const RATE_MAX: u32 = 100_000_000;

/// Checks a route's name, which stands in URLs and metric labels.
///
/// # Errors
/// The rule that it breaks.
pub fn check_name(text: &str) -> Result<String, String> {
    let is_valid = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.len() <= NAME_BYTES_MAX
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if !is_valid {
        return Err(format!(
            "use 1 to {NAME_BYTES_MAX} letters, digits, '-', '.' and '_', beginning with a letter or digit"
        ));
    }
    Ok(text.to_owned())
}

/// A service's name or a tag.
pub(crate) fn label(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() > HOST_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!("use 1 to {HOST_BYTES_MAX} bytes without control characters"));
    }
    Ok(text.to_owned())
}

/// Checks a route's host, and returns it in its normal form.
///
/// # Errors
/// The rule that it breaks.
pub fn check_host(text: &str) -> Result<String, String> {
    if let Some(address) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        let address: std::net::Ipv6Addr =
            address.parse().map_err(|_| format!("{text:?} is not an IPv6 address"))?;
        return Ok(format!("[{address}]"));
    }
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_name =
        host.len() <= HOST_BYTES_MAX && host.strip_prefix("*.").unwrap_or(&host).split('.').all(is_label);
    if host != "*" && !is_name {
        return Err(format!(
            "{text:?} is not a host such as web.test or *.web.test (in ASCII, without scheme or port)"
        ));
    }
    Ok(host)
}

/// The same, but `.*` may also end a name.
///
/// # Errors
/// The rule that it breaks.
pub fn check_route_host(text: &str) -> Result<String, String> {
    let is_plain_name = |start: &&str| !start.starts_with(['*', '[']) && !start.ends_with('.');
    match text.strip_suffix(".*").filter(is_plain_name).map(check_host) {
        Some(Ok(start)) => Ok(format!("{start}.*")),
        _ => check_host(text),
    }
}

/// How the hosts begin that a pattern such as `web.*` matches.
pub fn host_prefix(pattern: &str) -> Option<&str> {
    pattern.strip_suffix('*').filter(|prefix| !prefix.is_empty())
}

pub(crate) fn server_name(text: &str) -> Result<String, String> {
    tls::rustls::pki_types::ServerName::try_from(text)
        .map_err(|_| format!("{text:?} is not a host name or address"))?;
    Ok(text.to_owned())
}

pub(crate) fn path(text: &str) -> Result<String, String> {
    if !text.starts_with('/') || text.len() > PATH_BYTES_MAX {
        return Err(format!("a path begins with '/' and has at most {PATH_BYTES_MAX} bytes"));
    }
    if let Some(bad) = text.chars().find(|c| !c.is_ascii_graphic() || "?#*".contains(*c)) {
        return Err(format!(
            "{bad:?} cannot be part of a prefix: percent-encode it, and use no query or wildcard"
        ));
    }
    let path = crate::path::normalize_path(text).ok_or("a path has no '.' or '..' segments")?;
    Ok(path.trim_end_matches('/').to_owned())
}

pub(crate) fn switch(text: &str) -> Result<bool, String> {
    one_of(text, &[("true", true), ("false", false)])
}

pub(crate) fn one_of<T: Copy>(text: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        format!("{text:?} is not one of {}", names.join(", "))
    })
}

pub(crate) fn number(text: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("{text:?} is not a whole number from {} to {}", range.start(), range.end()))
}

/// `None` for zero.
pub(crate) fn duration_or_off(text: &str) -> Result<Option<Duration>, String> {
    match humantime::parse_duration(text) {
        Ok(duration) if duration > DURATION_MAX => Err(format!("{text:?} is longer than 30 days")),
        Ok(duration) => Ok(Some(duration).filter(|duration| !duration.is_zero())),
        Err(_) => Err(format!("{text:?} is not a duration with a unit, such as 250ms, 15s or 1h")),
    }
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    duration_or_off(text)?.ok_or_else(|| "must be longer than 0".to_owned())
}

/// A count and its period.
pub(crate) fn rate(text: &str) -> Result<(u32, Duration), String> {
    let (count, unit) = text.split_once('/').unwrap_or((text, "s"));
    let seconds = match unit.trim() {
        "s" | "sec" | "second" => 1,
        "m" | "min" | "minute" => 60,
        "h" | "hour" => 3600,
        _ => return Err(format!("{text:?} is not a rate such as 100/s, 600/m or 1000/h")),
    };
    Ok((number(count.trim(), 1..=RATE_MAX)?, Duration::from_secs(seconds)))
}

pub(crate) fn key_source(text: &str) -> Result<KeySource, String> {
    // Cookie names are tokens, as header names are.
    let token = |name: &str| HeaderName::try_from(name).map_err(|_| format!("{name:?} is not a valid name"));
    match text.split_once(':') {
        Some(("header", name)) => token(name).map(KeySource::Header),
        Some(("cookie", name)) => token(name).map(|_| KeySource::Cookie(name.to_owned())),
        None if text == "route" => Ok(KeySource::Route),
        None if text == "ip" => Ok(KeySource::Ip),
        None if text == "path" => Ok(KeySource::Path),
        _ => Err(format!("{text:?} is not one of route, ip, path, header:NAME, cookie:NAME")),
    }
}

pub(crate) fn weighted_service(text: &str) -> Result<(String, u32), String> {
    let parts = text.rsplit_once('=').filter(|(service, _)| !service.contains('='));
    let (service, weight) =
        parts.ok_or_else(|| format!("{text:?} is not one SERVICE=WEIGHT, such as web=90"))?;
    Ok((
        label(service.trim())?.to_ascii_lowercase(),
        number(weight.trim().trim_end_matches('%'), 0..=WEIGHT_MAX)?,
    ))
}

pub(crate) fn range(text: &str) -> Result<IpNet, String> {
    let range = text.parse().or_else(|_| text.parse().map(|address: IpAddr| address.to_canonical().into()));
    range.map_err(|_| format!("{text:?} is not an address or a CIDR range, such as 10.0.0.0/8"))
}

/// In bytes. `10m` is binary, as in nginx.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit: Option<u64> = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" | "b" => Some(1),
        "k" | "kib" => Some(1 << 10),
        "m" | "mib" => Some(1 << 20),
        "g" | "gib" => Some(1 << 30),
        "kb" => Some(1_000),
        "mb" => Some(1_000_000),
        "gb" => Some(1_000_000_000),
        _ => None,
    };
    let bytes = unit.and_then(|unit| unit.checked_mul(digits.trim().parse().ok()?));
    bytes.ok_or_else(|| format!("{text:?} is not a size such as 512KiB or 10MiB"))
}

/// Checks a URL that the gateway is to call.
///
/// # Errors
/// The rule that it breaks.
pub fn check_url(text: &str) -> Result<Uri, String> {
    let is_usable = |url: &Uri| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.authority().is_some_and(|authority| !authority.as_str().contains('@'))
    };
    text.parse()
        .ok()
        .filter(is_usable)
        .ok_or_else(|| "expected an http:// or https:// URL without a user name".to_owned())
}

/// The name of a cookie or a charset.
pub(crate) fn token(text: &str) -> Result<String, String> {
    HeaderName::try_from(text).map(|_| text.to_owned()).map_err(|_| format!("{text:?} is not a valid name"))
}

pub(crate) fn file_path(text: &str) -> Result<PathBuf, String> {
    if !text.starts_with('/') || text.contains('\0') || text.split('/').any(|segment| segment == "..") {
        return Err(format!("{text:?} is not an absolute path without '..'"));
    }
    Ok(text.into())
}

/// `HOST:PORT` or `unix:PATH`, with an optional `=WEIGHT`.
pub(crate) fn fixed_backend(text: &str) -> Result<FixedBackend, String> {
    let (address, weight) = text.rsplit_once('=').unwrap_or((text, "1"));
    let (address, weight) = (address.trim(), number(weight.trim(), 1..=u16::MAX.into())?);
    if let Some(path) = address.strip_prefix("unix:") {
        return Ok(FixedBackend {
            place: Place::Unix(file_path(path)?),
            authority: address.to_owned(),
            weight,
        });
    }
    let place = address.rsplit_once(':').and_then(|(name, port)| {
        let name = check_host(name).ok().filter(|name| !name.starts_with('*'))?;
        Some(Place::Tcp(
            name.trim_matches(['[', ']']).to_owned(),
            port.parse().ok().filter(|port| *port > 0)?,
        ))
    });
    let place = place.ok_or_else(|| format!("{:?} is not HOST:PORT or unix:PATH", SecretUrl::new(text)))?;
    Ok(FixedBackend { place, authority: address.to_owned(), weight })
}
