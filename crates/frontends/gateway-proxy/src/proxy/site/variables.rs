//! The values of variables, and how they are escaped.

use std::borrow::Cow;

use gateway_routes::path::after_prefix;
use gateway_routes::{Part, PathMatch, Pattern, Template};
use http::{HeaderMap, HeaderName, header};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_encode};
use sim_hooks::planted;

use super::{Walk, nginx};
use crate::message::{cookies, credentials};

/// What nginx escapes in a path.
#[rustfmt::skip]
const IN_PATH: &AsciiSet = &CONTROLS
    .add(b' ').add(b'"').add(b'#').add(b'%').add(b'<').add(b'>').add(b'?').add(b'\\').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');
const IN_QUERY: &AsciiSet = &IN_PATH.add(b'&').add(b'+').add(b';');
const IN_COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Escaping {
    None,
    /// What comes from the decoded path is encoded again.
    Url,
}

impl Walk<'_> {
    pub(super) fn render(&self, template: &Template, escaping: Escaping) -> Vec<u8> {
        let mut out = Vec::new();
        for part in &template.parts {
            match part {
                Part::Rest => push_rest(&mut out, &self.rest(), escaping),
                _ if escaping == Escaping::Url => {
                    let is_in_query = out.contains(&b'?');
                    self.push_escaped(&mut out, part, is_in_query);
                }
                _ => out.extend_from_slice(&self.value(part)),
            }
        }
        out
    }

    /// Appends a part to a URL.
    pub(super) fn push_escaped(&self, url: &mut Vec<u8>, part: &Part, is_in_query: bool) {
        let set = match part {
            Part::Path | Part::Capture(_) if is_in_query => IN_QUERY,
            Part::Path | Part::Capture(_) => IN_PATH,
            // It may hold a whole URL, so only what no URL can have is encoded.
            Part::Named(_) => const { &CONTROLS.add(b' ') },
            _ => return url.extend_from_slice(&self.value(part)),
        };
        url.extend(percent_encode(&self.value(part), set).flat_map(str::bytes));
    }

    /// Returns whether `pattern` matches. If so, its groups become variables.
    pub(super) fn capture(&mut self, pattern: &Pattern, text: &[u8]) -> bool {
        if pattern.0.captures_len() == 1 {
            return pattern.0.is_match(text);
        }
        let Some(groups) = pattern.0.captures(text) else { return false };
        self.captures =
            groups.iter().map(|group| group.map(|it| it.as_bytes().to_vec()).unwrap_or_default()).collect();
        for name in pattern.names() {
            self.set(name, groups.name(name).map(|it| it.as_bytes().to_vec()).unwrap_or_default());
        }
        true
    }

    pub(super) fn set(&mut self, name: &str, value: Vec<u8>) {
        self.variables.retain(|(known, _)| known != name);
        self.variables.push((name.to_owned(), value));
    }

    /// A `transparent` route does not read the forwarding headers.
    pub(super) fn scheme(&self) -> &'static str {
        let site = self.route.as_ref().and_then(|route| route.settings.site.as_ref());
        match site.is_some_and(|site| site.transparent) {
            true => self.client.peer.scheme(),
            false if self.is_secure => "https",
            false => "http",
        }
    }

    /// The path and the query as the client sent them.
    pub(super) fn request_uri(&self) -> &str {
        self.uri.path_and_query().map_or("/", |uri| uri.as_str())
    }

    pub(super) fn url(&self) -> String {
        format!(
            "{}://{}{}",
            self.scheme(),
            self.request.target.authority.to_str().unwrap_or_default(),
            self.request_uri()
        )
    }

    /// A decoded path, encoded, with the present query.
    pub(super) fn with_query(&self, path: &[u8]) -> String {
        let mut uri = percent_encode(path, IN_PATH).to_string();
        if !self.query.is_empty() {
            uri.push('?');
            uri.extend(percent_encode(
                &self.query,
                const { &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>') },
            ));
        }
        uri
    }

    /// What follows the route's prefix, with the query.
    pub(super) fn rest(&self) -> String {
        let Some(route) = self.route.as_ref().map(|route| &route.settings) else { return String::new() };
        if route.matching.kind == PathMatch::Segments && !self.is_rewritten {
            return after_prefix(self.request_uri(), &route.decoded_path);
        }
        self.with_query(self.path.strip_prefix(&route.decoded_path[..]).unwrap_or(&self.path))
    }

    /// The request's host, or if it has none the route's.
    pub(super) fn host(&self) -> &str {
        planted!(HostMayBeEmpty => return self.request.target.host());
        match (self.request.target.host(), self.route.as_ref()) {
            ("", Some(route)) => &route.settings.default_host,
            (host, _) => host,
        }
    }

    /// The lines of a header of the client.
    pub(super) fn header_lines(&self, name: &HeaderName) -> Vec<&[u8]> {
        let site = self.route.as_ref().and_then(|route| route.settings.site.as_ref());
        let takes_underscores = self.has_nginx_defaults() && site.is_some_and(|site| !site.drop_underscores);
        planted!(UnderscoreHeaderIsMissed => let takes_underscores = false);
        match takes_underscores {
            true => nginx::lines_in_any_spelling(self.headers(), name),
            false => lines(self.headers(), name),
        }
    }

    pub(super) fn value<'v>(&'v self, part: &'v Part) -> Cow<'v, [u8]> {
        let text = |text: String| Cow::Owned(text.into_bytes());
        match part {
            Part::Text(own) => own.as_bytes().into(),
            Part::Host => self.host().as_bytes().into(),
            Part::Authority => self.request.target.authority.as_bytes().into(),
            Part::Scheme => self.scheme().as_bytes().into(),
            Part::Client => text(self.request.client_ip.to_string()),
            Part::RequestUri => self.request_uri().as_bytes().into(),
            Part::RequestId => match self.random_id.filter(|_| self.has_nginx_defaults()) {
                Some(id) => text(format!("{id:032x}")),
                None => self.ids.request_id.as_bytes().into(),
            },
            Part::Rest => text(self.rest()),
            Part::Path => self.path[..].into(),
            Part::Query => (&self.query).into(),
            Part::QueryMark => if self.query.is_empty() { &b""[..] } else { b"?" }.into(),
            Part::Method => self.parent_method.as_ref().unwrap_or(&self.method).as_str().as_bytes().into(),
            Part::ServerPort => text(self.client.port.to_string()),
            Part::User => credentials(self.headers()).map(|(user, _)| user).unwrap_or_default().into(),
            Part::ForwardedFor => {
                let name = HeaderName::from_static("x-forwarded-for");
                let earlier = joined(&lines(self.headers(), &name), &name);
                let separator: &[u8] = if earlier.is_empty() { b"" } else { b", " };
                [&earlier, separator, self.request.client_ip.to_string().as_bytes()].concat().into()
            }
            Part::EscapedUrl => text(percent_encode(self.url().as_bytes(), IN_COMPONENT).to_string()),
            Part::Header(name) => joined(&self.header_lines(name), name),
            Part::Cookie(name) if self.has_nginx_defaults() => {
                nginx::cookie(self.headers(), name).unwrap_or_default().into()
            }
            Part::Cookie(name) => cookies(self.headers(), name).next().unwrap_or_default().into(),
            Part::Argument(name) => {
                let value = |pair: &'v [u8]| {
                    let (key, rest) = pair.split_at_checked(name.len())?;
                    rest.strip_prefix(b"=").filter(|_| key.eq_ignore_ascii_case(name.as_bytes()))
                };
                self.query.split(|byte| *byte == b'&').find_map(value).unwrap_or_default().into()
            }
            Part::Auth(name) => {
                self.auth_answer.as_ref().map(|answer| joined(&lines(answer, name), name)).unwrap_or_default()
            }
            Part::Capture(number) => self.captures.get(*number).map(Cow::from).unwrap_or_default(),
            Part::Named(name) => self
                .variables
                .iter()
                .find(|(known, _)| known == name)
                .map(|(_, value)| value.into())
                .unwrap_or_default(),
        }
    }
}

/// Appends `$rest`. It never continues the host of a URL, where `@evil.test` would replace it.
fn push_rest(out: &mut Vec<u8>, rest: &str, escaping: Escaping) {
    let ends_in_host = || {
        let start = out.windows(2).position(|pair| pair == b"//");
        start.is_some_and(|start| !out[start + 2..].iter().any(|byte| matches!(byte, b'/' | b'?' | b'#')))
    };
    if escaping == Escaping::Url && !rest.is_empty() && !rest.starts_with('?') && ends_in_host() {
        out.push(b'/');
    }
    out.extend_from_slice(if out.ends_with(b"/") { rest.trim_start_matches('/') } else { rest }.as_bytes());
}

fn lines<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Vec<&'h [u8]> {
    headers.get_all(name).into_iter().map(|line| line.as_bytes()).collect()
}

/// A header's lines as one. Those of `Set-Cookie` cannot be joined, so its first stands for it.
fn joined<'h>(lines: &[&'h [u8]], name: &HeaderName) -> Cow<'h, [u8]> {
    match lines {
        [first, further @ ..] if further.is_empty() || name == header::SET_COOKIE => (*first).into(),
        _ => lines.join(if name == header::COOKIE { &b"; "[..] } else { b", " }).into(),
    }
}
