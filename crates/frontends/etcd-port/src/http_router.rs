//! Routes plain HTTP requests to the JSON gateway or an endpoint, after checking their socket, host and origin.

use std::sync::Arc;

use http::{Method, Request, Response, StatusCode};
use serving::client_port::{Connection, ListenerKind, has_grpc_content};
use serving::http::{Cors, Rejection};

use crate::context::ServerContext;
use crate::grpc::{Body, RequestBody, from_routes};
use crate::{endpoints, gateway};

/// Whether a request is gRPC. As in etcd, the gateway's paths take JSON whatever the content type says.
pub(crate) fn is_grpc(request: &Request<RequestBody>) -> bool {
    has_grpc_content(request.headers()) && !gateway::owns_path(request.uri().path())
}

/// Answers a request that is not gRPC, or that arrives where gRPC is not served.
pub(crate) async fn answer(
    context: Arc<ServerContext>,
    connection: &Connection,
    mut request: Request<RequestBody>,
) -> Response<Body> {
    if connection.kind == ListenerKind::Metrics {
        return endpoints::answer(context, request).await;
    }
    let cors = match admit(&context, connection, &mut request) {
        Ok(cors) => cors,
        Err(rejection) => return rejected(rejection),
    };
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::Empty)
    } else if gateway::owns_path(request.uri().path()) {
        gateway::answer(context, request).await
    } else {
        endpoints::answer(context, request).await
    };
    if let Some(cors) = cors {
        cors.apply(response.headers_mut());
    }
    response
}

/// Checks that this socket serves such a request, and that its host and origin are allowed. Returns the response's CORS headers.
pub(crate) fn admit(
    context: &ServerContext,
    connection: &Connection,
    request: &mut Request<RequestBody>,
) -> Result<Option<Cors>, Rejection> {
    connection.kind.check(is_grpc(request))?;
    if !context.config.enable_gateway && gateway::owns_path(request.uri().path()) {
        let text = "the JSON gateway is turned off by --enable-grpc-gateway=false\n".to_owned();
        return Err(Rejection { status: StatusCode::NOT_FOUND, text });
    }
    connection.check_site(request)
}

pub(crate) fn rejected(rejection: Rejection) -> Response<Body> {
    rejection.into_response().map(from_routes)
}
