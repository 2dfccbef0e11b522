//! What a route changes in the headers of requests and responses.

use std::time::{Duration, SystemTime};

use gateway_routes::{Expires, HeaderRule, Replacement, Route, SUCCESS_STATUSES, Site, Test};
use http::header::Entry;
use http::{HeaderMap, HeaderName, HeaderValue, Response, Uri, header};

use super::variables::Escaping;
use super::{MALFORMED, Walk};
use crate::message::{Refusal, media_type, remove_every_spelling};
use crate::proxy::content::Content;
use crate::proxy::context::Outgoing;
use crate::proxy::gzip::{self, AcceptedCoding, Gzip};

/// The types to which nginx adds a charset.
const CHARSET_TYPES: [&str; 6] = [
    "text/html",
    "text/xml",
    "text/plain",
    "text/vnd.wap.wml",
    "application/javascript",
    "application/rss+xml",
];

type Headers = Vec<(HeaderName, HeaderValue)>;

/// What to change in a request, once its caller is known.
pub(in crate::proxy) struct RequestEdits {
    pub(super) uri: Option<Uri>,
    pub(super) headers: Headers,
}

/// What to change in the response, whether it comes from a backend or from the gateway itself.
pub(in crate::proxy) struct ResponseEdits {
    /// From the earlier steps of the request.
    kept: Headers,
    replaced: Headers,
    added: Headers,
    added_always: Headers,
    /// One for each of the site's `add_headers_by_status`.
    added_by_status: Headers,
    accepted_coding: AcceptedCoding,
}

impl Walk<'_> {
    pub(super) fn response_edits(&mut self) -> Result<Option<Box<ResponseEdits>>, Refusal> {
        let kept = std::mem::take(&mut self.extra_headers);
        let Some(route) = self.route.as_ref().filter(|_| self.has_edits) else { return Ok(None) };
        let site = route.settings.site.as_deref().unwrap_or(&self.client.shared.blank_site);
        let has_rules = [&site.response_headers, &site.add_headers, &site.add_headers_always]
            .iter()
            .any(|it| !it.is_empty())
            || !site.add_headers_by_status.is_empty();
        if kept.is_empty()
            && !(has_rules || site.charset.is_some() || site.expires.is_some() || site.compress)
        {
            return Ok(None);
        }
        Ok(Some(Box::new(ResponseEdits {
            kept,
            replaced: self.render_headers(&site.response_headers)?,
            added: self.render_headers(&site.add_headers)?,
            added_always: self.render_headers(&site.add_headers_always)?,
            added_by_status: self.render_headers(site.add_headers_by_status.iter().map(|it| &it.rule))?,
            accepted_coding: self.accepted_coding,
        })))
    }

    /// A decoded path can hold a line break, and is refused here.
    pub(super) fn render_headers<'r>(
        &self,
        rules: impl IntoIterator<Item = &'r HeaderRule>,
    ) -> Result<Headers, Refusal> {
        let render = |rule: &HeaderRule| {
            let rendered = || self.render(&rule.value, Escaping::None).try_into().ok();
            Some((rule.name.clone(), rule.constant.clone().or_else(rendered)?))
        };
        rules.into_iter().map(render).collect::<Option<_>>().ok_or(MALFORMED)
    }

    /// Applies `location_rewrites`, `cookie_paths` and `cookie_domains` to a backend's response.
    pub(super) fn rewrite_locations(&mut self, site: &Site, headers: &mut HeaderMap) {
        if !site.location_rewrites.is_empty()
            && headers.keys().any(|name| name == header::LOCATION || name == header::REFRESH)
        {
            edit_each(headers, header::LOCATION, |url| self.replace_start(&site.location_rewrites, url));
            edit_each(headers, header::REFRESH, |line| {
                let start = line.windows(4).position(|key| key.eq_ignore_ascii_case(b"url="))? + 4;
                Some([&line[..start], &self.replace_start(&site.location_rewrites, &line[start..])?].concat())
            });
        }
        if !(site.cookie_paths.is_empty() && site.cookie_domains.is_empty()) {
            edit_each(headers, header::SET_COOKIE, |cookie| {
                let mut parts: Vec<Vec<u8>> =
                    cookie.split(|byte| *byte == b';').map(<[u8]>::to_vec).collect();
                for part in &mut parts[1..] {
                    self.rewrite_attribute(site, part);
                }
                Some(parts.join(&b';'))
            });
        }
    }

    fn rewrite_attribute(&mut self, site: &Site, attribute: &mut Vec<u8>) {
        let Some(equals) = attribute.iter().position(|byte| *byte == b'=') else { return };
        let value = attribute[equals + 1..].trim_ascii();
        let new = match attribute[..equals].trim_ascii().to_ascii_lowercase().as_slice() {
            b"path" => self.replace_start(&site.cookie_paths, value),
            b"domain" => self.replace_domain(&site.cookie_domains, value),
            _ => None,
        };
        if let Some(new) = new {
            attribute.splice(equals + 1.., new);
        }
    }

    /// By the first replacement that applies. A regular expression replaces the whole text.
    fn replace_start(&mut self, replacements: &[Replacement], text: &[u8]) -> Option<Vec<u8>> {
        replacements.iter().find_map(|Replacement { from, to }| {
            let rest = match from {
                Test::Equals(start) => text.strip_prefix(&self.render(start, Escaping::None)[..])?,
                Test::Matches(pattern) => self.capture(pattern, text).then_some(&b""[..])?,
            };
            Some([&self.render(to, Escaping::None), rest].concat())
        })
    }

    /// A leading dot is ignored in the comparison, and kept.
    fn replace_domain(&mut self, replacements: &[Replacement], domain: &[u8]) -> Option<Vec<u8>> {
        let (dot, name) = domain.split_at(usize::from(domain.starts_with(b".")));
        replacements.iter().find_map(|Replacement { from, to }| {
            let start = match from {
                Test::Equals(own) => {
                    self.render(own, Escaping::None).eq_ignore_ascii_case(name).then_some(dot)?
                }
                Test::Matches(pattern) => self.capture(pattern, domain).then_some(&b""[..])?,
            };
            Some([start, &self.render(to, Escaping::None)].concat())
        })
    }
}

