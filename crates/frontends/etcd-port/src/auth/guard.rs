//! Asks the member's [`KeyspaceGuard`](serving::login::KeyspaceGuard) about etcd's calls.

use http::{Extensions, HeaderMap, StatusCode};
use serving::http::ApiError;
use serving::login::Purpose;
use tonic::Status;

use super::access::{AccessLevel, access_level};
use crate::context::ServerContext;
use crate::errors;
use crate::method::Method;

/// Checks a call that names `keyspace` on a port that is not that keyspace's own.
pub(crate) async fn check_keyspace(
    default: &ServerContext,
    keyspace: &str,
    method: Method,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<(), Status> {
    let Some(guard) = &default.config.keyspace_guard else { return Ok(()) };
    let purpose = match (method, access_level(method)) {
        _ if crate::router::is_cluster_wide(method) => return Ok(()),
        // They show no keys.
        (Method::MemberList | Method::Status, _) | (_, AccessLevel::Public) => return Ok(()),
        (_, AccessLevel::BuiltIn(_)) => Purpose::Save,
        (_, AccessLevel::Root) => Purpose::Manage,
        (_, AccessLevel::User | AccessLevel::Stream) => Purpose::Use,
    };
    guard.check(keyspace, purpose, headers, extensions).await.map_err(refusal)
}

/// Checks a call while authentication is off.
pub(super) async fn check_anonymous(
    context: &ServerContext,
    method: Method,
    extensions: &Extensions,
) -> Result<(), Status> {
    match &context.cluster().config.keyspace_guard {
        Some(guard) if changes_users_or_members(method) => {
            guard.check_cluster_change(extensions).await.map_err(refusal)
        }
        _ => Ok(()),
    }
}

fn changes_users_or_members(method: Method) -> bool {
    access_level(method) == AccessLevel::Root
        && crate::router::is_cluster_wide(method)
        && !matches!(method, Method::UserList | Method::RoleList)
}

fn refusal(error: ApiError) -> Status {
    match error.status {
        // etcd's clients log in again when they get this text.
        StatusCode::UNAUTHORIZED => errors::INVALID_AUTH_TOKEN.into(),
        StatusCode::FORBIDDEN => {
            Status::permission_denied(format!("etcdserver: permission denied: {}", error.message))
        }
        _ => Status::unavailable(error.message),
    }
}
