//! The client port: gRPC and plain HTTP on the same sockets.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use forwarding::{API_PROTOCOL, Forwarded, Forwarder, Incoming, Upstreams};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header};
use keyspaces::{DEFAULT, KeyspaceError};
use kv_store::Handle;
use serving::http::hold_handshake;
use serving::{Acceptor, Handler, Peer, Shutdown, Tasks};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::config::ServerConfig;
use crate::context::ServerContext;
use crate::forward::{self, Remote};
use crate::grpc::{Body, RequestBody, http_response, skip_message};
use crate::inspector::Inspector;
use crate::keyspace_contexts::Contexts;
use crate::listener::{Listener, ListenerKind};
use crate::method::{Kind, Method};
use crate::router::{route, route_without_keyspace};
use crate::{auth, background, endpoints, errors, gateway, http_router};

const KEYSPACE_HEADER: HeaderName = HeaderName::from_static(api_types::KEYSPACE_METADATA);
/// The same, as clients of the JSON gateway write metadata.
const KEYSPACE_GATEWAY_HEADER: HeaderName = HeaderName::from_static("grpc-metadata-althing-keyspace");

/// A running front-end. Dropping it closes every connection; [`stop`](Server::stop) ends them in good order.
#[derive(Debug)]
pub struct Server {
    tasks: Tasks,
    keyspace_ports: KeyspacePorts,
}

impl Server {
    /// Serves etcd's API on `listeners`. Must be called inside a tokio runtime.
    pub fn serve(
        handle: Handle,
        listeners: impl IntoIterator<Item = impl Into<Listener>>,
        config: ServerConfig,
    ) -> Server {
        Server::start(handle, listeners.into_iter().map(Into::into).collect(), config)
    }

    /// Not generic: all that it spawns, which is the whole front-end, would be compiled again for each caller.
    fn start(handle: Handle, listeners: Vec<Listener>, mut config: ServerConfig) -> Server {
        let shown = listeners.iter().find_map(|listener| listener.socket.tls().cloned());
        config.certificates.extend(shown.map(|tls| ("client", tls)));
        let mut tasks = Tasks::default();
        let contexts = Arc::new(Contexts::new(background::start(handle, config, None, &mut tasks)));
        if let Some(keyspaces) = contexts.default.config.keyspaces.clone() {
            tasks.spawn(contexts.clone().follow(keyspaces));
        }
        if let Some(forwarder) = &contexts.default.config.forwarder {
            serve_tunnels(forwarder, &contexts);
            let (forwarder, shutdown) = (forwarder.clone(), tasks.shutdown());
            tasks.spawn(async move {
                shutdown.requested().await;
                forwarder.drained().await;
            });
        }
        for Listener { socket, kind } in listeners {
            Connection::new(contexts.clone(), kind, None, tasks.shutdown()).accept(socket, &mut tasks);
        }
        Server { tasks, keyspace_ports: KeyspacePorts(contexts) }
    }

    /// Serves keyspaces on ports of their own.
    pub fn keyspace_ports(&self) -> KeyspacePorts {
        self.keyspace_ports.clone()
    }

    /// Lets `inspector` read this server, unless it reads another one already.
    pub fn attach(&self, inspector: &Inspector) {
        inspector.0.get_or_init(|| Arc::downgrade(&self.keyspace_ports.0));
    }

    /// Takes no more connections and no more requests, ends the streams, and waits for the answers to be sent;
    /// after `grace` closes what is left.
    pub async fn stop(self, grace: Duration) {
        self.tasks.stop(grace).await;
    }
}

/// Opens ports on which every request goes to one keyspace.
#[derive(Clone)]
pub struct KeyspacePorts(Arc<Contexts>);

impl KeyspacePorts {
    /// Serves `keyspace` on `listeners` until `tasks` are stopped. The keyspace need not exist yet.
    pub fn serve(&self, keyspace: &str, listeners: Vec<serving::Listener>, tasks: &mut Tasks) {
        let connection =
            Connection::new(self.0.clone(), ListenerKind::Everything, Some(keyspace), tasks.shutdown());
        for listener in listeners {
            connection.clone().accept(listener, tasks);
        }
    }
}

impl fmt::Debug for KeyspacePorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyspacePorts").finish_non_exhaustive()
    }
}

