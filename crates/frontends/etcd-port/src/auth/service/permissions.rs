//! etcd's three RPCs about a role's permissions. Their messages name no scope, so they mean the keyspace that they were sent to.
//!
//! A permission that was stored without a scope holds in every keyspace. So each keyspace shows it, and can change or revoke it.

use bytes::Bytes;
use etcd_machine::{ANONYMOUS_ROLE, AuthChange, AuthTable, Grant, Permission, PermissionKind, ROOT, Scope};
use etcd_proto::UNSCOPED_METADATA;
use etcd_proto::authpb::{self, permission::Type};
use etcd_proto::etcdserverpb as pb;
use http::Request;
use keyspaces::{DEFAULT, Feature};
use tonic::Status;
use types::ColdSort;

use super::{change, permission, permission_message};
use crate::auth::grants;
use crate::call::Call;
use crate::context::ServerContext;
use crate::errors;

/// Which permissions a request is about.
#[derive(Clone, Debug, Default)]
pub(crate) struct Addressed {
    /// `None` is `default`.
    keyspace: Option<String>,
    /// The client lists the scoped permissions by itself.
    lists_only_unscoped: bool,
}

impl Addressed {
    /// Remembers the keyspace that a request's port or header names, since `default` answers for the users of all.
    pub(crate) fn note<B>(request: &mut Request<B>, keyspace: &str) {
        let path = request.uri().path();
        // Any other request is spared the allocation.
        if path.starts_with("/etcdserverpb.Auth/") || path.contains("/auth/") {
            let addressed = Addressed { keyspace: Some(keyspace.to_owned()), ..Addressed::default() };
            request.extensions_mut().insert(addressed);
        }
    }

    pub(crate) fn of<B>(request: &Request<B>) -> Addressed {
        let keyspace = request.extensions().get::<Addressed>().and_then(|noted| noted.keyspace.clone());
        Addressed { keyspace, lists_only_unscoped: request.headers().contains_key(UNSCOPED_METADATA) }
    }

    /// `None` until the upgrade is finalized: a member of the release before would neither show nor revoke a scoped permission here.
    fn scope(&self, context: &ServerContext) -> Option<Scope> {
        let keyspace = self.keyspace.as_deref().unwrap_or(DEFAULT);
        context
            .handle
            .version()
            .has(Feature::GrantsNameKeyspace)
            .then(|| Scope::Keyspace(keyspace.to_owned()))
    }
}

pub(crate) async fn role_grant_permission(
    context: &ServerContext,
    call: Call,
    request: pb::AuthRoleGrantPermissionRequest,
    addressed: &Addressed,
) -> Result<pb::AuthRoleGrantPermissionResponse, Status> {
    let (role, permission) = (request.name, permission(request.perm.ok_or(errors::PERMISSION_NOT_GIVEN)?));
    let unscoped = AuthChange::RoleGrantPermission { role: role.clone(), permission: permission.clone() };
    // First, so that a malformed range gets etcd's error.
    let command = etcd_machine::Command::Auth(unscoped.clone());
    etcd_machine::validate(&command, context.config.max_txn_ops).map_err(errors::of_kv)?;
    let granted = match scope_for(context, &call, addressed, &role, &permission).await? {
        Some(scope) => {
            let grant = Grant { scope, permission };
            grants::check(context, &role, &grant).await?;
            AuthChange::Scoped { role, grant, revokes: false }
        }
        None => unscoped,
    };
    Ok(pb::AuthRoleGrantPermissionResponse { header: change(context, &call, granted).await? })
}

pub(crate) async fn role_revoke_permission(
    context: &ServerContext,
    call: Call,
    request: pb::AuthRoleRevokePermissionRequest,
    addressed: &Addressed,
) -> Result<pb::AuthRoleRevokePermissionResponse, Status> {
    let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = request;
    // A revocation ignores the kind.
    let permission = Permission { kind: PermissionKind::ReadWrite, key, range_end };
    let revoked = match scope_for(context, &call, addressed, &role, &permission).await? {
        Some(scope) => AuthChange::Scoped { role, grant: Grant { scope, permission }, revokes: true },
        None => {
            AuthChange::RoleRevokePermission { role, key: permission.key, range_end: permission.range_end }
        }
    };
    Ok(pb::AuthRoleRevokePermissionResponse { header: change(context, &call, revoked).await? })
}

pub(crate) async fn role_get(
    context: &ServerContext,
    call: Call,
    request: pb::AuthRoleGetRequest,
    addressed: &Addressed,
) -> Result<pb::AuthRoleGetResponse, Status> {
    context.barrier(&call).await?;
    let reader = context.reader_by(&call.caller);
    let mut held = reader.role(&request.role).map_err(errors::of_read)?.ok_or(errors::ROLE_NOT_FOUND)?;
    if let Some(scope) = addressed.scope(context).filter(|_| !addressed.lists_only_unscoped) {
        let rules = reader.role_policy(&request.role).map_err(errors::of_read)?.rules.into_iter();
        held.extend(rules.filter(|rule| rule.scope.as_ref() == Some(&scope)).map(|rule| rule.permission));
        // etcd's order.
        held.cold_sort_by(|a, b| a.key.cmp(&b.key));
    }
    let mut perm: Vec<_> = held.into_iter().map(permission_message).collect();
    if request.role == ROOT {
        let perm_type = Type::Readwrite.into();
        perm = vec![authpb::Permission { perm_type, key: Bytes::new(), range_end: "\0".into() }];
    }
    Ok(pb::AuthRoleGetResponse { header: Some(context.header_now()), perm })
}

/// The scope of the permission that a grant or a revocation of this range is about; `None` for one without a scope.
async fn scope_for(
    context: &ServerContext,
    call: &Call,
    addressed: &Addressed,
    role: &str,
    asked: &Permission,
) -> Result<Option<Scope>, Status> {
    // `root` is not limited by its permissions, and those of a restore only record its progress. Anonymous callers must not get a right
    // from a request that names no scope.
    if [ROOT, AuthTable::RESTORE_ROLE, ANONYMOUS_ROLE].contains(&role) {
        return Ok(None);
    }
    context.barrier(call).await?;
    let unscoped = context.reader_by(&call.caller).role(role).map_err(errors::of_read)?.unwrap_or_default();
    // As in etcd, a grant replaces the permission for the same range. A second one beside it could not narrow the access.
    let is_stored = unscoped.iter().any(|old| old.key == asked.key && old.range_end == asked.range_end);
    Ok(addressed.scope(context).filter(|_| !is_stored))
}
