//! A request's way through routes that have site rules.
//!
//! ```text
//!   the host's first rules ─▶ route ─▶ its rules ─▶ access ─▶ redirect, try_files ─▶ backend or file ─▶ response edits
//!            ▲                  ▲──────────┘ last                      │                   │
//!            └──────────────── internal redirect: fallback, index, error page, X-Accel-Redirect
//! ```
//!
//! The order and the variables are nginx's, so that an imported configuration keeps its meaning. Each route on the way applies its
//! own access rules, and the last one edits the response.

mod access;
mod backend;
mod edits;
mod errors;
mod files;
mod login;
mod nginx;
mod rules;
mod uri;
mod variables;

use std::sync::Arc;

use gateway_routes::path::DecodedPath;
use gateway_routes::{Site, Target};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, Version, header};

pub(super) use self::edits::{RequestEdits, ResponseEdits};
pub(crate) use self::login::Logins;
pub(crate) use self::rules::HangUp;
use self::uri::Purpose;
use super::activity::Head;
use super::content::Content;
use super::context::{Client, Outgoing, Trail};
use super::exchange::Progress;
use super::gzip::AcceptedCoding;
use crate::message::{Ids, Refusal, RequestBody, Spellings};
use crate::routing::{ActiveRoute, HostRoutes};

/// nginx's limit on internal redirects, and the request itself.
const HOPS_MAX: usize = 11;
const MALFORMED: Refusal = Refusal::BadRequest("the URL is malformed or too long");
/// The routes are at fault: they form a cycle, or name a route that the host lacks.
const MISCONFIGURED: Refusal = Refusal::Status(StatusCode::INTERNAL_SERVER_ERROR);

struct Walk<'a> {
    client: &'a Arc<Client>,
    routes: &'a HostRoutes,
    request: &'a mut Outgoing,
    ids: &'a Ids,
    trail: &'a mut Trail,
    /// The route at which the request is.
    route: &'a mut Option<Arc<ActiveRoute>>,
    /// The latest route whose access rules it has passed.
    admitted_by: Option<Arc<ActiveRoute>>,
    /// As the client sent them.
    uri: Uri,
    upgrade: Option<HeaderValue>,
    is_secure: bool,
    method: Method,
    /// For a question to an `auth_path`, the method of the request that it is about.
    parent_method: Option<Method>,
    /// With `query`, what rules and internal redirects have made of `uri`.
    path: DecodedPath<'static>,
    query: Vec<u8>,
    is_rewritten: bool,
    is_internal: bool,
    /// Whether a rule with `break` has set the path that the backend gets.
    is_path_final: bool,
    /// Whether the request's headers are those for a backend. The client's are then in `original`, if anything can need them.
    is_prepared: bool,
    original: Option<Box<HeaderMap>>,
    captures: Vec<Vec<u8>>,
    variables: Vec<(String, Vec<u8>)>,
    auth_answer: Option<Box<HeaderMap>>,
    /// For the response, whichever route makes it: cookies, and the challenge of a 401.
    extra_headers: Vec<(header::HeaderName, HeaderValue)>,
    /// Set while an error page is served, with the status that replaces the page's own.
    error_page: Option<Option<StatusCode>>,
    accepted_coding: AcceptedCoding,
    /// `$request_id` for routes with nginx's defaults, if the client has chosen the request's own.
    random_id: Option<u128>,
    has_edits: bool,
}

/// Where a request goes next.
enum Next {
    /// The host's first rules run, and then the path is routed.
    Start,
    /// The path is routed.
    Path,
    /// The route of the path.
    Route(Arc<ActiveRoute>),
    /// The route that an `@NAME` leads to.
    Named(Arc<ActiveRoute>),
}

/// What one route does with a request. A refusal is the error beside it.
enum Step {
    Go(Next),
    /// A page, which takes the status of the error that it is shown for.
    Respond(Response<Content>),
    /// A response that keeps its status.
    Finish(Response<Content>),
    /// A response that an error page may replace.
    Fail(Response<Content>),
}

