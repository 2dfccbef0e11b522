//! One route. Its handler's type is erased at once, so a route costs the compiler little more than its own code.

use std::pin::Pin;
use std::sync::Arc;

use http::{HeaderMap, Method, Request, Response};
use sim_hooks::Request::AdminRoute;

use super::access::{Access, Login};
use super::operation::Operation;
use super::pattern::Pattern;
use super::revocation::{unless_revoked, until_revoked};
use crate::http::{ApiError, Body};

/// The parts of Althing's own API that applications call. A simulated fault refuses only the others.
const APPLICATION_APIS: [&str; 7] =
    ["eventual", "locks", "outbox", "registry", "subscriptions", "tokens", "transactions"];

/// A boxed future.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// What a handler returns.
pub type Outcome = Result<Response<Body>, ApiError>;

/// Answers the requests that a route has admitted. See [`handler`].
pub type Handler<C> = Arc<dyn Fn(C, Request<Body>) -> Pending<'static, Outcome> + Send + Sync>;

/// A handler that calls `answer` with `state`, the caller and the request.
///
/// The request has the client's [`Peer`](crate::Peer) as an extension. The future is dropped if the client leaves.
pub fn handler<S, C, F>(
    state: &S,
    answer: impl Fn(S, C, Request<Body>) -> F + Send + Sync + 'static,
) -> Handler<C>
where
    S: Clone + Send + Sync + 'static,
    F: Future<Output = Outcome> + Send + 'static,
{
    let state = state.clone();
    Arc::new(move |caller, request| Box::pin(answer(state.clone(), caller, request)))
}

/// The requests that a route answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Methods {
    /// Those for its path with this method. `GET` does not imply `HEAD`.
    One(Method),
    /// Those for its path whose method has no route.
    Any,
    /// Those at or below its path that have no other route.
    Fallback,
}

/// Sees a request before the login, to forward it to the member that checks and answers it, or to wait until this one can.
pub trait Interceptor: Send + Sync + 'static {
    /// Answers the request or gives it back. It has no caller, so it must not answer with data of this member.
    fn intercept(&self, request: Request<Body>) -> Pending<'_, Intercepted>;
}

/// What became of a request that an [`Interceptor`] has seen.
pub enum Intercepted {
    /// This member answers it.
    Continue(Request<Body>),
    /// Another member's answer, or why there is none.
    Answered(Response<Body>),
}

/// A path and a method, who may call it, its description, and what answers it.
pub struct Route<C> {
    /// Which requests for the path it answers.
    pub method: Methods,
    /// In axum's syntax: `{name}` is one segment, `{*name}` the non-empty rest.
    pub path: Arc<str>,
    /// Who may call it.
    pub access: Access,
    /// Its part of the OpenAPI document. `None` for pages, aliases, and protocols that another project specifies.
    pub schema: Option<Operation>,
    pub(super) handler: Handler<C>,
    refuse: fn(&Request<Body>, ApiError) -> Response<Body>,
    add_headers: fn(&mut HeaderMap),
    /// In the order in which they see a request.
    interceptors: Vec<Arc<dyn Interceptor>>,
    pub(super) rewrite: Option<Rewrite>,
    /// Set if a request's body can name keyspaces.
    pub keyspaces_in_body: Option<KeyspacesInBody>,
}

/// Reads a request's JSON body, and returns the keyspaces that it names.
pub type KeyspacesInBody = fn(Body) -> Pending<'static, Result<Vec<String>, ApiError>>;

/// Takes what follows a fallback's prefix in a path, and returns its usual spelling if that differs.
pub type Rewrite = fn(&str) -> Option<String>;

/// A [`Rewrite`] for a prefix that may be followed by any number of slashes.
pub fn without_extra_slashes(rest: &str) -> Option<String> {
    let name = rest.trim_start_matches('/');
    let usual = if name.is_empty() { "" } else { &rest[(rest.len() - name.len()).saturating_sub(1)..] };
    (usual != rest).then(|| usual.to_owned())
}

