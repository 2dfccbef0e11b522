//! A member's client port: gRPC and plain HTTP on the same sockets, for the cluster's routes and for one data model's API.
//!
//! ```text
//!   client URLs, keyspaces' own ports, tunnels ──▶ Connection ─┬─▶ a route's path: host and origin checks ──▶ RouteTable
//!                                                              └─▶ any other path: the KeyspaceApi
//! ```
//!
//! Routes belong to the cluster, and name keyspaces in their own way. A request to the [`KeyspaceApi`] is for the keyspace of its port,
//! or for the one that its header names.

mod connection;
mod kind;
mod operators_only;
mod settings;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header};

pub use connection::{Connection, Forwarded};
pub use kind::ListenerKind;
pub use settings::PortSettings;

use crate::http::{Body, Responder};
use crate::routes::{Pending, RouteTable};
use crate::{Acceptor, Handler, Listener, Peer, Shutdown, Stream, Tasks, Traffic};

/// The header, or gRPC metadata, that names a request's keyspace. The response repeats it.
pub const KEYSPACE_HEADER: HeaderName = HeaderName::from_static(api_types::KEYSPACE_METADATA);
/// The same, as clients of a JSON gateway write gRPC metadata.
const KEYSPACE_GATEWAY_HEADER: HeaderName = HeaderName::from_static("grpc-metadata-althing-keyspace");

/// The API of the data model that is served on the client port.
pub trait KeyspaceApi: Send + Sync + 'static {
    /// The protocol of the tunnels in which other members forward this API's clients.
    fn tunnel_protocol(&self) -> &'static str;

    /// Counts the bytes of the port's connections.
    fn traffic(&self) -> Arc<Traffic>;

    /// Called for each new connection. While the member catches up, this waits for it, and yields whether it serves now. gRPC
    /// handshakes are held meanwhile, so that clients use other members.
    fn catching_up(&self) -> Option<Pending<'_, bool>>;

    /// Whether the cluster's authentication is on.
    fn is_auth_enabled(&self) -> bool;

    /// Whether a path is known to be this API's, so that the routes need not be searched. Called for every request.
    fn owns(&self, path: &str) -> bool;

    /// Called once for each connection. The responder gets every request of a keyspace's own port, and on other connections those
    /// that have no route.
    fn connect(&self, connection: Connection) -> Responder;
}

/// The client port of one member. Cheap to clone.
#[derive(Clone)]
pub struct ClientPort(Arc<Shared>);

struct Shared {
    settings: PortSettings,
    routes: Box<dyn Routes>,
    api: Arc<dyn KeyspaceApi>,
    admits_only_operators: AtomicBool,
}

/// A route table, whatever the type of its callers.
trait Routes: Send + Sync {
    fn has_path(&self, path: &str) -> bool;
    fn dispatch(&self, request: Request<Body>) -> Pending<'static, Response<Body>>;
}

impl ClientPort {
    /// A port without sockets.
    pub fn new<C: Send + 'static>(
        settings: PortSettings,
        routes: RouteTable<C>,
        api: Arc<dyn KeyspaceApi>,
    ) -> ClientPort {
        ClientPort(Arc::new(Shared {
            settings,
            routes: Box::new(routes),
            api,
            admits_only_operators: false.into(),
        }))
    }

    /// Refuses all requests but probes and an operator's commands, for as long as this port exists. Call it before the port listens.
    pub fn admit_only_operators(&self) {
        self.0.admits_only_operators.store(true, Ordering::Relaxed);
    }

    /// Serves a client or metrics URL until `tasks` stop.
    pub fn listen(&self, listener: Listener, kind: ListenerKind, tasks: &mut Tasks) {
        self.accept(listener, Connection::new(self.clone(), kind, None, tasks.shutdown()), tasks);
    }

    /// Serves a keyspace's own port until `tasks` stop. The keyspace need not exist yet.
    pub fn listen_for_keyspace(&self, keyspace: &str, listeners: Vec<Listener>, tasks: &mut Tasks) {
        let connection =
            Connection::new(self.clone(), ListenerKind::Everything, Some(keyspace), tasks.shutdown());
        for listener in listeners {
            self.accept(listener, connection.clone(), tasks);
        }
    }

    /// Serves a client that another member forwards: as on the port of `keyspace`, or without one as on a client URL.
    pub fn serve_forwarded(
        &self,
        stream: Box<dyn Stream>,
        peer: Peer,
        keyspace: Option<&str>,
        shutdown: Shutdown,
    ) -> Pending<'static, ()> {
        Connection::new(self.clone(), ListenerKind::Everything, keyspace, shutdown)
            .forwarded()
            .serve(stream, peer)
    }

    /// Has a route answer a request that a handler makes for its caller. The login runs again, and the check of the site does not.
    pub fn answer_own(&self, request: Request<Body>) -> Pending<'static, Response<Body>> {
        self.0.routes.dispatch(request)
    }

    fn accept(&self, listener: Listener, connection: Connection, tasks: &mut Tasks) {
        let acceptor =
            Acceptor { traffic: self.0.api.traffic(), ..self.0.settings.acceptor(tasks.shutdown()) };
        tasks.spawn(acceptor.run(listener, connection));
    }
}

impl<C: Send + 'static> Routes for RouteTable<C> {
    fn has_path(&self, path: &str) -> bool {
        self.owns(path)
    }

    fn dispatch(&self, request: Request<Body>) -> Pending<'static, Response<Body>> {
        self.answer(request)
    }
}

/// The keyspace that a request's headers name.
pub fn named_keyspace(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers.get(KEYSPACE_HEADER).or_else(|| headers.get(KEYSPACE_GATEWAY_HEADER))
}

/// Whether a request's content type is gRPC.
pub fn has_grpc_content(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}
