//! Passes a request on from an agent to a member.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode, Uri, header};
use service_kit::{ApiError, json};
use serving::Interruption;
use serving::http::{Body, full_body};

use super::call::{NODE_HEADER, Reply, freshness, read_body};
use crate::feed::MemberClient;
use crate::handle::Registry;
use crate::{local_callers, waits};

/// Longer than the longest blocking query.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(11 * 60);

pub(super) async fn forward(
    registry: &Registry,
    client: &dyn MemberClient,
    has_login: bool,
    request: Request<Body>,
) -> Reply {
    // As in Consul, the leader and the peers need no token: programs ask for them to learn whether their agent works.
    let is_public = request.uri().path().starts_with("/v1/status/");
    let credentials = local_callers::credentials(&request, has_login && !is_public)?;
    if request.uri().path().starts_with("/v1/session/create") {
        registry.check_owner(&registry.catalog().unwrap_or_default())?;
    }
    let index = json::query(&request, "index").and_then(|index| index.parse::<u64>().ok());
    let is_blocking = request.method() == Method::GET && index.is_some_and(|index| index > 0);
    let is_stale = json::query(&request, "stale").is_some();
    let (head, body) = request.into_parts();
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let mut forwarded = Request::builder().method(&head.method).uri(path);
    for (name, value) in &credentials {
        forwarded = forwarded.header(name, value);
    }
    let node = HeaderValue::from_bytes(registry.node_name().as_bytes()).map_err(ApiError::internal)?;
    let body = read_body(&head.headers, body).await?;
    let mut forwarded = forwarded.header(NODE_HEADER, node).body(body).map_err(ApiError::invalid)?;
    if !is_blocking {
        return send(client, forwarded).await;
    }
    let interruption = tokio::select! {
        biased;
        interruption = registry.interrupted(freshness(is_stale)) => interruption,
        reply = send(client, forwarded.clone()) => return reply,
    };
    if interruption != Interruption::Stopping {
        return Err(waits::refusal(registry, interruption));
    }
    // A stopping member, too, answers with the current state.
    *forwarded.uri_mut() = without_index(forwarded.uri())?;
    send(client, forwarded).await
}

async fn send(client: &dyn MemberClient, request: Request<Bytes>) -> Reply {
    let mut response =
        tokio::time::timeout(FORWARD_TIMEOUT, client.send(request)).await.map_err(|_| {
            ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", "no member answered in time")
        })??;
    for hop_by_hop in [header::CONNECTION, header::TRANSFER_ENCODING] {
        response.headers_mut().remove(hop_by_hop);
    }
    Ok(response.map(full_body))
}

fn without_index(uri: &Uri) -> Result<Uri, ApiError> {
    let others = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
        .filter(|(name, _)| name != "index");
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(others).finish();
    format!("{}?{query}", uri.path()).parse().map_err(ApiError::invalid)
}
