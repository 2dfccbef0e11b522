//! Builds axum's routers from a list of routes, and answers requests with them.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use axum::Router;
use http::{Method, Request, Response, Uri};
use http_body_util::BodyExt;
use tower_service::Service;
use types::ColdSort;

use super::access::Login;
use super::pattern;
use super::route::{Methods, Pending, Route};
use crate::http::{ApiError, Body};

/// Why a list of routes is no table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// Two routes would answer the same requests.
    #[error("the route {path} clashes with {other}")]
    Clash {
        /// One of them.
        path: String,
        /// The other.
        other: String,
    },
    /// A path is malformed.
    #[error("invalid route {path}: {reason}")]
    Invalid {
        /// The path.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
}

/// The routes of one port. Cheap to clone.
pub struct RouteTable<C> {
    routes: Arc<[Arc<Route<C>>]>,
    dispatch: Arc<Dispatch>,
}

/// One router for each method, so that `POST /a/begin` does not hide `GET /a/{id}`.
struct Dispatch {
    by_method: HashMap<Method, Router>,
    other_methods: Router,
}

/// A route and its login, as a service for axum. It is one type for all routes.
#[derive(Clone)]
struct Endpoint(Arc<dyn Fn(Request<Body>) -> Pending<'static, Response<Body>> + Send + Sync>);

impl<C: Send + 'static> RouteTable<C> {
    /// A table whose access rules `login` checks.
    ///
    /// # Errors
    /// Two routes clash, or a path is malformed.
    pub fn new(routes: Vec<Route<C>>, login: Arc<dyn Login<C>>) -> Result<RouteTable<C>, RouteError> {
        let routes: Arc<[_]> = routes.into_iter().map(Arc::new).collect();
        let endpoint = |route: &Arc<Route<C>>| {
            let (route, login) = (route.clone(), login.clone());
            Endpoint(Arc::new(move |mut request| {
                let (route, login) = (route.clone(), login.clone());
                Box::pin(async move {
                    let observer = login.observe(&mut request);
                    let response = route.answer(&*login, request).await;
                    if let Some(observer) = observer {
                        observer(&response);
                    }
                    response
                })
            }))
        };
        let entries: Vec<_> = routes.iter().map(|it| (&it.method, it.path.clone(), endpoint(it))).collect();
        let dispatch = Arc::new(Dispatch::new(&entries)?);
        Ok(RouteTable { routes, dispatch })
    }

    /// Every route.
    pub fn routes(&self) -> impl Iterator<Item = &Route<C>> {
        self.routes.iter().map(|route| &**route)
    }

    /// Whether some route has `path`, for any method.
    pub fn owns(&self, path: &str) -> bool {
        self.routes().any(|route| match route.method {
            Methods::Fallback => pattern::is_below(&route.path, path),
            Methods::One(_) | Methods::Any => pattern::matches(&route.path, path),
        })
    }

    /// Answers a request; with 404 if it has no route.
    pub fn answer(&self, mut request: Request<Body>) -> Pending<'static, Response<Body>> {
        if let Some(uri) = self.rewritten(request.uri()) {
            *request.uri_mut() = uri;
        }
        self.dispatch.answer(request)
    }

    fn rewritten(&self, uri: &Uri) -> Option<Uri> {
        let path = self.routes().find_map(|route| {
            let rewrite = route.rewrite.filter(|_| pattern::is_below(&route.path, uri.path()))?;
            Some(format!("{}{}", route.path, rewrite(&uri.path()[route.path.len()..])?))
        })?;
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some((path + &query).parse().ok()?);
        Uri::from_parts(parts).ok()
    }
}

type Entry<'r> = (&'r Methods, Arc<str>, Endpoint);

impl Dispatch {
    fn new(entries: &[Entry<'_>]) -> Result<Dispatch, RouteError> {
        if let Some((_, path, _)) = entries.iter().find(|(_, path, _)| !path.starts_with('/')) {
            return Err(RouteError::Invalid {
                path: path.to_string(),
                reason: "it must start with /".into(),
            });
        }
        let other_methods = router(entries, &Methods::Any)?.fallback_service(fallbacks(entries)?);
        let mut by_method = HashMap::new();
        for (methods, ..) in entries {
            if let Methods::One(method) = methods
                && !by_method.contains_key(method)
            {
                by_method.insert(
                    method.clone(),
                    router(entries, methods)?.fallback_service(other_methods.clone()),
                );
            }
        }
        Ok(Dispatch { by_method, other_methods })
    }

    fn answer(&self, request: Request<Body>) -> Pending<'static, Response<Body>> {
        let mut router = self.by_method.get(request.method()).unwrap_or(&self.other_methods).clone();
        Box::pin(async move {
            let Ok(response) = router.call(request).await;
            response.map(from_axum)
        })
    }
}

/// The router of the routes for `methods`.
fn router(entries: &[Entry<'_>], methods: &Methods) -> Result<Router, RouteError> {
    // axum panics at a clash, so its matcher is asked first.
    let mut matcher = matchit::Router::new();
    let mut router = Router::new().without_v07_checks();
    for (_, path, endpoint) in entries.iter().filter(|entry| entry.0 == methods) {
        matcher.insert(&**path, ()).map_err(|error| match error {
            matchit::InsertError::Conflict { with } => {
                RouteError::Clash { path: path.to_string(), other: with }
            }
            other => RouteError::Invalid { path: path.to_string(), reason: other.to_string() },
        })?;
        router = router.route_service(path, endpoint.clone());
    }
    Ok(router)
}

/// Passes a request to the fallback with the longest prefix of its path.
fn fallbacks(entries: &[Entry<'_>]) -> Result<Endpoint, RouteError> {
    let (mut fallbacks, mut seen) = (Vec::new(), HashSet::new());
    for (_, prefix, endpoint) in entries.iter().filter(|entry| *entry.0 == Methods::Fallback) {
        if !seen.insert(prefix) {
            return Err(RouteError::Clash { path: prefix.to_string(), other: prefix.to_string() });
        }
        fallbacks.push((prefix.clone(), endpoint.clone()));
    }
    fallbacks.cold_sort_by_key(|(prefix, _)| Reverse(prefix.len()));
    Ok(Endpoint(Arc::new(move |request| {
        match fallbacks.iter().find(|(prefix, _)| pattern::is_below(prefix, request.uri().path())) {
            Some((_, Endpoint(answer))) => answer(request),
            None => Box::pin(std::future::ready(ApiError::no_route(&request).into_response())),
        }
    })))
}

fn from_axum(body: axum::body::Body) -> Body {
    let unwrap =
        |error: axum::Error| error.into_inner().downcast().map_or_else(io::Error::other, |error| *error);
    body.map_err(unwrap).boxed_unsync()
}

impl Service<axum::extract::Request> for Endpoint {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pending<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: axum::extract::Request) -> Self::Future {
        let response = (self.0)(request.map(from_axum));
        Box::pin(async move { Ok(response.await) })
    }
}

impl<C> Clone for RouteTable<C> {
    fn clone(&self) -> RouteTable<C> {
        RouteTable { routes: self.routes.clone(), dispatch: self.dispatch.clone() }
    }
}

impl<C> Default for RouteTable<C> {
    fn default() -> RouteTable<C> {
        RouteTable {
            routes: Arc::new([]),
            dispatch: Arc::new(Dispatch::new(&[]).expect("no routes, no clash")),
        }
    }
}

impl<C> fmt::Debug for RouteTable<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RouteTable({} routes)", self.routes.len())
    }
}
