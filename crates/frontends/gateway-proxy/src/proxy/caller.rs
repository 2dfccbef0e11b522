//! What in a request tells one caller from another, so that no stored response reaches the wrong one.

use gateway_routes::{KeySource, Part, Route};
use http::{HeaderMap, HeaderName, header};

use super::context::Outgoing;
use crate::message::cookies;

/// Headers that name the caller on every route, beside `Authorization`.
const API_KEYS: [&str; 5] = ["x-api-key", "api-key", "apikey", "x-auth-token", "x-access-token"];
/// A header with one of these in its name may be a credential.
const HINTS: [&str; 13] = [
    "cookie", "auth", "token", "key", "secret", "session", "user", "account", "tenant", "customer", "email",
    "jwt", "cert",
];
const FALSE_HINTS: [&str; 3] = ["authorization", "idempotency-key", "user-agent"];

/// Names with their values, sorted.
pub(super) type Credentials = Vec<Vec<u8>>;

/// What certainly identifies the caller, beside `Authorization`.
pub(super) fn identity(route: &Route, request: &Outgoing) -> Credentials {
    let headers = &request.head.headers;
    let mut found: Credentials = API_KEYS.iter().filter_map(|name| lines(headers, name)).collect();
    found.extend(
        route.auth().iter().flat_map(|auth| &auth.headers).filter_map(|name| lines(headers, name.as_str())),
    );
    for source in configured(route).iter().chain(implied(route)) {
        match source {
            KeySource::Header(name) => found.extend(lines(headers, name.as_str())),
            KeySource::Cookie(name) => found.extend(labelled(&format!("{name}="), cookies(headers, name))),
            KeySource::Ip => found.push(request.client_ip.to_string().into()),
            KeySource::Path => found.push(request.head.uri.path().into()),
            KeySource::Route => {}
        }
    }
    found.sort();
    found.dedup();
    found
}

/// What may identify the caller, or may change between a request and its retry. Nothing, if the route says what counts.
pub(super) fn hints(route: &Route, headers: &HeaderMap) -> Credentials {
    let is_hint = |name: &&str| {
        configured(route).is_empty()
            && !FALSE_HINTS.contains(name)
            && HINTS.iter().any(|hint| name.contains(hint))
    };
    let names = headers.keys().map(HeaderName::as_str).filter(is_hint);
    let mut found: Credentials = names.filter_map(|name| lines(headers, name)).collect();
    found.sort();
    found
}

/// Whether the route expects its callers to identify themselves by more than `Authorization`.
pub(super) fn is_expected(route: &Route) -> bool {
    !configured(route).is_empty()
        || implied(route).is_some_and(|source| *source != KeySource::Header(header::AUTHORIZATION))
}

/// Whether the response may be meant for this caller alone.
pub(super) fn is_personal(route: &Route, request: &Outgoing) -> bool {
    route.has_login() || !identity(route, request).is_empty()
}

/// Whether the request has cookies or an `Authorization`, and the route's header rules may copy from them.
pub(super) fn moves_credentials(route: &Route, request: &Outgoing) -> bool {
    let has = |name| request.head.headers.contains_key(name);
    let rules = route.site.iter().flat_map(|site| &site.request_headers);
    rules.flat_map(|rule| &rule.value.parts).any(|part| match part {
        Part::Cookie(_) => has(header::COOKIE),
        Part::User => has(header::AUTHORIZATION),
        Part::Header(name) => (name == header::COOKIE || name == header::AUTHORIZATION) && has(name.clone()),
        Part::Named(_) | Part::Capture(_) => has(header::COOKIE) || has(header::AUTHORIZATION),
        _ => false,
    })
}

fn configured(route: &Route) -> &[KeySource] {
    route.idempotency.as_ref().map_or(&[], |idempotency| &idempotency.by)
}

/// The header or cookie by which the rate is limited.
fn implied(route: &Route) -> Option<&KeySource> {
    Some(&route.rate_limit.as_ref()?.by)
        .filter(|by| matches!(by, KeySource::Header(_) | KeySource::Cookie(_)))
}

fn lines(headers: &HeaderMap, name: &str) -> Option<Vec<u8>> {
    labelled(name, headers.get_all(name).into_iter().map(|value| value.as_bytes()))
}

fn labelled<'a>(label: &'a str, values: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    let parts: Vec<_> = std::iter::once(label.as_bytes()).chain(values).collect();
    (parts.len() > 1).then(|| parts.join(&b'\n'))
}