impl<C: 'static> Route<C> {
    /// A route for any kind of [`Methods`].
    pub fn new(
        method: Methods,
        path: &str,
        access: Access,
        schema: Option<Operation>,
        handler: Handler<C>,
    ) -> Route<C> {
        let refuse = |_: &Request<Body>, error: ApiError| error.into_response();
        Route {
            method,
            path: path.into(),
            access,
            schema,
            handler,
            refuse,
            add_headers: |_| {},
            interceptors: Vec::new(),
            rewrite: None,
            keyspaces_in_body: None,
        }
    }

    /// A route for `GET`.
    pub fn get(path: &str, access: Access, schema: Option<Operation>, handler: Handler<C>) -> Route<C> {
        Route::new(Methods::One(Method::GET), path, access, schema, handler)
    }

    /// A route for `POST`.
    pub fn post(path: &str, access: Access, schema: Option<Operation>, handler: Handler<C>) -> Route<C> {
        Route::new(Methods::One(Method::POST), path, access, schema, handler)
    }

    /// A route for `PUT`.
    pub fn put(path: &str, access: Access, schema: Option<Operation>, handler: Handler<C>) -> Route<C> {
        Route::new(Methods::One(Method::PUT), path, access, schema, handler)
    }

    /// A route for `DELETE`.
    pub fn delete(path: &str, access: Access, schema: Option<Operation>, handler: Handler<C>) -> Route<C> {
        Route::new(Methods::One(Method::DELETE), path, access, schema, handler)
    }

    /// A route for every method that has no route of its own at `path`.
    pub fn any(path: &str, access: Access, handler: Handler<C>) -> Route<C> {
        Route::new(Methods::Any, path, access, None, handler)
    }

    /// An API's own 404 or 405, for requests at or below `prefix` that match no other route. The longest prefix wins.
    pub fn fallback(prefix: &str, access: Access, handler: Handler<C>) -> Route<C> {
        Route::new(Methods::Fallback, prefix, access, None, handler)
    }

    /// Reports the login's refusals in another protocol's format.
    #[must_use]
    pub fn refusing_with(self, refuse: fn(&Request<Body>, ApiError) -> Response<Body>) -> Route<C> {
        Route { refuse, ..self }
    }

    /// Adds headers to every response of this member, refusals included.
    #[must_use]
    pub fn with_headers(self, add_headers: fn(&mut HeaderMap)) -> Route<C> {
        Route { add_headers, ..self }
    }

    /// Offers each request to `interceptor` before the login, and before the interceptors that the route has already.
    #[must_use]
    pub fn intercepted(mut self, interceptor: Arc<dyn Interceptor>) -> Route<C> {
        self.interceptors.insert(0, interceptor);
        self
    }

    /// Tells the [`KeyspaceGuard`](crate::login::KeyspaceGuard) which keyspaces a body names. It finds those in the path and the query by
    /// itself.
    #[must_use]
    pub fn naming_keyspaces(self, find: KeyspacesInBody) -> Route<C> {
        Route { keyspaces_in_body: Some(find), ..self }
    }

    /// For a fallback: rewrites every path below it before a route is chosen, so that each spelling has the same access rule.
    #[must_use]
    pub fn rewriting(self, rewrite: Rewrite) -> Route<C> {
        Route { rewrite: Some(rewrite), ..self }
    }

    /// Runs the handler for as long as the caller has access (AccessHolds). A write that has begun is answered.
    async fn run(&self, login: &dyn Login<C>, caller: C, request: Request<Body>) -> Outcome {
        let (recheck, is_read) = (login.recheck(self.access, &caller), request.method().is_safe());
        let answer = (self.handler)(caller, request);
        let Some(recheck) = recheck else { return answer.await };
        let outcome = if is_read { unless_revoked(&*recheck, answer).await } else { Ok(answer.await) };
        match outcome {
            Ok(outcome) => Ok(outcome?.map(|body| until_revoked(recheck, body))),
            Err(refusal) => Ok((self.refuse)(&Request::default(), refusal)),
        }
    }

    pub(super) fn is_for_operators(&self) -> bool {
        let api = self.path.strip_prefix("/althing/v1/").and_then(|rest| rest.split('/').next());
        api.is_some_and(|api| !APPLICATION_APIS.contains(&api))
    }

    /// The one way to a handler (AccessFirst).
    pub(super) async fn answer(&self, login: &dyn Login<C>, mut request: Request<Body>) -> Response<Body> {
        request.extensions_mut().insert(Pattern(self.path.clone()));
        if sim_hooks::is_simulated()
            && self.is_for_operators()
            && sim_hooks::is_failing(AdminRoute, &self.path)
        {
            return (self.refuse)(&request, ApiError::unavailable("a simulated fault refuses this request"));
        }
        for interceptor in &self.interceptors {
            request = match interceptor.intercept(request).await {
                Intercepted::Continue(request) => request,
                Intercepted::Answered(response) => return response,
            };
        }
        let (head, body) = request.into_parts();
        let admitted = login.admit(self.access, &head).await;
        let request = Request::from_parts(head, body);
        let mut response = match admitted {
            Ok(caller) => self.run(login, caller, request).await.unwrap_or_else(ApiError::into_response),
            Err(refusal) => (self.refuse)(&request, refusal),
        };
        (self.add_headers)(response.headers_mut());
        response
    }
}
