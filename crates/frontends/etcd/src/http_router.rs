//! Routes plain HTTP requests, after checking the Host header and the origin (CORS).
//!
//! ```text
//!   Host known? ──no──▶ 421      (--host-whitelist; on https:// the certificate has settled it)
//!        │ yes
//!        └──▶ /v3/…  JSON gateway, or a page ──▶ with leave for scripts of the pages in --cors
//! ```

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};

use crate::allow_list::AllowList;
use crate::auth::Peer;
use crate::context::ServerContext;
use crate::grpc::{Body, RequestBody, http_response};
use crate::{endpoints, gateway};

/// Answers a request that is not gRPC.
pub(crate) async fn answer(context: Arc<ServerContext>, request: Request<RequestBody>) -> Response<Body> {
    let is_secure = request.extensions().get::<Peer>().is_some_and(|peer| peer.is_secure);
    let host = host(request.uri(), request.headers());
    if !is_secure && !context.config.hosts.allows(host) {
        return misdirected(host);
    }
    let allowed_origin = allowed_origin(&context.config.origins, request.headers());
    // Browsers let every page open websockets, and leave it to the server to refuse.
    if let (None, Some(page), Some(_)) =
        (&allowed_origin, request.headers().get(header::ORIGIN), request.headers().get(header::UPGRADE))
    {
        return forbidden(page);
    }
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::Empty)
    } else if gateway::owns_path(request.uri().path()) {
        gateway::answer(context, request).await
    } else {
        endpoints::answer(&context, &request).await
    };
    if let Some(origin) = allowed_origin {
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
fn allowed_origin(allowed: &AllowList, headers: &HeaderMap) -> Option<HeaderValue> {
    if allowed.allows_all() {
        return Some(HeaderValue::from_static("*"));
    }
    let origin = headers.get(header::ORIGIN)?;
    allowed.allows(origin.to_str().ok()?).then(|| origin.clone())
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
    http_response(StatusCode::MISDIRECTED_REQUEST, "text/plain; charset=utf-8", Body::Plain(text.into()))
}

fn forbidden(page: &HeaderValue) -> Response<Body> {
    let text = format!("{page:?} may open no websocket here: add it to --cors\n");
    http_response(StatusCode::FORBIDDEN, "text/plain; charset=utf-8", Body::Plain(text.into()))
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
