//! One stored response: whether it may be stored, how long it is fresh, and which requests it answers. Sections are RFC 9111's.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use types::Time;

use super::directives::{Directives, seconds};
use crate::message::{Spellings, Unmodified, elements};

/// Bookkeeping in bytes, roughly, for an entry and for each header.
const ENTRY_OVERHEAD: usize = 512;
const HEADER_OVERHEAD: usize = 128;

/// When a request went out and when its response came, and the latter by the wall clock.
pub(crate) type Times = (Time, Time, SystemTime);

pub(crate) struct Entry {
    status: StatusCode,
    headers: HeaderMap,
    pub(crate) spellings: Spellings,
    body: Bytes,
    directives: Directives,
    /// The request's values of the fields that `Vary` names; `None` if no request can match.
    vary: Option<Vec<(HeaderName, Option<Vec<u8>>)>>,
    received_at: Time,
    initial_age: Duration,
    /// `None` if the response states none.
    lifetime: Option<Duration>,
}

impl Entry {
    /// An entry without its body.
    pub(crate) fn new(request: &HeaderMap, status: StatusCode, response: &HeaderMap, times: Times) -> Entry {
        let (requested_at, received_at, wall) = times;
        // The values are copied, because each would otherwise keep a connection's whole read buffer alive.
        let copy = |(name, value): (&HeaderName, &HeaderValue)| {
            Some((name.clone(), HeaderValue::from_bytes(value.as_bytes()).ok()?))
        };
        let mut headers: HeaderMap = response.iter().filter_map(copy).collect();
        if let (false, Ok(date)) = (headers.contains_key(header::DATE), httpdate::fmt_http_date(wall).parse())
        {
            headers.insert(header::DATE, date);
        }
        let (directives, sent) = (Directives::parse(&headers), date(&headers, header::DATE).unwrap_or(wall));
        // §4.2.3. Dates have whole seconds.
        let apparent_age = Duration::from_secs(wall.duration_since(sent).unwrap_or_default().as_secs());
        let stated_age = elements(&headers, header::AGE).next().and_then(seconds).unwrap_or_default();
        // §5.3: an invalid date means already expired.
        let until_expiry = || {
            date(&headers, header::EXPIRES)
                .and_then(|expiry| expiry.duration_since(sent).ok())
                .unwrap_or_default()
        };
        let field = |name: &str| {
            let name = HeaderName::try_from(name).ok().filter(|name| name != "*")?;
            Some((name.clone(), joined(request, &name)))
        };
        Entry {
            status,
            spellings: Spellings::default(),
            body: Bytes::new(),
            vary: elements(&headers, header::VARY).map(field).collect(),
            received_at,
            initial_age: apparent_age.max(stated_age + received_at.since(requested_at)),
            lifetime: directives
                .s_maxage
                .or(directives.max_age)
                .or(headers.contains_key(header::EXPIRES).then(until_expiry)),
            directives,
            headers,
        }
    }

    pub(crate) fn with_body(self, body: Bytes) -> Entry {
        Entry { body, ..self }
    }

    pub(crate) fn with_spellings(self, spellings: &Spellings) -> Entry {
        Entry { spellings: spellings.clone(), ..self }
    }

    /// Whether a 304 is about this response, and not about another that the backend has now (§4.3.4).
    pub(crate) fn is_selected_by(&self, update: &HeaderMap) -> bool {
        let opaque = |headers: &HeaderMap| {
            headers
                .get(header::ETAG)
                .map(|tag| tag.as_bytes().strip_prefix(b"W/").unwrap_or(tag.as_bytes()).to_vec())
        };
        opaque(update).is_none_or(|tag| opaque(&self.headers) == Some(tag))
    }

    /// This response with the headers of a 304 (§4.3.4).
    pub(crate) fn refreshed(&self, request: &HeaderMap, update: &HeaderMap, times: Times) -> Entry {
        let (mut headers, mut update) = (self.headers.clone(), update.clone());
        for name in [header::CONTENT_LENGTH, header::CONTENT_ENCODING, header::CONTENT_RANGE] {
            update.remove(name);
        }
        headers.remove(header::AGE);
        headers.remove(header::DATE);
        headers.extend(update);
        Entry::new(request, self.status, &headers, times)
            .with_spellings(&self.spellings)
            .with_body(self.body.clone())
    }

