//! Routes a gRPC request to its handler.

use std::sync::Arc;

use bytes::Bytes;
use etcd_proto::etcdserverpb as pb;
use http::{Request, Response};
use serving::routes::Pending;
use tonic::Status;

use crate::call::Call;
use crate::context::ServerContext;
use crate::grpc::{
    Body, Decode, ErasedHandler, Reply, RequestBody, of_messages, server_stream, unary, unary_erased,
};
use crate::method::{Kind, Method};
use crate::recipes::{election, lock};
use crate::{
    auth, cluster, errors, health, import, kv_service, lease, maintenance, range_stream, reflection,
    snapshot, watch,
};

/// Answers one gRPC request. The request is borrowed to keep this future small, because it is moved several times before it runs.
pub(crate) async fn route(
    context: &Arc<ServerContext>,
    request: &mut Request<RequestBody>,
) -> Response<Body> {
    let Some(method) = Method::find(request.uri().path()) else {
        return unknown(request.uri().path()).into_http();
    };
    let context = match &context.other {
        Some(other) if is_cluster_wide(method) => &other.default,
        _ => context,
    };
    if context.cluster().handle.is_learner() && !is_for_learner(method) {
        return Box::pin(refuse(context, method, request, errors::NOT_FOR_LEARNER.into())).await;
    }
    // Only the most frequent calls are unboxed. Each further one could make the future of all of them larger.
    match method {
        Method::Range => {
            unary(context, method, request, |call, range| kv_service::range(context, call, range)).await
        }
        Method::Put => unary(context, method, request, |call, put| kv_service::put(context, call, put)).await,
        Method::Txn => unary(context, method, request, |call, txn| kv_service::txn(context, call, txn)).await,
        Method::DeleteRange => {
            let delete = |call, delete| kv_service::delete_range(context, call, delete);
            Box::pin(unary(context, method, request, delete)).await
        }
        Method::Watch => Box::pin(watch::watch(context, std::mem::take(request))).await,
        Method::LeaseKeepAlive => Box::pin(lease::keep_alive(context, std::mem::take(request))).await,
        _ => Box::pin(route_rare(context, method, request)).await,
    }
}

async fn route_rare(
    context: &Arc<ServerContext>,
    method: Method,
    request: &mut Request<RequestBody>,
) -> Response<Body> {
    match method.describe().2 {
        Kind::Unary => {
            let addressed = auth::Addressed::of(request);
            let handler: ErasedHandler<'_, _> =
                Box::new(move |call, bytes| answer_unary(context, method, addressed, call, bytes));
            unary_erased(context, method, request, handler).await
        }
        Kind::ServerStream => {
            let handler: ErasedHandler<'_, _> =
                Box::new(move |call, bytes| open_stream(context, method, call, bytes));
            server_stream(context, method, request, handler).await
        }
        // `route` has answered the other two.
        Kind::BidiStream => reflection::answer(context, method, std::mem::take(request)).await,
    }
}

/// Decodes the message of a rare unary call, and runs its handler.
fn answer_unary(
    context: &Arc<ServerContext>,
    method: Method,
    addressed: auth::Addressed,
    call: Call,
    bytes: Bytes,
) -> Pending<'_, Result<Body, Status>> {
    macro_rules! answer {
        ($handler:path $(, $more:expr)?) => {
            Box::pin(async move {
                let message = Decode::from_message(bytes)?;
                $handler(context, call, message $(, $more)?).await?.into_body()
            })
        };
    }
    // These requests hold no secrets. Changes of users do, and write their own lines.
    macro_rules! audited {
        ($handler:path) => {
            Box::pin(async move {
                let message = Decode::from_message(bytes)?;
                if !is_upkeep(method) {
                    auth::admit_administration(context)?;
                }
                let audit = auth::Administration::begin(context, &call, format!("{message:?}"));
                audit.end($handler(context, call, message).await)?.into_body()
            })
        };
    }
    match method {
        Method::Compact => audited!(kv_service::compact),
        Method::LeaseGrant => answer!(lease::grant),
        Method::LeaseRevoke => answer!(lease::revoke),
        Method::LeaseTimeToLive => answer!(lease::time_to_live),
        Method::LeaseLeases => answer!(lease::leases),
        Method::Lock => answer!(lock::lock),
        Method::Unlock => answer!(lock::unlock),
        Method::Campaign => answer!(election::campaign),
        Method::Proclaim => answer!(election::proclaim),
        Method::Leader => answer!(election::leader_of),
        Method::Resign => answer!(election::resign),
        Method::MemberList => answer!(cluster::member_list),
        Method::MemberAdd => audited!(cluster::member_add),
        Method::MemberRemove => audited!(cluster::member_remove),
        Method::MemberUpdate => audited!(cluster::member_update),
        Method::MemberPromote => audited!(cluster::member_promote),
        Method::MoveLeader => audited!(maintenance::move_leader),
        Method::Status => answer!(maintenance::status),
        Method::Alarm => answer!(alarm),
        Method::Downgrade => audited!(maintenance::downgrade),
        Method::Defragment => audited!(maintenance::defragment),
        Method::Hash => answer!(maintenance::hash),
        Method::HashKv => answer!(maintenance::hash_kv),
        Method::AuthStatus => answer!(auth::status),
        Method::AuthEnable => answer!(auth::enable),
        Method::AuthDisable => answer!(auth::disable),
        Method::UserAdd => answer!(auth::user_add),
        Method::UserGet => answer!(auth::user_get),
        Method::UserList => answer!(auth::user_list),
        Method::UserDelete => answer!(auth::user_delete),
        Method::UserChangePassword => answer!(auth::user_change_password),
        Method::UserGrantRole => answer!(auth::user_grant_role),
        Method::UserRevokeRole => answer!(auth::user_revoke_role),
        Method::RoleAdd => answer!(auth::role_add),
        Method::RoleGet => answer!(auth::role_get, &addressed),
        Method::RoleList => answer!(auth::role_list),
        Method::RoleDelete => answer!(auth::role_delete),
        Method::RoleGrantPermission => answer!(auth::role_grant_permission, &addressed),
        Method::RoleRevokePermission => answer!(auth::role_revoke_permission, &addressed),
        Method::Authenticate => answer!(auth::authenticate),
        Method::ChangeGrant => answer!(auth::change_grant),
        Method::ListGrants => answer!(auth::list_grants),
        Method::Import => answer!(import::import),
        Method::HealthCheck => answer!(health::check),
        Method::Range | Method::Put | Method::Txn | Method::DeleteRange => {
            unreachable!("`route` answers {method:?}")
        }
        Method::RangeStream
        | Method::Observe
        | Method::Snapshot
        | Method::HealthWatch
        | Method::Watch
        | Method::LeaseKeepAlive
        | Method::Reflect
        | Method::ReflectAlpha => unreachable!("{method:?} is a stream"),
    }
}

