//! Sends a request of a site to its backends, and acts on their response.

use std::sync::Arc;

use gateway_routes::path::has_dot_segment;
use gateway_routes::{PathMatch, Protocol, Route, Site};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};

use super::edits::RequestEdits;
use super::uri::LocalUri;
use super::{MALFORMED, Next, Step, Walk};
use crate::message::{self, Refusal, cookies, is_stream};
use crate::proxy::forward::REPLAY_BYTES_MAX;
use crate::proxy::{buffering, dispatch};
use crate::routing::{ActiveRoute, DOT_SEGMENT};

static ACCEL_REDIRECT: HeaderName = HeaderName::from_static("x-accel-redirect");
/// What a response with `X-Accel-Redirect` passes on to the one that replaces it.
const KEPT_BY_ACCEL: [HeaderName; 5] = [
    header::CONTENT_TYPE,
    header::CONTENT_DISPOSITION,
    header::CACHE_CONTROL,
    header::EXPIRES,
    header::SET_COOKIE,
];

impl Walk<'_> {
    /// Makes the request's headers those for a backend of this route.
    pub(super) fn prepare(&mut self, route: &Route, site: &Site) -> Result<(), Refusal> {
        if std::mem::replace(&mut self.is_prepared, true) {
            return Ok(());
        }
        let request = &mut *self.request;
        if route.reads_client_headers {
            self.original = Some(Box::new(request.head.headers.clone()));
        }
        if site.drop_underscores {
            remove_where(&mut request.head.headers, |name| name.bytes().any(|byte| byte == b'_'));
        }
        let (head, target, peer) = (&mut request.head, &request.target, &self.client.peer);
        if site.transparent {
            message::prepare_transparently(head, target)?;
        } else {
            message::prepare_request(head, target, peer)?;
            message::add_forwarding(&mut head.headers, head.version, target, peer);
        }
        self.ids.write_request(&mut request.head.headers);
        Ok(())
    }

    pub(super) async fn call_backend(
        &mut self,
        route: &Arc<ActiveRoute>,
        site: &Site,
    ) -> Result<Step, Refusal> {
        let (client, settings) = (self.client, &route.settings);
        self.prepare(settings, site)?;
        let mut edits = RequestEdits {
            headers: self.render_headers(&site.request_headers)?,
            uri: self.backend_uri(settings, site)?,
        };
        if site.drop_body {
            self.drop_body();
        }
        let token =
            |name| u64::from_str_radix(str::from_utf8(cookies(self.headers(), name).next()?).ok()?, 16).ok();
        self.request.affinity = site.affinity_cookie.as_deref().and_then(token);
        let request = &mut *self.request;
        // Until an internal redirect, they are still the client's.
        if self.is_internal {
            (request.head.method, request.head.uri, request.upgrade) =
                (self.method.clone(), self.uri.clone(), self.upgrade.clone());
        }
        // A request with an `Idempotency-Key` is read whole anyway.
        let is_keyed = settings.idempotency.is_some() && request.head.headers.contains_key("idempotency-key");
        // The client must not decide this alone: buffering shields a backend that speaks HTTP/1.
        let is_call =
            request.is_grpc || (settings.protocol == Protocol::Http2 && is_stream(&request.head.headers));
        let is_unread = |body: &&mut message::RequestBody| body.bytes().is_none();
        if let Some(body) = request.body.as_mut().filter(is_unread)
            && site.buffer_requests
            && !(is_keyed || is_call)
        {
            body.spool(REPLAY_BYTES_MAX, &client.shared.spool_space).await?;
        }
        (self.trail.token, self.trail.was_sent) = (None, false);
        let mut response = dispatch(client, route, request, Some(&mut edits), self.trail).await?;
        self.set_affinity_cookie(site);
        let status = response.status();
        if site.intercept_errors
            && self.error_page.is_none()
            && site.error_pages.iter().any(|page| page.statuses.contains(&status))
        {
            return Ok(Step::Fail(response));
        }
        self.rewrite_locations(site, response.headers_mut());
        let has_accel = site.accel_redirect && response.headers().keys().any(|name| is_accel(name.as_str()));
        if has_accel && response.headers().contains_key(&ACCEL_REDIRECT) {
            return self.follow_accel_redirect(response.headers());
        }
        if site.buffer_responses && buffering::is_long(response.body()) && !is_stream(response.headers()) {
            buffering::buffer(response.body_mut(), &client.shared.spool_space);
        }
        if has_accel {
            remove_where(response.headers_mut(), is_accel);
        }
        Ok(if status == StatusCode::SWITCHING_PROTOCOLS {
            Step::Finish(response)
        } else {
            Step::Respond(response)
        })
    }

    /// `None` if the backend gets the URI as the client sent it.
    fn backend_uri(&mut self, route: &Route, site: &Site) -> Result<Option<Uri>, Refusal> {
        let uri = match site.rewrite.as_deref().filter(|_| !self.is_path_final) {
            None if self.is_rewritten => self.with_query(&self.path),
            None => return Ok(None),
            Some(prefix) => {
                let rest = self.rest();
                if route.matching.kind == PathMatch::Segments && !route.path.is_empty() {
                    self.request
                        .head
                        .headers
                        .insert("x-forwarded-prefix", route.path.parse().map_err(|_| MALFORMED)?);
                }
                let uri = format!(
                    "{}{rest}",
                    if prefix.is_empty() && !rest.starts_with('/') { "/" } else { prefix }
                );
                // `/api../secret` must not leave the new prefix.
                if has_dot_segment(uri.split('?').next().unwrap_or_default().as_bytes()) {
                    return Err(DOT_SEGMENT);
                }
                uri
            }
        };
        uri.parse().map(Some).map_err(|_| MALFORMED)
    }

    fn set_affinity_cookie(&mut self, site: &Site) {
        let token = self.trail.token.filter(|token| self.request.affinity != Some(*token));
        let Some((name, token)) = site.affinity_cookie.as_ref().zip(token) else { return };
        let secure = if self.scheme() == "https" { "; Secure" } else { "" };
        let cookie =
            HeaderValue::try_from(format!("{name}={token:016x}; Path=/; HttpOnly; SameSite=Lax{secure}"));
        self.extra_headers.extend(cookie.map(|cookie| (header::SET_COOKIE, cookie)));
    }

    fn follow_accel_redirect(&mut self, response: &HeaderMap) -> Result<Step, Refusal> {
        KEPT_BY_ACCEL.into_iter().for_each(|name| self.keep_headers(response, name));
        let target = response[&ACCEL_REDIRECT].as_bytes();
        let Some(name) = target.strip_prefix(b"@").map(String::from_utf8_lossy) else {
            self.make_get();
            return self.set_uri(LocalUri::parse(target)).map(|()| Step::Go(Next::Start));
        };
        // In nginx a named location gets the request as it came.
        if !self.has_nginx_defaults() || self.request.body.is_none() {
            self.make_get();
        }
        match self.routes.of_location(&name) {
            Some(route) => Ok(Step::Go(Next::Named(route.clone()))),
            None => self.go_to_route(&name),
        }
    }
}

fn is_accel(name: &str) -> bool {
    name.starts_with("x-accel-")
}

pub(super) fn remove_where(headers: &mut HeaderMap, is_doomed: impl Fn(&str) -> bool) {
    let mut doomed = Vec::new();
    for name in headers.keys().filter(|name| is_doomed(name.as_str())) {
        doomed.push(name.clone());
    }
    for name in doomed {
        headers.remove(name);
    }
}