    /// §3 and §3.5. A response that sets a cookie is not stored either, since that is almost always meant for one client.
    pub(crate) fn is_storable(&self, request: &HeaderMap) -> bool {
        let own = &self.directives;
        let is_understood = matches!(self.status.as_u16(), 200..=205 | 300..=303 | 307 | 308 | 400..=411 | 413..=415 | 500..=504);
        let is_allowed = self.lifetime.is_some() || own.public || self.status == StatusCode::OK;
        let is_of_use =
            self.satisfies(&Directives::default(), self.received_at) || !self.validators().is_empty();
        is_understood
            && is_allowed
            && is_of_use
            && !(own.no_store || own.private || Directives::parse(request).no_store)
            && (self.is_for_everybody() || !request.contains_key(header::AUTHORIZATION))
            && !self.headers.contains_key(header::SET_COOKIE)
            && self.vary.is_some()
    }

    /// Whether it may be shared even if its request had credentials (§3.5). Frameworks mark personal pages
    /// `max-age=0, must-revalidate`, so that counts only with a lifetime.
    pub(crate) fn is_for_everybody(&self) -> bool {
        self.is_public()
            || (self.directives.must_revalidate && self.lifetime.is_some_and(|lifetime| !lifetime.is_zero()))
    }

    /// Whether it is addressed to shared caches.
    pub(crate) fn is_public(&self) -> bool {
        self.directives.public || self.directives.s_maxage.is_some()
    }

    pub(crate) fn varies_by(&self, name: &HeaderName) -> bool {
        self.vary.iter().flatten().any(|(field, _)| field == name)
    }

    /// Whether it may answer a request with these directives without asking the backend (§4.2, §5.2.1).
    pub(crate) fn satisfies(&self, request: &Directives, now: Time) -> bool {
        let age = self.age(now);
        !(self.directives.no_cache || request.no_cache)
            && age + request.min_fresh.unwrap_or_default() < self.lifetime.unwrap_or_default()
            && request.max_age.is_none_or(|max_age| age < max_age)
    }

    /// The conditions that ask the backend whether it is still valid (§4.3.1).
    pub(crate) fn validators(&self) -> HeaderMap {
        let pairs =
            [(header::ETAG, header::IF_NONE_MATCH), (header::LAST_MODIFIED, header::IF_MODIFIED_SINCE)];
        pairs
            .into_iter()
            .filter_map(|(own, condition)| Some((condition, self.headers.get(own)?.clone())))
            .collect()
    }

    /// The response to a GET or HEAD: 304 if the client's conditions say that it has this one (§4.3.2).
    pub(crate) fn respond(&self, request: &Parts, now: Time) -> Response<Bytes> {
        let mut response = Response::new(Bytes::new());
        *response.headers_mut() = self.headers.clone();
        response.headers_mut().insert(header::AGE, self.age(now).as_secs().into());
        if self.status == StatusCode::OK && self.is_known_to(&request.headers) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            let kind = self.headers.get(header::CONTENT_TYPE).cloned();
            let kind = kind.filter(|_| !self.headers.contains_key(header::CONTENT_ENCODING));
            response.extensions_mut().insert(Unmodified { kind, length: self.body.len() as u64 });
            for name in [header::CONTENT_LENGTH, header::CONTENT_TYPE, header::CONTENT_ENCODING] {
                response.headers_mut().remove(name);
            }
            return response;
        }
        *response.status_mut() = self.status;
        if request.method == Method::GET {
            *response.body_mut() = self.body.clone();
        }
        response
    }

    /// §4.1.
    pub(super) fn matches(&self, request: &HeaderMap) -> bool {
        self.vary
            .as_ref()
            .is_some_and(|fields| fields.iter().all(|(name, value)| joined(request, name) == *value))
    }

    pub(super) fn is_same_variant(&self, other: &Entry) -> bool {
        self.vary == other.vary
    }

    /// Roughly the memory that it takes.
    pub(super) fn size(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
        let vary = self.vary.iter().flatten().map(|(_, value)| value.as_ref().map_or(0, Vec::len));
        ENTRY_OVERHEAD
            + self.body.len()
            + self.spellings.size_bytes()
            + headers.chain(vary).map(|bytes| HEADER_OVERHEAD + bytes).sum::<usize>()
    }

    fn age(&self, now: Time) -> Duration {
        self.initial_age + now.since(self.received_at)
    }

    fn is_known_to(&self, request: &HeaderMap) -> bool {
        if request.contains_key(header::IF_NONE_MATCH) {
            let own = self
                .headers
                .get(header::ETAG)
                .and_then(|tag| tag.to_str().ok())
                .map(|tag| tag.trim_start_matches("W/"));
            return elements(request, header::IF_NONE_MATCH)
                .any(|tag| tag == "*" || Some(tag.trim_start_matches("W/")) == own);
        }
        let modified = date(&self.headers, header::LAST_MODIFIED);
        modified
            .zip(date(request, header::IF_MODIFIED_SINCE))
            .is_some_and(|(modified, since)| modified <= since)
    }
}

