//! The parameters in a route's path. They stay percent-encoded, since keys are bytes and axum's decoded parameters must be UTF-8.

use std::sync::Arc;

use http::Request;

/// The path of the route that answers a request, as its extension.
#[derive(Clone)]
pub(super) struct Pattern(pub Arc<str>);

/// What stands in a request's path for `{name}` or `{*name}`, not percent-decoded. Empty if its route has no such parameter.
pub fn path_parameter<'r, B>(request: &'r Request<B>, name: &str) -> &'r str {
    let Some(Pattern(pattern)) = request.extensions().get() else { return "" };
    let mut rest = request.uri().path();
    for part in pattern.split('/') {
        let (segment, after) = rest.split_once('/').unwrap_or((rest, ""));
        match parameter_name(part) {
            Some(found) if found == name => return if is_wildcard(part) { rest } else { segment },
            _ => rest = after,
        }
    }
    ""
}

/// Whether `path` has the form of `pattern`.
pub(super) fn matches(pattern: &str, path: &str) -> bool {
    let mut rest = Some(path);
    for part in pattern.split('/') {
        let Some(text) = rest else { return false };
        if is_wildcard(part) {
            return !text.is_empty();
        }
        let (segment, after) = text.split_once('/').map_or((text, None), |(one, after)| (one, Some(after)));
        if parameter_name(part).is_none() && part != segment {
            return false;
        }
        rest = after;
    }
    rest.is_none()
}

/// Whether `path` is `prefix`, or lies below it.
pub(super) fn is_below(prefix: &str, path: &str) -> bool {
    path.strip_prefix(prefix)
        .is_some_and(|rest| prefix.ends_with('/') || rest.is_empty() || rest.starts_with('/'))
}

/// The name in a segment `{name}` or `{*name}`.
pub(super) fn parameter_name(segment: &str) -> Option<&str> {
    Some(segment.strip_prefix('{')?.strip_suffix('}')?.trim_start_matches('*'))
}

fn is_wildcard(segment: &str) -> bool {
    segment.starts_with("{*")
}
