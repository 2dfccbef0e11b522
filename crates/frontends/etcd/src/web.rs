//! Plain HTTP, and which web pages may make browsers speak it here.
//!
//! ```text
//!   Host known? ──no──▶ 421      (--host-whitelist; on https:// the certificate has settled it)
//!        │ yes
//!        └──▶ /v3/…  JSON gateway, or a page ──▶ with leave for scripts of the pages in --cors
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};

use crate::auth::Peer;
use crate::front::Front;
use crate::grpc::{Body, Inbound, in_words};
use crate::{gateway, plain};

/// Some names, or (`*`, or none at all, as in etcd) all there are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowList(BTreeSet<String>);

impl AllowList {
    /// Reads a comma-separated list.
    pub fn parse(text: &str) -> AllowList {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        AllowList(names.map(str::to_owned).collect())
    }

    fn holds_all(&self) -> bool {
        self.0.is_empty() || self.0.contains("*")
    }

    fn holds(&self, name: &str) -> bool {
        self.holds_all() || self.0.contains(name)
    }
}

/// Answers a request that is not gRPC.
pub(crate) async fn answer(front: Arc<Front>, request: Request<Inbound>) -> Response<Body> {
    let is_secure = request.extensions().get::<Peer>().is_some_and(|peer| peer.is_secure);
    let host = host(request.uri(), request.headers());
    if !is_secure && !front.config.hosts.holds(host) {
        return misdirected(host);
    }
    let leave = leave(&front.config.origins, request.headers());
    // Browsers let every page open websockets, and leave it to the server to refuse.
    if let (None, Some(page), Some(_)) =
        (&leave, request.headers().get(header::ORIGIN), request.headers().get(header::UPGRADE))
    {
        return forbidden(page);
    }
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::Empty)
    } else if gateway::is_ours(request.uri().path()) {
        gateway::answer(front, request).await
    } else {
        plain::answer(&front, &request).await
    };
    if let Some(origin) = leave {
        for (name, value) in [
            (header::ACCESS_CONTROL_ALLOW_HEADERS, "accept, content-type, authorization"),
            (header::ACCESS_CONTROL_ALLOW_METHODS, "POST, GET, OPTIONS, PUT, DELETE"),
        ] {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
    response
}

/// Whose scripts may read the answer.
fn leave(allowed: &AllowList, headers: &HeaderMap) -> Option<HeaderValue> {
    if allowed.holds_all() {
        return Some(HeaderValue::from_static("*"));
    }
    let origin = headers.get(header::ORIGIN)?;
    allowed.holds(origin.to_str().ok()?).then(|| origin.clone())
}

/// By which name this server was addressed, without the port.
fn host<'r>(uri: &'r Uri, headers: &'r HeaderMap) -> &'r str {
    let named = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = named.or(uri.authority().map(|authority| authority.as_str())).unwrap_or_default();
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    }
}

/// A page of somebody else's can have its own name resolve to this server's address, and then read what it answers.
fn misdirected(host: &str) -> Response<Body> {
    let text = format!(
        "this server is not called {host:?}: use one of its names, or https://, or add the name to --host-whitelist\n"
    );
    in_words(StatusCode::MISDIRECTED_REQUEST, "text/plain; charset=utf-8", Body::Plain(text.into()))
}

fn forbidden(page: &HeaderValue) -> Response<Body> {
    let text = format!("{page:?} may open no websocket here: add it to --cors\n");
    in_words(StatusCode::FORBIDDEN, "text/plain; charset=utf-8", Body::Plain(text.into()))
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

    #[test]
    fn an_empty_list_holds_everything_as_in_etcd() {
        assert!(AllowList::parse("").holds("x") && AllowList::parse("a,*").holds("x"));
        let some = AllowList::parse("a, b");
        assert!(some.holds("b") && !some.holds("x") && !some.holds(""));
    }
}