impl RequestEdits {
    pub(in crate::proxy) fn apply(&mut self, request: &mut Outgoing) {
        // A backend may read a client's `X_Tenant` as the `X-Tenant` that the route sets or removes.
        for (name, _) in &self.headers {
            remove_every_spelling(&mut request.head.headers, name);
        }
        append(&mut request.head.headers, std::mem::take(&mut self.headers).into_iter());
        if let Some(uri) = self.uri.take() {
            request.head.uri = uri;
        }
    }
}

impl ResponseEdits {
    /// `route` must be the one that made these. Returns the encoder that the body has to pass.
    pub(in crate::proxy) fn apply(
        self,
        route: &Route,
        response: &mut Response<Content>,
    ) -> Option<Box<Gzip>> {
        let status = response.status().as_u16();
        let is_success = SUCCESS_STATUSES.contains(&status);
        // nginx gives these no charset.
        let is_moved = matches!(status, 301 | 302);
        let headers = response.headers_mut();
        for (name, value) in self.kept {
            match name {
                // A backend's content headers describe its file, not an error that came in its place.
                header::CONTENT_TYPE | header::CONTENT_DISPOSITION if !is_success => {}
                header::CONTENT_TYPE | header::CONNECTION => drop(headers.insert(name, value)),
                _ => drop(headers.append(name, value)),
            }
        }
        let site = route.site.as_ref()?;
        replace(headers, self.replaced);
        if let Some(charset) = site.charset.as_ref().filter(|_| !is_moved) {
            add_charset(headers, charset);
        }
        if let Some(expires) = site.expires.filter(|_| is_success) {
            set_expiry(headers, expires);
        }
        append(headers, self.added.into_iter().filter(|_| is_success).chain(self.added_always));
        let by_status = self.added_by_status.into_iter().zip(&site.add_headers_by_status);
        let wanted = by_status.filter(|(_, rule)| rule.statuses.iter().any(|range| range.contains(&status)));
        append(headers, wanted.map(|(header, _)| header));
        site.compress.then(|| gzip::negotiate(response, &site.compress_types, self.accepted_coding))?
    }
}

/// Each name loses its old values.
fn replace(headers: &mut HeaderMap, new: Headers) {
    for (name, _) in &new {
        headers.remove(name);
    }
    append(headers, new.into_iter());
}

/// An empty value adds nothing.
fn append(headers: &mut HeaderMap, new: impl Iterator<Item = (HeaderName, HeaderValue)>) {
    for (name, value) in new.filter(|(_, value)| !value.is_empty()) {
        headers.append(name, value);
    }
}

fn edit_each(headers: &mut HeaderMap, name: HeaderName, mut edit: impl FnMut(&[u8]) -> Option<Vec<u8>>) {
    let Entry::Occupied(mut lines) = headers.entry(name) else { return };
    for line in lines.iter_mut() {
        if let Some(new) = edit(line.as_bytes()).and_then(|new| new.try_into().ok()) {
            *line = new;
        }
    }
}

fn add_charset(headers: &mut HeaderMap, charset: &str) {
    if CHARSET_TYPES.contains(&media_type(headers).as_str())
        && !headers.contains_key(header::CONTENT_ENCODING)
    {
        edit_each(headers, header::CONTENT_TYPE, |kind| {
            let has_one = kind.windows(8).any(|key| key.eq_ignore_ascii_case(b"charset="));
            (!has_one).then(|| [kind, b"; charset=", charset.as_bytes()].concat())
        });
    }
}

fn set_expiry(headers: &mut HeaderMap, expires: Expires) {
    let date = httpdate::fmt_http_date;
    let (date, control) = match expires {
        Expires::After(lifetime) => {
            (date(SystemTime::now() + lifetime), format!("max-age={}", lifetime.as_secs()))
        }
        Expires::Max => ("Thu, 31 Dec 2037 23:55:55 GMT".to_owned(), "max-age=315360000".to_owned()),
        Expires::Epoch => ("Thu, 01 Jan 1970 00:00:01 GMT".to_owned(), "no-cache".to_owned()),
        Expires::NoCache => (date(SystemTime::now() - Duration::from_secs(1)), "no-cache".to_owned()),
    };
    for (name, value) in [(header::EXPIRES, date), (header::CACHE_CONTROL, control)] {
        headers.insert(name, HeaderValue::try_from(value).expect("made of printable text"));
    }
}
