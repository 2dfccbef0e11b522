//! From a call's headers to whoever asks.

use std::net::SocketAddr;
use std::sync::Arc;

use http::{Extensions, HeaderMap, Request};
use kv::{Caller, Need};
use tonic::{Code, Status};

use super::tokens::Bearer;
use super::{Door, door};
use crate::errors;
use crate::front::Front;
use crate::grpc::{Call, Method};

/// Who is at the other end of a connection; an extension of each of its requests.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// Whether it knows by a certificate whom it speaks to.
    pub(crate) is_secure: bool,
    /// The common name of the certificate that it showed, if it had to show one.
    pub(crate) common_name: Option<Arc<str>>,
}

/// Finds out who calls, and whether they may (S1).
pub(crate) async fn admit(
    front: &Front,
    method: Method,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Caller, Status> {
    let needs: &[Need<'_>] = match door(method) {
        _ if !front.auth_status().enabled => return Ok(Caller::Nobody),
        Door::Open => return Ok(Caller::Nobody),
        Door::Stream => return identify(front, headers, extensions).await,
        Door::User => &[Need::User],
        Door::Root => &[Need::Root],
    };
    let admitted = match identify(front, headers, extensions).await {
        Ok(caller) => permit(front, &caller, needs).await.map(|()| caller),
        Err(refusal) => Err(refusal),
    };
    if let Err(status) = &admitted {
        let (service, name, _) = method.describe();
        note_refusal(&format!("{service}/{name}"), extensions, status);
    }
    admitted
}

/// Admits a request for a page that takes role `root` while authentication is on.
pub(crate) async fn admit_root<B: Sync>(front: &Front, request: &Request<B>) -> Result<(), Status> {
    if !front.auth_status().enabled {
        return Ok(());
    }
    let admitted = match identify(front, request.headers(), request.extensions()).await {
        Ok(caller) => permit(front, &caller, &[Need::Root]).await,
        Err(refusal) => Err(refusal),
    };
    admitted.inspect_err(|status| note_refusal(request.uri().path(), request.extensions(), status))
}

/// Nobody is refused for what this member has not heard of yet: that they may by now, or that users are no longer told
/// apart.
async fn permit(front: &Front, caller: &Caller, needs: &[Need<'_>]) -> Result<(), Status> {
    let permitted = || front.reader_by(caller).permit(needs).map_err(errors::of_read);
    match permitted() {
        Err(_) if front.barrier(&Call::internal()).await.is_ok() => permitted(),
        permitted => permitted,
    }
}

/// A line for whoever looks into refusals.
fn note_refusal(rpc: &str, extensions: &Extensions, status: &Status) {
    let peer = extensions.get::<Peer>().map(|peer| peer.address.to_string()).unwrap_or_default();
    if status.code() != Code::Unavailable {
        tracing::info!(target: "audit", peer, rpc, reason = status.message(), "refused");
    }
}

/// A token goes before a certificate, as in etcd.
async fn identify(front: &Front, headers: &HeaderMap, extensions: &Extensions) -> Result<Caller, Status> {
    let Some(token) = token(headers) else {
        let name = extensions.get::<Peer>().and_then(|peer| peer.common_name.clone());
        let revision = front.auth_status().revision;
        return Ok(name.map_or(Caller::Nobody, |name| Caller::User { name, revision }));
    };
    let caller = |Bearer { name, revision }| Caller::User { name, revision };
    if let Some(bearer) = front.tokens.recall(token, front.auth_status().revision) {
        return Ok(caller(bearer));
    }
    if let Some(bearer) = look_up(front, token)? {
        return Ok(caller(bearer));
    }
    // Another member may know users that have not come here yet.
    front.barrier(&Call::internal()).await?;
    look_up(front, token)?.map(caller).ok_or_else(|| errors::INVALID_AUTH_TOKEN.into())
}

/// Whose token it is, if they still are who they were.
fn look_up(front: &Front, token: &str) -> Result<Option<Bearer>, Status> {
    let revision = front.auth_status().revision;
    let Some(secret) = front.own_reader().token_secret().map_err(errors::of_read)? else { return Ok(None) };
    let Some(found) = front.tokens.verify(&secret.0, token) else { return Ok(None) };
    let bearer = &found.0;
    let user = front.own_reader().user(&bearer.name).map_err(errors::of_read)?;
    if user.is_none_or(|user| user.since > bearer.revision) {
        return Ok(None);
    }
    front.tokens.remember(token, &found, revision);
    Ok(Some(found.0))
}

/// Clients of gRPC say `token`, those of HTTP `authorization`, some with "Bearer" before it.
fn token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get("token").or_else(|| headers.get("authorization"))?.to_str().ok()?;
    Some(value.strip_prefix("Bearer ").unwrap_or(value))
}