/// Serves the clients that other members pass on: as on a keyspace's own port, or as on the client port.
fn serve_tunnels(forwarder: &Forwarder, contexts: &Arc<Contexts>) {
    for protocol in [forward::PROTOCOL, API_PROTOCOL] {
        let contexts = contexts.clone();
        forwarder.serve(protocol, move |Incoming { stream, keyspace, origin, shutdown }| {
            let keyspace = (protocol != API_PROTOCOL).then_some(keyspace.as_str());
            let connection = Connection::new(contexts.clone(), ListenerKind::Everything, keyspace, shutdown);
            Connection { is_forwarded: true, ..connection }.serve(stream, origin.peer)
        });
    }
}

/// Serves one client connection.
#[derive(Clone)]
struct Connection {
    contexts: Arc<Contexts>,
    kind: ListenerKind,
    /// The keyspace that the port belongs to; `None` on the client port.
    keyspace: Option<Arc<str>>,
    /// Whether another member has passed the client on.
    is_forwarded: bool,
    shutdown: Shutdown,
}

impl Connection {
    fn new(
        contexts: Arc<Contexts>,
        kind: ListenerKind,
        keyspace: Option<&str>,
        shutdown: Shutdown,
    ) -> Connection {
        Connection { contexts, kind, keyspace: keyspace.map(Arc::from), is_forwarded: false, shutdown }
    }

    fn accept(self, socket: serving::Listener, tasks: &mut Tasks) {
        let context = &self.contexts.default;
        let acceptor = Acceptor {
            handshake_timeout: context.config.handshake_timeout,
            certificates_name_users: context.config.certificates_name_users,
            traffic: context.metrics.traffic.clone(),
            shutdown: self.shutdown.clone(),
        };
        tasks.spawn(acceptor.run(socket, self));
    }

    /// Answers a request for the keyspace that its header or its port names.
    async fn answer_in_keyspace(
        &self,
        upstreams: &Upstreams,
        mut request: Request<RequestBody>,
    ) -> Response<Body> {
        let (default, kind) = (&self.contexts.default, self.kind);
        let named = named_keyspace(&request).cloned();
        // The other APIs belong to the cluster, and name keyspaces in their own way.
        let is_other_api = self.keyspace.is_none() && default.config.routes.owns(request.uri().path());
        let name = match &named {
            _ if is_other_api => DEFAULT.into(),
            Some(value) => String::from_utf8_lossy(value.as_bytes()),
            None => self.keyspace.as_deref().unwrap_or(DEFAULT).into(),
        };
        if let Some(mut refusal) = self.refuse_by_policy(&mut request).await {
            refusal.headers_mut().extend(named.map(|name| (KEYSPACE_HEADER, name)));
            return refusal;
        }
        let found = match self.keyspace.as_deref() {
            Some(own) if own != name => {
                Err(KeyspaceError::Invalid(format!("this port serves only keyspace {own:?}")))
            }
            _ => self.find(&name).await,
        };
        let is_served_grpc = kind.serves_grpc() && is_grpc(&request);
        let mut response = match found {
            Ok(Found::Here(context)) if is_served_grpc => route(&context, &mut request).await,
            Ok(Found::Here(context)) => Box::pin(answer_http(context, request, kind)).await,
            Ok(Found::Elsewhere(remote)) if is_served_grpc => Box::pin(remote.grpc(upstreams, request)).await,
            Ok(Found::Elsewhere(remote)) => match refuse_http(default, &request, kind) {
                Some(refusal) => refusal,
                None => Box::pin(remote.http(request)).await,
            },
            Err(error) if is_grpc(&request) => {
                Box::pin(route_without_keyspace(default, &mut request, errors::of_keyspace(error))).await
            }
            Err(error) => {
                let is_passing = matches!(error, KeyspaceError::Unavailable(_));
                let status = if is_passing { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::NOT_FOUND };
                http_response(status, "text/plain; charset=utf-8", Body::Plain(format!("{error}\n").into()))
            }
        };
        response.headers_mut().extend(named.map(|name| (KEYSPACE_HEADER, name)));
        response
    }

    /// The refusal of a request that the policy of a keyspace's port forbids.
    async fn refuse_by_policy(&self, request: &mut Request<RequestBody>) -> Option<Response<Body>> {
        let (default, keyspace) = (&self.contexts.default, self.keyspace.as_deref()?);
        let (path, is_grpc) = (request.uri().path(), is_grpc(request));
        let method = if is_grpc { Method::find(path) } else { gateway::method(path) };
        let status = auth::check_port(default, keyspace, method, request).err()?;
        Some(match method {
            _ if !is_grpc => gateway::refusal(&status),
            // Read before the answer, so that the client sees that and not a broken stream.
            Some(method) if method.describe().2 != Kind::BidiStream => {
                Box::pin(skip_message(default, request)).await;
                status.into_http()
            }
            _ => status.into_http(),
        })
    }

