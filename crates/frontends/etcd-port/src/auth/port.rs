//! What a keyspace's port refuses because of its own policy. The member that the client connected to checks it, before any forwarding.

use http::{Extensions, Request};
use keyspaces::SYSTEM;
use serving::Peer;
use serving::access_log::Client;
use serving::login::PortAuth;
use tonic::Status;

use super::access::{AccessLevel, access_level};
use crate::context::ServerContext;
use crate::method::Method;

const RESTRICTED: &str = "etcdserver: permission denied: this port is guarded less than the client port, so it serves only its keyspace's data";
const NEEDS_AUTH: &str = "etcdserver: permission denied: this port has auth=required, and etcd's API has no login until `althing auth enable`";

/// Whether the clients of a request's port must log in.
pub(super) fn port_auth(extensions: &Extensions) -> PortAuth {
    extensions.get::<Peer>().map(|peer| peer.policy.auth).unwrap_or_default()
}

/// Checks a request on the port of `keyspace`. `method` is its RPC, if it is one of etcd's. `is_route` says that one of the
/// cluster's routes would answer it.
pub(crate) fn check_port<B>(
    default: &ServerContext,
    keyspace: &str,
    method: Option<Method>,
    is_route: bool,
    request: &Request<B>,
) -> Result<(), Status> {
    let Some(peer) = request.extensions().get::<Peer>() else { return Ok(()) };
    let lacks_auth = peer.policy.auth == PortAuth::Required && !default.auth_status().enabled;
    if !lacks_auth && !peer.policy.is_restricted {
        return Ok(());
    }
    let path = request.uri().path();
    let is_refused = match method {
        Some(method) if access_level(method) == AccessLevel::Public => false,
        Some(method) => lacks_auth || keyspace == SYSTEM || !stays_in_keyspace(method),
        None => path.starts_with("/debug/") || is_route,
    };
    if !is_refused {
        return Ok(());
    }
    let client = Client { address: peer.address.ip(), user: peer.common_name.as_deref() };
    default.accounts.access_log().denied(client, "etcd", &format!("the port of {keyspace} refuses {path}"));
    Err(Status::permission_denied(if lacks_auth { NEEDS_AUTH } else { RESTRICTED }))
}

/// A new RPC is refused until it is listed. `Snapshot` is not listed, because its file holds the cluster's users.
fn stays_in_keyspace(method: Method) -> bool {
    use Method::*;
    matches!(method, Range | RangeStream | Put | DeleteRange | Txn | Watch | Compact | Import)
        || matches!(method, LeaseGrant | LeaseRevoke | LeaseKeepAlive | LeaseTimeToLive | LeaseLeases)
        || matches!(method, Lock | Unlock | Campaign | Proclaim | Leader | Observe | Resign)
        || matches!(method, MemberList | Status | Alarm | Defragment | Hash | HashKv)
}
