//! One connection to the client port: sends each request to a route or to the model's API.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use budget::withdrawal::sends_clients_away;
use http::{Method, Request, Response, Version};
use tokio::sync::Notify;

use super::{ClientPort, KEYSPACE_HEADER, ListenerKind, has_grpc_content, named_keyspace, operators_only};
use crate::http::{
    Body, Cors, Rejection, RequestBody, Responder, ResponseBody, SiteGuard, from_network, full_body,
    hold_handshake, serve_until,
};
use crate::routes::{Pending, answer_recorded};
use crate::{Handler, Peer, Shutdown, Stream};

/// The other members serve a held client meanwhile, so a shorter interval would gain nothing.
const RETURN_POLL: Duration = Duration::from_secs(1);

/// The extension of a request that came through a tunnel. No header stands for it, so a client cannot set it.
#[derive(Clone, Copy, Debug)]
pub struct Forwarded;

/// Where a client has connected. Cheap to clone.
#[derive(Clone)]
pub struct Connection {
    /// Which APIs its socket serves.
    pub kind: ListenerKind,
    /// The keyspace that its port belongs to; `None` on a client or metrics URL.
    pub keyspace: Option<Arc<str>>,
    /// Whether another member has forwarded the client.
    pub is_forwarded: bool,
    port: ClientPort,
    shutdown: Shutdown,
}

impl Connection {
    pub(super) fn new(
        port: ClientPort,
        kind: ListenerKind,
        keyspace: Option<&str>,
        shutdown: Shutdown,
    ) -> Connection {
        Connection { kind, keyspace: keyspace.map(Arc::from), is_forwarded: false, port, shutdown }
    }

    pub(super) fn forwarded(self) -> Connection {
        Connection { is_forwarded: true, ..self }
    }

    /// Whether a path has a route that this socket may serve.
    pub fn has_route(&self, path: &str) -> bool {
        self.kind != ListenerKind::Metrics && !self.port.0.api.owns(path) && self.port.0.routes.has_path(path)
    }

    /// Has the route table answer a request, after checking its protocol, host and origin.
    pub fn answer_route(&self, request: Request<Body>) -> Pending<'static, Response<Body>> {
        let connection = self.clone();
        Box::pin(async move {
            connection.check_and_dispatch(request).await.unwrap_or_else(Rejection::into_response)
        })
    }

    /// Checks the host that a plain HTTP request to the model's API names, and the site that it comes from. Returns the CORS headers
    /// for the response. A forwarded request has none: the member that the client addressed has checked it, by its own host names.
    ///
    /// # Errors
    /// The host or the site is not allowed.
    pub fn check_site<B>(&self, request: &mut Request<B>) -> Result<Option<Cors>, Rejection> {
        self.guard(request, |guard, request| guard.check_etcd(request))
    }

    fn guard<B>(
        &self,
        request: &mut Request<B>,
        check: fn(&SiteGuard<'_>, &mut Request<B>) -> Result<(), Rejection>,
    ) -> Result<Option<Cors>, Rejection> {
        if self.is_forwarded {
            return Ok(None);
        }
        let (hosts, origins) = (&self.port.0.settings.hosts, &self.port.0.settings.origins);
        let cors = Cors::check(request, hosts, origins)?;
        let auth = request.extensions().get::<Peer>().map(|peer| peer.policy.auth).unwrap_or_default();
        let has_authentication = auth.is_on(self.port.0.api.is_auth_enabled());
        check(&SiteGuard { origins, hosts, has_authentication }, request).map(|()| Some(cors))
    }

    async fn check_and_dispatch(&self, mut request: Request<Body>) -> Result<Response<Body>, Rejection> {
        let is_grpc = has_grpc_content(request.headers());
        self.kind.check(is_grpc)?;
        if is_grpc {
            return Ok(self.dispatch(request).await);
        }
        let cors = self.guard(&mut request, |guard, request| guard.check(request))?;
        let is_preflight = request.method() == Method::OPTIONS;
        let mut response =
            if is_preflight { Response::new(full_body("")) } else { self.dispatch(request).await };
        if let Some(cors) = cors {
            cors.apply(response.headers_mut());
        }
        Ok(response)
    }

    async fn dispatch(&self, request: Request<Body>) -> Response<Body> {
        answer_recorded(request, &|request| self.port.0.routes.dispatch(request)).await
    }

    fn respond(
        &self,
        api: &Responder,
        mut request: Request<RequestBody>,
    ) -> Pending<'static, Response<ResponseBody>> {
        if self.is_forwarded {
            request.extensions_mut().insert(Forwarded);
        } else if self.port.0.admits_only_operators.load(Ordering::Relaxed)
            && !operators_only::admits(&request)
        {
            return Box::pin(operators_only::refuse(request.map(from_network)));
        }
        // A keyspace's own port has a policy, which the API applies before it passes a request on to a route.
        if self.keyspace.is_some() || !self.has_route(request.uri().path()) {
            return api(request);
        }
        let named = named_keyspace(request.headers()).cloned();
        let answer = self.answer_route(request.map(from_network));
        Box::pin(async move {
            let mut response = answer.await;
            response.headers_mut().extend(named.map(|name| (KEYSPACE_HEADER, name)));
            response.map(ResponseBody::Boxed)
        })
    }
}

impl Handler for Connection {
    fn refusal(&self, cause: &str) -> String {
        // The libraries take an answer that is not JSON for a broken connection, after which they cannot repeat a write.
        crate::http::refusal(&serde_json::json!({ "error": "unavailable", "message": cause }).to_string())
    }

    fn serve(self, mut stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        Box::pin(async move {
            let (api, settings, shutdown) =
                (self.port.0.api.clone(), self.port.0.settings.http, self.shutdown.clone());
            // A forwarded client is another member's, and has no other address to try.
            let must_leave = {
                let is_own_client = !self.is_forwarded;
                move || is_own_client && sends_clients_away()
            };
            if let Some(ready) = api.catching_up().or_else(|| must_leave().then(wait_for_return)) {
                let Some(held) = hold_handshake(stream, ready, &shutdown).await else { return };
                stream = Box::new(held);
            }
            // etcd's client goes on using a connection whose requests are refused. So one from before a withdrawal gets a GOAWAY, and its
            // next handshake is held. A client that has not waited for the handshake would only connect again for each request.
            let is_from_before = !must_leave();
            let go_away = Arc::new(Notify::new());
            let (api, trigger) = (api.connect(self.clone()), go_away.clone());
            let respond: Responder = Box::new(move |request| {
                if is_from_before && must_leave() && request.version() == Version::HTTP_2 {
                    trigger.notify_one();
                }
                self.respond(&api, request)
            });
            serve_until(stream, peer, settings, shutdown, respond, Box::pin(go_away.notified())).await;
        })
    }
}

/// Waits until this member takes clients again.
fn wait_for_return<'a>() -> Pending<'a, bool> {
    Box::pin(async {
        while sends_clients_away() {
            tokio::time::sleep(RETURN_POLL).await;
        }
        true
    })
}