    async fn find(&self, name: &str) -> Result<Found<'_>, KeyspaceError> {
        let default = &self.contexts.default;
        let may_forward = !self.is_forwarded && self.kind != ListenerKind::Metrics;
        if let Some(forwarder) = default.config.forwarder.as_ref().filter(|_| may_forward)
            && let Some(group) = forwarder.locate(name, 0).await?
        {
            return Ok(Found::Elsewhere(Remote { default, forwarder, group }));
        }
        self.contexts.find(name).await.map(Found::Here)
    }
}

/// Who answers for a keyspace.
enum Found<'a> {
    Here(Arc<ServerContext>),
    Elsewhere(Remote<'a>),
}

impl Handler for Connection {
    fn refusal(&self, cause: &str) -> String {
        serving::http::refusal(cause)
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, peer: Peer) {
        let shared = Arc::new((self, Upstreams::default()));
        let (context, shutdown) = (&shared.0.contexts.default, &shared.0.shutdown);
        let ready = context.handle.waiting().map(|_| context.handle.wait_ready());
        let Some(stream) = hold_handshake(stream, ready, shutdown).await else { return };
        serving::http::serve(stream, peer, context.config.http(), shutdown, |request| {
            let shared = shared.clone();
            let mut request = request.map(RequestBody::Network);
            if shared.0.is_forwarded {
                request.extensions_mut().insert(Forwarded);
            }
            // Boxed, because hyper moves it several times before it runs.
            Box::pin(async move {
                let (connection @ Connection { contexts, kind, keyspace, .. }, upstreams) = &*shared;
                Ok::<_, Infallible>(if keyspace.is_some() || named_keyspace(&request).is_some() {
                    Box::pin(connection.answer_in_keyspace(upstreams, request)).await
                } else if kind.serves_grpc() && is_grpc(&request) {
                    route(&contexts.default, &mut request).await
                } else {
                    Box::pin(answer_http(contexts.default.clone(), request, *kind)).await
                })
            })
        })
        .await;
    }
}

impl ListenerKind {
    fn serves_grpc(self) -> bool {
        matches!(self, ListenerKind::Everything | ListenerKind::Grpc)
    }
}

/// The keyspace that a request's headers name.
fn named_keyspace(request: &Request<RequestBody>) -> Option<&HeaderValue> {
    request.headers().get(KEYSPACE_HEADER).or_else(|| request.headers().get(KEYSPACE_GATEWAY_HEADER))
}

/// As in etcd, the gateway's paths take JSON whatever the content type says.
fn is_grpc(request: &Request<RequestBody>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
        && !gateway::owns_path(request.uri().path())
}

/// Answers what is not gRPC, or what arrives where gRPC is not served.
async fn answer_http(
    context: Arc<ServerContext>,
    request: Request<RequestBody>,
    kind: ListenerKind,
) -> Response<Body> {
    match refuse_http(&context, &request, kind) {
        Some(refusal) => refusal,
        None if kind == ListenerKind::Metrics => endpoints::answer(context, request).await,
        None => http_router::answer(context, request).await,
    }
}

/// The refusal of such a request, if this port does not serve it.
fn refuse_http(
    context: &ServerContext,
    request: &Request<RequestBody>,
    kind: ListenerKind,
) -> Option<Response<Body>> {
    let (status, text) = match kind {
        ListenerKind::Metrics => return None,
        ListenerKind::Grpc => (
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "only gRPC is served here; HTTP is served on --listen-client-http-urls\n",
        ),
        _ if is_grpc(request) => (StatusCode::NOT_FOUND, "gRPC is served on --listen-client-urls\n"),
        _ if !context.config.enable_gateway && gateway::owns_path(request.uri().path()) => {
            (StatusCode::NOT_FOUND, "the JSON gateway is turned off by --enable-grpc-gateway=false\n")
        }
        ListenerKind::Everything | ListenerKind::Http => return None,
    };
    Some(http_response(status, "text/plain; charset=utf-8", Body::Plain(text.into())))
}
