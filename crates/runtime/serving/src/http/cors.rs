//! Decides which web pages may send requests here: the Host check and CORS.
//!
//! ```text
//!   Host allowed? ──no──▶ 421          (--host-whitelist; over TLS the certificate has proved the name)
//!        │ yes
//!        └──▶ Origin allowed? ──no──▶ a websocket: 403; any other request: answered without CORS headers
//! ```
//!
//! The Host check stops DNS rebinding, where another site makes its own name resolve to this server in order to read its responses.

use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri, header};

use super::allow_list::AllowList;
use super::body::{Body, text_response};
use crate::connection::Peer;

/// The CORS headers for the response to one request.
#[derive(Debug)]
pub struct Cors {
    allowed_origin: Option<HeaderValue>,
}

/// The response to a request that must not be routed.
#[derive(Debug)]
pub struct Rejection {
    /// Its status.
    pub status: StatusCode,
    /// Its body, in plain text.
    pub text: String,
}

impl Rejection {
    /// The response to send.
    pub fn into_response(self) -> Response<Body> {
        text_response(self.status, self.text)
    }
}

impl Cors {
    /// Checks a request's host and origin.
    ///
    /// # Errors
    /// The host is not allowed, or the request opens a websocket from an origin that is not.
    pub fn check<B>(request: &Request<B>, hosts: &AllowList, origins: &AllowList) -> Result<Cors, Rejection> {
        let headers = request.headers();
        let is_secure = request.extensions().get::<Peer>().is_some_and(|peer| peer.is_secure);
        let host = host(request.uri(), headers);
        if !is_secure && !hosts.allows(host) {
            let text = format!(
                "this server is not called {host:?}: use one of its names, or https://, or add the name to --host-whitelist\n"
            );
            return Err(Rejection { status: StatusCode::MISDIRECTED_REQUEST, text });
        }
        let allowed_origin = allowed_origin(origins, headers);
        // Browsers let every page open websockets, and leave it to the server to refuse.
        if let (None, Some(page), Some(_)) =
            (&allowed_origin, headers.get(header::ORIGIN), headers.get(header::UPGRADE))
        {
            let text = format!("{page:?} may open no websocket here: add it to --cors\n");
            return Err(Rejection { status: StatusCode::FORBIDDEN, text });
        }
        Ok(Cors { allowed_origin })
    }

    /// Adds the headers to a response, if the origin is allowed.
    pub fn apply(self, headers: &mut HeaderMap) {
        let Some(origin) = self.allowed_origin else { return };
        for (name, value) in [
            (header::ACCESS_CONTROL_ALLOW_HEADERS, "accept, content-type, authorization"),
            (header::ACCESS_CONTROL_ALLOW_METHODS, "POST, GET, OPTIONS, PUT, DELETE"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
}

/// The origin whose scripts may read the response.
fn allowed_origin(allowed: &AllowList, headers: &HeaderMap) -> Option<HeaderValue> {
    if allowed.allows_all() {
        return Some(HeaderValue::from_static("*"));
    }
    let origin = headers.get(header::ORIGIN)?;
    allowed.allows(origin.to_str().ok()?).then(|| origin.clone())
}

/// The name and port by which this server was addressed.
pub(super) fn authority<'r>(uri: &'r Uri, headers: &'r HeaderMap) -> &'r str {
    let named = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    named.or(uri.authority().map(|authority| authority.as_str())).unwrap_or_default()
}

/// The same without the port.
pub(super) fn host<'r>(uri: &'r Uri, headers: &'r HeaderMap) -> &'r str {
    let host = authority(uri, headers);
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_known_without_its_port() {
        let named =
            |host: &'static str| HeaderMap::from_iter([(header::HOST, HeaderValue::from_static(host))]);
        for (text, expected) in [("a:2379", "a"), ("a", "a"), ("[::1]:2379", "[::1]"), ("[::1]", "[::1]")] {
            assert_eq!(host(&Uri::from_static("/health"), &named(text)), expected);
        }
        assert_eq!(host(&Uri::from_static("http://a:1/health"), &HeaderMap::new()), "a");
    }
}
