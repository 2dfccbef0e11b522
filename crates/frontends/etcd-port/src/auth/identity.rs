//! Identifies the caller from a token or a client certificate, and checks its access level.

use etcd_machine::{Caller, Need};
use http::request::Parts;
use http::{Extensions, HeaderMap};
use serving::Peer;
use serving::login::PortAuth;
use tonic::Status;

use super::access::{AccessLevel, access_level};
use super::access_log::{client, note_refusal};
use super::port::port_auth;
use crate::call::Call;
use crate::context::ServerContext;
use crate::errors;
use crate::method::Method;

/// Identifies the caller and checks its access level (AccessChecked).
pub(crate) async fn admit(
    context: &ServerContext,
    method: Method,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Caller, Status> {
    let needs: &[Need<'_>] = match access_level(method) {
        // `check_port` has refused whatever reaches beyond the keyspace.
        _ if port_auth(extensions) == PortAuth::None => return Ok(Caller::Server),
        _ if !context.auth_status().enabled => {
            return super::guard::check_anonymous(context, method, extensions).await.map(|()| Caller::Nobody);
        }
        AccessLevel::Public => return Ok(Caller::Nobody),
        AccessLevel::Stream => return identify(context, headers, extensions).await,
        AccessLevel::User => &[Need::User],
        AccessLevel::BuiltIn(role) => &[Need::BuiltIn(role)],
        AccessLevel::Root => &[Need::Root],
    };
    check(context, method.describe().1, needs, headers, extensions).await
}

/// Identifies the caller and checks `needs`. A refusal is recorded.
async fn check(
    context: &ServerContext,
    operation: &str,
    needs: &[Need<'_>],
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Caller, Status> {
    let note = |caller: &Caller, status: &Status| {
        note_refusal(context, operation, extensions.get::<Peer>().map(|peer| peer.address), caller, status);
    };
    let caller =
        identify(context, headers, extensions).await.inspect_err(|status| note(&Caller::Nobody, status))?;
    permit(context, &caller, needs).await.inspect_err(|status| note(&caller, status))?;
    Ok(caller)
}

/// Admits a request for a page that takes role `root` while authentication is on.
pub(crate) async fn admit_root(context: &ServerContext, request: &Parts) -> Result<(), Status> {
    let context = context.cluster();
    if !context.auth_status().enabled {
        return Ok(());
    }
    check(context, request.uri.path(), &[Need::Root], &request.headers, &request.extensions).await.map(drop)
}

/// A keyspace checks rights against its own copy of the users, which must be the one that identifies callers.
pub(crate) async fn sync_users(context: &ServerContext, method: Method) -> Result<(), Status> {
    match &context.other {
        Some(other)
            if context.auth_status() != other.default.auth_status()
                && access_level(method) != AccessLevel::Public =>
        {
            other.keyspaces.sync_users(&other.group).await.map_err(errors::of_keyspace)
        }
        _ => Ok(()),
    }
}

/// Before refusing, waits for the latest state: the right may have been granted, or authentication turned off, on another member.
async fn permit(context: &ServerContext, caller: &Caller, needs: &[Need<'_>]) -> Result<(), Status> {
    let permitted = || context.reader_by(caller).permit(needs).map_err(errors::of_read);
    match permitted() {
        Err(_) if context.barrier(&Call::internal()).await.is_ok() => permitted(),
        permitted => permitted,
    }
}

/// Waits briefly for changes of users that other members have acknowledged. Returns whether a quorum of group 0 confirmed this copy.
pub(super) async fn catch_up_users(context: &ServerContext) -> bool {
    let cluster = context.cluster();
    cluster.has_leader() && cluster.handle.read_barrier(cluster.config.election_timeout).await.is_ok()
}

async fn identify(
    context: &ServerContext,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Caller, Status> {
    let caller = find_caller(context, headers, extensions).await?;
    if let Some(client) = client(extensions.get::<Peer>().map(|peer| peer.address), &caller) {
        context.accounts.access_log().authenticated(client);
    }
    Ok(caller)
}

/// A token goes before a certificate, as in etcd.
async fn find_caller(
    context: &ServerContext,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Caller, Status> {
    let Some(token) = token(headers) else {
        let certified = extensions.get::<Peer>().and_then(|peer| context.accounts.check_certificate(peer));
        return Ok(certified.unwrap_or_default());
    };
    let check = || context.accounts.check_token(token).map_err(errors::of_read);
    if let Some(caller) = check()? {
        return Ok(caller);
    }
    // Another member may know users that this one has not applied yet.
    match context.other {
        None => context.barrier(&Call::internal()).await?,
        // This keyspace may have a quorum while group 0 has none, and its client must learn that it needs a new token.
        Some(_) => _ = catch_up_users(context).await,
    }
    check()?.ok_or_else(|| errors::INVALID_AUTH_TOKEN.into())
}

/// Clients of gRPC say `token`, those of HTTP `authorization`, some with "Bearer" before it.
fn token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get("token").or_else(|| headers.get("authorization"))?.to_str().ok()?;
    Some(value.strip_prefix("Bearer ").unwrap_or(value))
}
