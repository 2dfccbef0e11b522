//! The Grants service, an extension of ours: permissions that name a scope.

use etcd_machine::{ANONYMOUS_ROLE, AuthChange, Grant, GrantError, Rule, Scope};
use etcd_proto::{althingpb as pb, authpb};
use keyspaces::{DEFAULT, SYSTEM};
use tonic::Status;

use super::service::{change, permission, permission_message};
use crate::call::Call;
use crate::context::ServerContext;
use crate::errors;

pub(crate) async fn change_grant(
    context: &ServerContext,
    call: Call,
    request: pb::ChangeGrantRequest,
) -> Result<pb::ChangeGrantResponse, Status> {
    let pb::ChangeGrantRequest { role, grant, revoke: revokes } = request;
    let grant = grant.ok_or(errors::PERMISSION_NOT_GIVEN)?;
    let given = grant.permission.filter(|it| authpb::permission::Type::try_from(it.perm_type).is_ok());
    let grant = Grant {
        scope: grant.scope.parse().map_err(invalid)?,
        permission: permission(given.ok_or(errors::PERMISSION_NOT_GIVEN)?),
    };
    if matches!(grant.scope, Scope::Acl(_)) {
        return Err(invalid(GrantError::Acl));
    }
    context.barrier(&call).await?;
    if !context.handle.trusts_peers() {
        return Err(Status::failed_precondition("scoped permissions are not available under PBFT"));
    }
    if !revokes {
        check(context, &role, &grant).await?;
    }
    Ok(pb::ChangeGrantResponse {
        header: change(context, &call, AuthChange::Scoped { role, grant, revokes }).await?,
    })
}

pub(crate) async fn list_grants(
    context: &ServerContext,
    call: Call,
    request: pb::ListGrantsRequest,
) -> Result<pb::ListGrantsResponse, Status> {
    context.barrier(&call).await?;
    let policy = context.reader_by(&call.caller).role_policy(&request.role).map_err(errors::of_read)?;
    let scoped = |rule: Rule| {
        Some(pb::Grant {
            scope: rule.scope?.to_string(),
            permission: Some(permission_message(rule.permission)),
        })
    };
    Ok(pb::ListGrantsResponse {
        header: Some(context.header_now()),
        built_in: !policy.built_in.is_empty(),
        grants: policy.rules.into_iter().filter_map(scoped).collect(),
    })
}

/// Refuses a grant that would not do what it says.
pub(super) async fn check(context: &ServerContext, role: &str, grant: &Grant) -> Result<(), Status> {
    grant.validate().map_err(invalid)?;
    let needs_user = matches!(grant.scope, Scope::Routes | Scope::Hosts | Scope::Resources | Scope::Sagas);
    let refusal = match grant.scope.keyspace() {
        _ if role == etcd_machine::ROOT => {
            "the role root may do everything, and cannot be limited".to_owned()
        }
        _ if role == ANONYMOUS_ROLE && needs_user => {
            format!("the scope {} always needs a login", grant.scope)
        }
        Some(SYSTEM) => {
            "only root may use the keyspace \"system\": name a kind of scope, such as services".to_owned()
        }
        Some(name) if !has_keyspace(context, name).await? => format!("there is no keyspace {name:?}"),
        _ => return Ok(()),
    };
    Err(Status::invalid_argument(refusal))
}

async fn has_keyspace(context: &ServerContext, name: &str) -> Result<bool, Status> {
    match &context.config.keyspaces {
        Some(keyspaces) if name != DEFAULT => {
            Ok(keyspaces.current_catalog().await.map_err(errors::of_keyspace)?.keyspace(name).is_some())
        }
        _ => Ok(name == DEFAULT),
    }
}

fn invalid(error: GrantError) -> Status {
    Status::invalid_argument(error.to_string())
}
