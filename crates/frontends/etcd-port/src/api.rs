//! Plugs etcd's API into the client port: finds each request's keyspace, and has gRPC or plain HTTP answer it.

use std::sync::Arc;

use etcd_store::Handle;
use forwarding::Upstreams;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use keyspaces::{DEFAULT, KeyspaceError};
use serving::client_port::{Connection, KEYSPACE_HEADER, KeyspaceApi, ListenerKind, named_keyspace};
use serving::http::{Responder, ResponseBody, text_response};
use serving::routes::Pending;
use serving::{Tasks, Traffic};

use crate::config::ServerConfig;
use crate::context::ServerContext;
use crate::forward::{self, Remote};
use crate::grpc::{Body, RequestBody, from_routes, skip_message};
use crate::http_router::is_grpc;
use crate::inspector::Inspector;
use crate::keyspace_contexts::Contexts;
use crate::method::{Kind, Method};
use crate::router::{route, route_without_keyspace};
use crate::{auth, background, errors, gateway, http_router};

/// etcd's API, for all etcd keyspaces of a member.
pub struct Api(Arc<Contexts>);

impl Api {
    /// Starts the background work, which ends with `tasks`. `handle` is the keyspace `default`. Must be called inside a tokio runtime.
    pub fn start(handle: Handle, config: ServerConfig, tasks: &mut Tasks) -> Api {
        let contexts = Arc::new(Contexts::new(background::start(handle, config, None, tasks)));
        if let Some(keyspaces) = contexts.default.config.keyspaces.clone() {
            let state = (contexts.clone(), keyspaces);
            tasks.spawn(serving::supervise("following keyspaces", state, |(contexts, keyspaces)| {
                contexts.follow(keyspaces)
            }));
        }
        Api(contexts)
    }

    /// Lets `inspector` read this API, unless it reads another one already.
    pub fn attach(&self, inspector: &Inspector) {
        inspector.0.get_or_init(|| Arc::downgrade(&self.0));
    }
}

impl KeyspaceApi for Api {
    fn tunnel_protocol(&self) -> &'static str {
        forward::PROTOCOL
    }

    fn traffic(&self) -> Arc<Traffic> {
        self.0.default.metrics.traffic.clone()
    }

    fn catching_up(&self) -> Option<Pending<'_, bool>> {
        let handle = &self.0.default.handle;
        handle.waiting()?;
        Some(handle.wait_ready())
    }

    fn is_auth_enabled(&self) -> bool {
        self.0.default.auth_status().enabled
    }

    fn owns(&self, path: &str) -> bool {
        Method::find(path).is_some() || gateway::owns_path(path)
    }

    fn connect(&self, connection: Connection) -> Responder {
        let client =
            Arc::new(Client { contexts: self.0.clone(), connection, upstreams: Upstreams::default() });
        Box::new(move |request| {
            let (client, mut request) = (client.clone(), request.map(RequestBody::Network));
            Box::pin(async move {
                let Client { contexts, connection, .. } = &*client;
                // The other two futures are boxed, so that that of a gRPC call to `default` stays small.
                let response = if connection.keyspace.is_some() || named_keyspace(request.headers()).is_some()
                {
                    Box::pin(client.answer_in_keyspace(request)).await
                } else if connection.kind.serves_grpc() && is_grpc(&request) {
                    route(&contexts.default, &mut request).await
                } else {
                    Box::pin(http_router::answer(contexts.default.clone(), connection, request)).await
                };
                response.map(ResponseBody::from)
            })
        })
    }
}

/// One client connection.
struct Client {
    contexts: Arc<Contexts>,
    connection: Connection,
    /// Its connections to the hosts of keyspaces that have no replica here.
    upstreams: Upstreams,
}

/// Who answers for a keyspace.
enum Found<'a> {
    Here(Arc<ServerContext>),
    Elsewhere(Remote<'a>),
}

impl Client {
    /// Answers a request for the keyspace that its header or its port names.
    async fn answer_in_keyspace(&self, mut request: Request<RequestBody>) -> Response<Body> {
        let Client { contexts, connection, upstreams } = self;
        let named = named_keyspace(request.headers()).cloned();
        let name = match &named {
            Some(value) => String::from_utf8_lossy(value.as_bytes()),
            None => connection.keyspace.as_deref().unwrap_or(DEFAULT).into(),
        };
        auth::Addressed::note(&mut request, &name);
        // The port of `default` serves the cluster's routes too.
        let is_route =
            connection.keyspace.as_deref() == Some(DEFAULT) && connection.has_route(request.uri().path());
        if let Some(mut refusal) = self.refuse_by_policy(&name, &mut request, is_route).await {
            refusal.headers_mut().extend(named.map(|name| (KEYSPACE_HEADER, name)));
            return refusal;
        }
        let found = match connection.keyspace.as_deref() {
            Some(own) if own != name => {
                Err(KeyspaceError::Invalid(format!("this port serves only keyspace {own:?}")))
            }
            _ => self.find(&name).await,
        };
        let is_served_grpc = connection.kind.serves_grpc() && is_grpc(&request);
        let mut response = match found {
            Ok(_) if is_route => {
                let request = request.map(|body| body.map_err(std::io::Error::other).boxed_unsync());
                connection.answer_route(request).await.map(from_routes)
            }
            Ok(Found::Here(context)) if is_served_grpc => route(&context, &mut request).await,
            Ok(Found::Here(context)) => Box::pin(http_router::answer(context, connection, request)).await,
            Ok(Found::Elsewhere(remote)) if is_served_grpc => Box::pin(remote.grpc(upstreams, request)).await,
            Ok(Found::Elsewhere(remote)) => Box::pin(remote.http(connection, request)).await,
            Err(error) if is_grpc(&request) => {
                note_missing(&error);
                Box::pin(route_without_keyspace(&contexts.default, &mut request, errors::of_keyspace(error)))
                    .await
            }
            Err(error) => {
                note_missing(&error);
                let is_passing = matches!(error, KeyspaceError::Unavailable(_));
                let status = if is_passing { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::NOT_FOUND };
                text_response(status, format!("{error}\n")).map(from_routes)
            }
        };
        response.headers_mut().extend(named.map(|name| (KEYSPACE_HEADER, name)));
        response
    }

    /// The refusal of a request that the policy of a keyspace's port forbids: of the port that it came to, or else of the keyspace `name`.
    async fn refuse_by_policy(
        &self,
        name: &str,
        request: &mut Request<RequestBody>,
        is_route: bool,
    ) -> Option<Response<Body>> {
        let default = &self.contexts.default;
        let (path, is_grpc) = (request.uri().path(), is_grpc(request));
        let method = if is_grpc { Method::find(path) } else { gateway::method(path) };
        let verdict = match self.connection.keyspace.as_deref() {
            Some(own) => auth::check_port(default, own, method, is_route, request),
            None => {
                auth::check_keyspace(default, name, method?, request.headers(), request.extensions()).await
            }
        };
        let status = verdict.err()?;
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
        let may_forward = !self.connection.is_forwarded && self.connection.kind != ListenerKind::Metrics;
        if let Some(forwarder) = default.config.forwarder.as_ref().filter(|_| may_forward)
            && let Some(group) = forwarder.locate(name, 0).await?
        {
            return Ok(Found::Elsewhere(Remote { default, forwarder, group }));
        }
        self.contexts.find(name).await.map(Found::Here)
    }
}

fn note_missing(error: &KeyspaceError) {
    if matches!(error, KeyspaceError::NotFound(_)) {
        serving::refusals::note_failure("etcd requests", crate::failures::NO_KEYSPACE);
    }
}
