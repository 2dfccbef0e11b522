//! Whether a route lets a request pass: its address, scheme, rate and size, and forward authentication.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gateway_routes::{ForwardAuth, Site, Template};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use serving::routes::Pending;

use super::uri::Purpose;
use super::{MALFORMED, MISCONFIGURED, Next, Step, Walk, redirect};
use crate::message::{self, Refusal, RequestBody, remove_every_spelling};
use crate::proxy::content::Content;
use crate::proxy::context::{Outgoing, Trail};
use crate::routing::ActiveRoute;

const HTTPS_PORT: u32 = 443;
const AUTH_TIMEOUT: Duration = Duration::from_secs(10);
/// They concern the resource, not the question to an `auth_url`.
const NOT_ASKED: [HeaderName; 8] = [
    header::HOST,
    header::CONTENT_LENGTH,
    header::TE,
    header::RANGE,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_MATCH,
    header::IF_UNMODIFIED_SINCE,
];

impl Walk<'_> {
    /// `None` if the request passes. As in nginx, a question to an `auth_path` is not checked itself.
    pub(super) async fn admit(
        &mut self,
        route: &Arc<ActiveRoute>,
        site: &Site,
    ) -> Result<Option<Step>, Refusal> {
        if self.parent_method.is_some() {
            return Ok(None);
        }
        // After an internal redirect within a route, only an `auth_path` could decide otherwise, since it may depend on the path.
        if self.admitted_by.as_ref().is_some_and(|earlier| Arc::ptr_eq(earlier, route)) {
            if let Some(path) = &site.auth_path {
                let _slot = route.enter(self.request.client_ip)?;
                Box::pin(self.ask_route(path)).await?;
            }
            return Ok(None);
        }
        let client_ip = self.request.client_ip;
        route.check_address(client_ip)?;
        if let Some(port) = site.https_port.filter(|_| self.scheme() != "https") {
            let port = if port == HTTPS_PORT { String::new() } else { format!(":{port}") };
            let location = format!("https://{}{port}{}", self.host(), self.request_uri());
            self.has_edits = false;
            return redirect(StatusCode::PERMANENT_REDIRECT, location.into()).map(Some);
        }
        if route.settings.rate_limit.is_some() {
            self.prepare(&route.settings, site)?;
            Box::pin(route.check_rate(&self.client.shared.link, Some(&self.request.head), client_ip)).await?;
        }
        if !route.settings.has_nginx_defaults {
            self.limit_body(site)?;
        }
        if route.settings.has_login() {
            let _slot = route.enter(client_ip)?;
            if let Some(step) = Box::pin(self.log_in(route, site)).await? {
                return Ok(Some(step));
            }
            self.request.is_personal = true;
        }
        self.admitted_by = Some(route.clone());
        Ok(None)
    }

    pub(super) fn limit_body(&mut self, site: &Site) -> Result<(), Refusal> {
        self.request
            .body
            .as_mut()
            .zip(site.max_body)
            .map_or(Ok(()), |(body, bytes_max)| body.limit(bytes_max))
    }

    async fn log_in(&mut self, route: &ActiveRoute, site: &Site) -> Result<Option<Step>, Refusal> {
        if let Some(auth) = &site.basic_auth {
            self.check_password(auth).await?;
        }
        if let Some(path) = &site.auth_path {
            self.ask_route(path).await?;
        }
        let Some(auth) = &site.auth else { return Ok(None) };
        self.prepare(&route.settings, site)?;
        Ok(self.ask_service(auth).await?.map(Step::Fail))
    }

    /// Returns the service's answer if it refuses the request.
    async fn ask_service(&mut self, auth: &ForwardAuth) -> Result<Option<Response<Content>>, Refusal> {
        let mut question = Request::new(Bytes::new());
        *question.uri_mut() = auth.url.clone();
        *question.headers_mut() = self.request.head.headers.clone();
        for name in NOT_ASKED {
            question.headers_mut().remove(name);
        }
        // The names that services written for Traefik and for nginx read. None may be left to the client.
        for (name, value) in [
            ("x-forwarded-method", self.method.as_str()),
            ("x-forwarded-host", self.request.target.authority.to_str().unwrap_or_default()),
            ("x-forwarded-uri", self.request_uri()),
            ("x-original-method", self.method.as_str()),
            ("x-original-uri", self.request_uri()),
            ("x-original-url", &self.url()),
        ] {
            question.headers_mut().insert(name, HeaderValue::from_str(value).map_err(|_| MALFORMED)?);
        }
        let outbound = self.client.outbound_for(question.headers());
        let mut answer = outbound.http(question, AUTH_TIMEOUT).await.map_err(|error| {
            self.trail.cause = Some(error.to_string());
            Refusal::AuthUnavailable
        })?;
        if answer.status().is_informational() || message::prepare_response(&mut answer).is_err() {
            return Err(Refusal::AuthUnavailable);
        }
        let (mut head, body) = answer.into_parts();
        // A login that is renewed, or begun, reaches the client whatever else it gets.
        self.keep_headers(&head.headers, header::SET_COOKIE);
        self.auth_answer = Some(Box::new(head.headers.clone()));
        if !head.status.is_success() {
            head.headers.remove(header::SET_COOKIE);
            return Ok(Some(Response::from_parts(head, body.into())));
        }
        for headers in self.original.as_deref_mut().into_iter().chain([&mut self.request.head.headers]) {
            take_identity(headers, auth, &head.headers);
        }
        Ok(None)
    }

    /// nginx's `auth_request`: 2xx lets the request pass, 401 and 403 refuse it, and anything else is an error.
    async fn ask_route(&mut self, path: &Template) -> Result<(), Refusal> {
        let answer = self.question(path).await;
        let status = answer.as_ref().map_or_else(|refusal| refusal.status(), Response::status);
        let headers = answer.map(|answer| answer.into_parts().0.headers).unwrap_or_default();
        if status == StatusCode::UNAUTHORIZED {
            self.keep_headers(&headers, header::WWW_AUTHENTICATE);
        }
        self.auth_answer = Some(Box::new(headers));
        match status.as_u16() {
            200..=299 => Ok(()),
            401 | 403 => Err(Refusal::Status(status)),
            _ => {
                self.trail.cause = Some(format!("auth_path answered {status}"));
                Err(MISCONFIGURED)
            }
        }
    }

    /// Boxed, because it runs a walk within this one.
    fn question<'q>(&'q mut self, path: &'q Template) -> Pending<'q, Result<Response<Content>, Refusal>> {
        Box::pin(async move {
            let (mut head, ()) = Request::new(()).into_parts();
            (head.uri, head.version, head.headers) =
                (self.uri.clone(), self.request.head.version, self.headers().clone());
            let mut request = Outgoing {
                spellings: self.request.spellings.clone(),
                target: self.request.target.clone(),
                is_personal: true,
                ..Outgoing::new(head, RequestBody::default(), self.request.client_ip)
            };
            let (mut trail, mut route, uri) =
                (Trail::default(), None, self.render_uri(path, Purpose::InternalRedirect));
            let mut walk = Walk::new(
                self.client,
                self.routes,
                &mut request,
                self.path.clone(),
                self.ids,
                &mut trail,
                &mut route,
            );
            walk.make_get();
            (walk.method, walk.parent_method, walk.is_internal) =
                (Method::GET, Some(self.method.clone()), true);
            (walk.variables, walk.random_id) = (self.variables.clone(), self.random_id);
            walk.set_uri(uri)?;
            walk.run(Next::Start).await
        })
    }

    pub(super) fn keep_headers(&mut self, from: &HeaderMap, name: HeaderName) {
        self.extra_headers.extend(from.get_all(&name).iter().map(|value| (name.clone(), value.clone())));
    }
}

/// Replaces what the client has sent as `auth_headers` with the service's.
fn take_identity(headers: &mut HeaderMap, auth: &ForwardAuth, answer: &HeaderMap) {
    for name in &auth.headers {
        remove_every_spelling(headers, name);
    }
    for (name, value) in answer.iter().filter(|(name, _)| auth.headers.contains(name)) {
        headers.append(name, value.clone());
    }
}