fn date(headers: &HeaderMap, name: HeaderName) -> Option<SystemTime> {
    httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok()
}

/// A field's lines as one; `None` if it is absent.
fn joined(headers: &HeaderMap, name: &HeaderName) -> Option<Vec<u8>> {
    let lines: Vec<&[u8]> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
    (!lines.is_empty()).then(|| lines.join(&b", "[..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATE: &str = "Sun, 06 Nov 1994 08:49:37 GMT";

    #[test]
    fn only_what_a_shared_cache_may_keep_is_storable() {
        for (request, response, expected) in [
            ("", "cache-control: Max-Age=60", true),
            ("", "", false),
            ("", "etag: \"a\"", true),
            ("", "cache-control: max-age=60, NO-STORE", false),
            ("", "cache-control: max-age=60\ncache-control: private=\"x, y\"", false),
            ("", "cache-control: x=\"a, max-age=60, b\"", false),
            ("", "cache-control: max-age=60\nvary: accept, *", false),
            ("", "cache-control: max-age=60\nset-cookie: a=b", false),
            ("cache-control: no-store", "cache-control: max-age=60", false),
            ("authorization: x", "cache-control: max-age=60", false),
            ("authorization: x", "cache-control: s-maxage=60", true),
        ] {
            assert_eq!(
                entry(request, response).is_storable(&headers(request)),
                expected,
                "{request} | {response}"
            );
        }
    }

    #[test]
    fn a_response_is_fresh_for_its_lifetime_less_its_age() {
        for (request, response, expected_seconds) in [
            ("", "cache-control: max-age=60", 60),
            ("", "cache-control: max-age=60, s-maxage=\"10\"", 10),
            ("", "cache-control: max-age=60\nage: 45", 15),
            ("", "cache-control: max-age=60\ndate: Sun, 06 Nov 1994 08:49:07 GMT", 30),
            ("", "cache-control: max-age=-1", 0),
            ("", "cache-control: max-age=60, no-cache", 0),
            ("", "expires: Sun, 06 Nov 1994 08:49:57 GMT", 20),
            ("", "expires: 0", 0),
            ("cache-control: max-age=5", "cache-control: max-age=60", 5),
            ("cache-control: min-fresh=20", "cache-control: max-age=60", 40),
            ("pragma: no-cache", "cache-control: max-age=60", 0),
        ] {
            let (entry, directives) = (entry(request, response), Directives::of_request(&headers(request)));
            let fresh =
                (0..100).take_while(|second| entry.satisfies(&directives, Time(second * 1_000_000_000)));
            assert_eq!(fresh.count(), expected_seconds, "{request} | {response}");
        }
    }

    #[test]
    fn vary_compares_every_line_and_tells_absent_from_empty() {
        let entry = entry("accept: a\naccept: b", "vary: Accept\nvary: x-user");
        assert!(entry.matches(&headers("accept: a, b\nother: 1")));
        assert!(!entry.matches(&headers("accept: a")));
        assert!(!entry.matches(&headers("accept: a, b\nx-user: ")));
    }

    fn entry(request: &str, response: &str) -> Entry {
        let times = (Time(0), Time(0), httpdate::parse_http_date(DATE).unwrap());
        Entry::new(&headers(request), StatusCode::OK, &headers(response), times)
    }

    fn headers(lines: &str) -> HeaderMap {
        let pairs = lines.lines().map(|line| line.split_once(": ").unwrap());
        pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }
}