/// `route` is the request's, unless the host has rules that run first.
pub(super) async fn serve(
    client: &Arc<Client>,
    routes: &HostRoutes,
    route: Option<Arc<ActiveRoute>>,
    path: DecodedPath<'static>,
    request: &mut Outgoing,
    progress: &mut Progress,
) -> Result<Response<Content>, Refusal> {
    let Progress { ids, trail, route: current, edits, raw_head, .. } = progress;
    let mut walk = Walk::new(client, routes, request, path, ids, trail, current);
    if let Some(start) = route.as_ref().or(routes.first.as_ref()) {
        walk.begin(start, raw_head.take())?;
    }
    let result = walk.run(route.map_or(Next::Start, Next::Route)).await;
    *edits = walk.response_edits()?;
    result
}

impl<'a> Walk<'a> {
    fn new(
        client: &'a Arc<Client>,
        routes: &'a HostRoutes,
        request: &'a mut Outgoing,
        path: DecodedPath<'static>,
        ids: &'a Ids,
        trail: &'a mut Trail,
        route: &'a mut Option<Arc<ActiveRoute>>,
    ) -> Walk<'a> {
        let uri = request.head.uri.clone();
        Walk {
            admitted_by: None,
            upgrade: request.upgrade.clone(),
            is_secure: client.peer.is_client_secure(&request.head.headers),
            method: request.head.method.clone(),
            parent_method: None,
            path,
            query: uri.query().unwrap_or_default().into(),
            uri,
            is_rewritten: false,
            is_internal: false,
            is_path_final: false,
            is_prepared: false,
            original: None,
            captures: Vec::new(),
            variables: Vec::new(),
            auth_answer: None,
            extra_headers: Vec::new(),
            error_page: None,
            accepted_coding: AcceptedCoding::Identity,
            random_id: ids.is_clients.then(rand::random),
            has_edits: true,
            client,
            routes,
            request,
            ids,
            trail,
            route,
        }
    }

    /// Applies what the first route of a client's request says about reading it.
    fn begin(&mut self, route: &Arc<ActiveRoute>, raw_head: Option<Head>) -> Result<(), Refusal> {
        if route.settings.has_nginx_defaults {
            nginx::check(&self.request.head).inspect_err(|_| *self.route = Some(route.clone()))?;
            let head = &mut self.request.head;
            nginx::drop_invalid_headers(&mut head.headers);
            self.request.spellings = match head.version {
                Version::HTTP_2 => Spellings::in_lower_case(&head.headers),
                _ => raw_head.map(Head::spellings).unwrap_or_default(),
            };
        }
        Ok(())
    }

    fn has_nginx_defaults(&self) -> bool {
        self.route.as_ref().is_some_and(|route| route.settings.has_nginx_defaults)
    }

    async fn run(&mut self, mut next: Next) -> Result<Response<Content>, Refusal> {
        for _ in 0..HOPS_MAX {
            let step = match self.hop(next).await {
                Ok(Step::Fail(response)) => self.handle_error(Ok(response))?,
                Err(refusal) => self.handle_error(Err(refusal))?,
                Ok(step) => step,
            };
            match step {
                Step::Go(further) => next = further,
                Step::Respond(mut response) => {
                    if let Some(status) = self.error_page.flatten() {
                        *response.status_mut() = status;
                        if status != StatusCode::OK {
                            response.headers_mut().remove(header::LAST_MODIFIED);
                        }
                    }
                    return Ok(response);
                }
                Step::Finish(response) | Step::Fail(response) => return Ok(response),
            }
            self.restore_headers();
            (self.is_internal, self.is_path_final) = (true, false);
        }
        self.trail.cause = Some("the internal redirects form a cycle".to_owned());
        Err(MISCONFIGURED)
    }

    async fn hop(&mut self, next: Next) -> Result<Step, Refusal> {
        if let (Next::Start, Some(first)) = (&next, &self.routes.first) {
            let site = self.enter(first);
            match self.run_rules(site)? {
                // In nginx, a server's rewrite with break holds for the location too.
                None if self.has_nginx_defaults() => {}
                None | Some(Step::Go(Next::Path)) => self.is_path_final = false,
                Some(step) => return Ok(step),
            }
            self.is_internal |= self.is_rewritten;
        }
        let is_named = matches!(next, Next::Named(_));
        let route = match next {
            Next::Route(route) | Next::Named(route) => route,
            Next::Start | Next::Path => {
                self.routes.find(&self.path, (!self.is_rewritten).then(|| self.uri.path()))?.clone()
            }
        };
        let site = self.enter(&route);
        self.check_entry(site, is_named).inspect_err(|_| self.set_variables(site))?;
        if let Some(step) = self.run_rules(site)? {
            return Ok(step);
        }
        if let Some(step) = self.admit(&route, site).await? {
            return Ok(step);
        }
        if let Some((status, location)) = &site.redirect {
            return redirect(*status, self.render_location(location));
        }
        if let Some(files) = &site.files {
            // nginx cannot tell which part of a rewritten path the alias replaces.
            if files.is_alias
                && self.is_path_final
                && self.has_nginx_defaults()
                && (files.tries.is_some() || matches!(self.method, Method::GET | Method::HEAD | Method::POST))
            {
                self.trail.cause = Some("alias cannot follow a rewrite with break".to_owned());
                return Err(MISCONFIGURED);
            }
            if let Some(step) = self.try_files(&route.settings, files)? {
                return Ok(step);
            }
        }
        match &site.files {
            _ if !route.pools.is_empty() => self.call_backend(&route, site).await,
            Some(files) => self.serve_file(&route.settings, site, files),
            None => Err(Refusal::Status(StatusCode::NOT_FOUND)),
        }
    }

    /// What refuses a request before the route's rules run.
    fn check_entry(&mut self, site: &Site, is_named: bool) -> Result<(), Refusal> {
        if site.is_internal && !self.is_internal {
            return Err(Refusal::Status(StatusCode::NOT_FOUND));
        }
        // nginx compares a stated length with the limit of each location that it finds by a path, and of no other.
        let is_checked = is_named && self.request.body.as_ref().is_some_and(RequestBody::has_length);
        if self.has_nginx_defaults() && !is_checked { self.limit_body(site) } else { Ok(()) }
    }

    /// Moves the request to a route, and returns its rules.
    fn enter<'r>(&mut self, route: &'r Arc<ActiveRoute>) -> &'r Site
    where
        'a: 'r,
    {
        *self.route = Some(route.clone());
        let site = route.settings.site.as_deref().unwrap_or(&self.client.shared.blank_site);
        self.accepted_coding = if site.compress {
            AcceptedCoding::of(&self.method, self.headers())
        } else {
            AcceptedCoding::Identity
        };
        if let Some(real_ip) = &site.real_ip {
            self.request.client_ip = real_ip.client(self.client.peer.ip(), self.headers());
        }
        if let Some(pattern) = &route.settings.matching.regex {
            self.capture(pattern, &self.path.clone());
        }
        site
    }

    /// The request's headers as the client sent them.
    fn headers(&self) -> &HeaderMap {
        self.original.as_deref().unwrap_or(&self.request.head.headers)
    }

    fn restore_headers(&mut self) {
        if let Some(original) = self.original.take() {
            (self.request.head.headers, self.is_prepared) = (*original, false);
        }
    }

    /// An internal redirect.
    fn go_to(&mut self, target: &Target) -> Result<Step, Refusal> {
        match target {
            Target::Status(status) => Err(Refusal::Status(*status)),
            Target::Route(name) => self.go_to_route(name),
            Target::Path(template) => self
                .set_uri(self.render_uri(template, Purpose::InternalRedirect))
                .map(|()| Step::Go(Next::Start)),
        }
    }

    fn go_to_route(&mut self, name: &str) -> Result<Step, Refusal> {
        let Some(route) = self.routes.named(name) else {
            self.trail.cause = Some(format!("this host has no route {name:?} on this listener"));
            return Err(MISCONFIGURED);
        };
        Ok(Step::Go(Next::Named(route.clone())))
    }

    /// Makes the request a GET without a body, as it goes on to an error page or a file.
    fn make_get(&mut self) {
        self.restore_headers();
        if self.method != Method::HEAD {
            self.method = Method::GET;
        }
        self.drop_body();
        self.upgrade = None;
    }

    fn drop_body(&mut self) {
        if let Some(mut unread) = self.request.body.replace(RequestBody::default()) {
            unread.discard();
        }
        self.request.head.headers.remove(header::CONTENT_LENGTH);
        self.request.head.headers.remove(header::TRANSFER_ENCODING);
    }
}

fn redirect(status: StatusCode, location: Vec<u8>) -> Result<Step, Refusal> {
    let response =
        Response::builder().status(status).header(header::LOCATION, location).body(Content::default());
    response.map(Step::Finish).map_err(|_| MALFORMED)
}