/// Decodes the message of a call that is answered with a stream, and runs its handler.
fn open_stream(
    context: &Arc<ServerContext>,
    method: Method,
    call: Call,
    bytes: Bytes,
) -> Pending<'_, Result<tonic::body::Body, Status>> {
    macro_rules! open {
        ($handler:path) => {
            Box::pin(async move {
                let message = Decode::from_message(bytes)?;
                $handler(context, call, message).await.map(of_messages)
            })
        };
    }
    match method {
        Method::RangeStream => open!(range_stream::range_stream),
        Method::Observe => open!(election::observe),
        Method::HealthWatch => open!(health::watch),
        Method::Snapshot => Box::pin(async move {
            let message = Decode::from_message(bytes)?;
            let audit = auth::Administration::begin(context, &call, format!("{message:?}"));
            audit.end(snapshot::snapshot(context, call, message).await).map(of_messages)
        }),
        _ => unreachable!("{method:?} is not answered with a stream"),
    }
}

/// These free space or keep the cluster serving, so they go on while the audit log is blocked. Alarms and snapshots do too.
fn is_upkeep(method: Method) -> bool {
    matches!(method, Method::Compact | Method::Defragment | Method::MoveLeader)
}

/// Reading the alarms is not audited; changing them is.
async fn alarm(
    context: &Arc<ServerContext>,
    call: Call,
    request: pb::AlarmRequest,
) -> Result<pb::AlarmResponse, Status> {
    if request.action() == pb::alarm_request::AlarmAction::Get {
        return maintenance::alarm(context, call, request).await;
    }
    let audit = auth::Administration::begin(context, &call, format!("{request:?}"));
    audit.end(maintenance::alarm(context, call, request).await)
}

/// Answers a request for a keyspace that cannot be served. Logging in and managing the cluster still work.
pub(crate) async fn route_without_keyspace(
    default: &Arc<ServerContext>,
    request: &mut Request<RequestBody>,
    refusal: Status,
) -> Response<Body> {
    match Method::find(request.uri().path()) {
        Some(method) if is_cluster_wide(method) => route(default, request).await,
        Some(method) => refuse(default, method, request, refusal).await,
        None => unknown(request.uri().path()).into_http(),
    }
}

/// Users and members belong to the cluster, whichever keyspace is asked. `MemberList` does not: it gives the keyspace's URLs.
pub(crate) fn is_cluster_wide(method: Method) -> bool {
    use Method::*;
    matches!(method, ChangeGrant | ListGrants | MemberAdd | MemberRemove | MemberUpdate | MemberPromote)
        || method.describe().0 == "etcdserverpb.Auth"
}

/// What a learner answers, as in etcd; of ranges only serializable ones. Clients then turn to another member.
fn is_for_learner(method: Method) -> bool {
    use Method::*;
    matches!(method, Range | Status | Snapshot | HealthCheck | HealthWatch | Reflect | ReflectAlpha)
}

async fn refuse(
    context: &ServerContext,
    method: Method,
    request: &mut Request<RequestBody>,
    status: Status,
) -> Response<Body> {
    let (_, _, kind) = method.describe();
    if kind == Kind::BidiStream {
        return status.into_http(); // its messages may never end
    }
    // The message is read, so that the client sees this answer and not a broken stream.
    let handler: ErasedHandler<'_, _> = Box::new(|_, _| Box::pin(std::future::ready(Err(status))));
    unary_erased(context, method, request, handler).await
}

/// As grpc-go words it.
fn unknown(path: &str) -> Status {
    match path.strip_prefix('/').and_then(|path| path.split_once('/')) {
        Some((service, name)) if is_known_service(service) => {
            Status::unimplemented(format!("unknown method {name} for service {service}"))
        }
        Some((service, _)) => Status::unimplemented(format!("unknown service {service}")),
        None => Status::unimplemented(format!("malformed method name: {path:?}")),
    }
}

fn is_known_service(service: &str) -> bool {
    Method::ALL.iter().any(|method| method.describe().0 == service)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_rpc_is_named_in_its_refusal() {
        assert_eq!(
            unknown("/etcdserverpb.KV/Fly").message(),
            "unknown method Fly for service etcdserverpb.KV"
        );
        assert_eq!(unknown("/nobody.Knows/It").message(), "unknown service nobody.Knows");
        assert_eq!(unknown("/x").message(), "malformed method name: \"/x\"");
    }
}
