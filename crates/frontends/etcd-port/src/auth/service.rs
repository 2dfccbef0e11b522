//! The Auth service.

mod permissions;

use std::net::{IpAddr, Ipv4Addr};

use etcd_machine::{AuthChange, Permission, PermissionKind, Secret};
use etcd_proto::{authpb, etcdserverpb as pb};
use futures_util::future::BoxFuture;
use service_kit::AccountError;
use serving::login;
use tonic::Status;

use super::access_log::Administration;
use super::identity::catch_up_users;
use crate::call::Call;
use crate::context::ServerContext;
use crate::errors;
use authpb::permission::Type;
pub(crate) use permissions::{Addressed, role_get, role_grant_permission, role_revoke_permission};

/// Refuses a change of users or members that the audit log might not record.
pub(crate) fn admit_administration(context: &ServerContext) -> Result<(), Status> {
    // Not `Unavailable`, after which a client cannot tell whether its change was made.
    let admitted = context.accounts.access_log().admit_administration();
    admitted.map_err(|blocked| Status::failed_precondition(format!("etcdserver: {blocked}")))
}

/// Changes users or roles, and writes down who did.
pub(super) fn change<'a>(
    context: &'a ServerContext,
    call: &'a Call,
    change: AuthChange,
) -> BoxFuture<'a, Result<Option<pb::ResponseHeader>, Status>> {
    Box::pin(async move {
        admit_administration(context)?;
        let audit = Administration::begin(context, call, format!("{change:?}"));
        let changed = audit.end(context.propose(call, etcd_machine::Command::Auth(change)).await);
        if let (Ok(_), Some(keyspaces)) = (&changed, &context.config.keyspaces) {
            keyspaces.publish_users().await;
            if let Some(forwarder) = &context.config.forwarder {
                forwarder.publish_users().await;
            }
        }
        changed.map(|(_, revision)| Some(context.header(revision)))
    })
}

/// Most changes are a request's fields, and answered with a header.
macro_rules! changes {
    ($($name:ident($request:ident: $Request:ident) -> $Response:ident { $change:expr })*) => {
        $(pub(crate) async fn $name(
            context: &ServerContext,
            call: Call,
            $request: pb::$Request,
        ) -> Result<pb::$Response, Status> {
            Ok(pb::$Response { header: change(context, &call, $change).await? })
        })*
    };
}

changes! {
    enable(_request: AuthEnableRequest) -> AuthEnableResponse {
        AuthChange::Enable { token_secret: Secret(rand::random::<[u8; 32]>().to_vec().into()) }
    }
    disable(_request: AuthDisableRequest) -> AuthDisableResponse {
        AuthChange::Disable
    }
    user_delete(request: AuthUserDeleteRequest) -> AuthUserDeleteResponse {
        AuthChange::UserDelete { name: request.name }
    }
    user_grant_role(request: AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse {
        AuthChange::UserGrantRole { user: request.user, role: request.role }
    }
    user_revoke_role(request: AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse {
        AuthChange::UserRevokeRole { user: request.name, role: request.role }
    }
    role_add(request: AuthRoleAddRequest) -> AuthRoleAddResponse {
        AuthChange::RoleAdd { name: request.name }
    }
    role_delete(request: AuthRoleDeleteRequest) -> AuthRoleDeleteResponse {
        AuthChange::RoleDelete { name: request.role }
    }
}

pub(crate) async fn user_add(
    context: &ServerContext,
    call: Call,
    request: pb::AuthUserAddRequest,
) -> Result<pb::AuthUserAddResponse, Status> {
    let has_password = !request.options.is_some_and(|options| options.no_password);
    let password = match has_password {
        // Whoever moves users from one cluster to another knows no passwords.
        true if request.password.is_empty() && !request.hashed_password.is_empty() => {
            Some(Secret(login::decode_hash(&request.hashed_password).map_err(errors::of_password)?))
        }
        true => Some(Secret(context.accounts.hash(request.password).await.map_err(errors::of_password)?)),
        false => None,
    };
    let header = change(context, &call, AuthChange::UserAdd { name: request.name, password }).await?;
    Ok(pb::AuthUserAddResponse { header })
}

pub(crate) async fn user_change_password(
    context: &ServerContext,
    call: Call,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<pb::AuthUserChangePasswordResponse, Status> {
    let hash = match request.password.is_empty() && !request.hashed_password.is_empty() {
        true => login::decode_hash(&request.hashed_password),
        false => context.accounts.hash(request.password).await,
    };
    let password = Secret(hash.map_err(errors::of_password)?);
    let header =
        change(context, &call, AuthChange::UserChangePassword { name: request.name, password }).await?;
    Ok(pb::AuthUserChangePasswordResponse { header })
}

pub(crate) async fn status(
    context: &ServerContext,
    call: Call,
    _request: pb::AuthStatusRequest,
) -> Result<pb::AuthStatusResponse, Status> {
    context.barrier(&call).await?;
    let status = context.auth_status();
    let header = Some(context.header_now());
    Ok(pb::AuthStatusResponse { header, enabled: status.enabled, auth_revision: status.revision })
}

/// A token for a caller with the right password. Only a refusal needs a quorum, since other keyspaces serve without that of group 0.
pub(crate) async fn authenticate(
    context: &ServerContext,
    call: Call,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, Status> {
    let is_current = catch_up_users(context).await;
    let from = call.peer.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.ip());
    let issue = || context.accounts.issue_token(from, &request.name, request.password.clone());
    let issued = match issue().await {
        Err(AccountError::WrongPassword | AccountError::AuthenticationOff) if !is_current => {
            context.barrier(&call).await?;
            issue().await
        }
        issued => issued,
    };
    let token = issued.map_err(|error| match error {
        AccountError::WrongPassword => errors::AUTH_FAILED.into(),
        AccountError::AuthenticationOff => errors::AUTH_NOT_ENABLED.into(),
        AccountError::NoSigningKey => errors::VERIFY_ONLY.into(),
        AccountError::Password(error) => errors::of_password(error),
        AccountError::Read(error) => errors::of_read(error),
    })?;
    Ok(pb::AuthenticateResponse { header: Some(context.header_now()), token })
}

pub(crate) async fn user_get(
    context: &ServerContext,
    call: Call,
    request: pb::AuthUserGetRequest,
) -> Result<pb::AuthUserGetResponse, Status> {
    context.barrier(&call).await?;
    let user = context.reader_by(&call.caller).user(&request.name).map_err(errors::of_read)?;
    let roles = user.ok_or(errors::USER_NOT_FOUND)?.roles;
    Ok(pb::AuthUserGetResponse { header: Some(context.header_now()), roles })
}

pub(crate) async fn user_list(
    context: &ServerContext,
    call: Call,
    _request: pb::AuthUserListRequest,
) -> Result<pb::AuthUserListResponse, Status> {
    context.barrier(&call).await?;
    let users = context.reader_by(&call.caller).users().map_err(errors::of_read)?;
    let users = users.into_iter().map(|(name, _)| name).collect();
    Ok(pb::AuthUserListResponse { header: Some(context.header_now()), users })
}

pub(crate) async fn role_list(
    context: &ServerContext,
    call: Call,
    _request: pb::AuthRoleListRequest,
) -> Result<pb::AuthRoleListResponse, Status> {
    context.barrier(&call).await?;
    let roles = context.reader_by(&call.caller).roles().map_err(errors::of_read)?;
    let roles = roles.into_iter().map(|(name, _)| name).collect();
    Ok(pb::AuthRoleListResponse { header: Some(context.header_now()), roles })
}

pub(super) fn permission(message: authpb::Permission) -> Permission {
    let kind = match message.perm_type() {
        Type::Read => PermissionKind::Read,
        Type::Write => PermissionKind::Write,
        Type::Readwrite => PermissionKind::ReadWrite,
    };
    Permission { kind, key: message.key, range_end: message.range_end }
}

pub(crate) fn permission_message(permission: Permission) -> authpb::Permission {
    let perm_type = match permission.kind {
        PermissionKind::Read => Type::Read,
        PermissionKind::Write => Type::Write,
        PermissionKind::ReadWrite => Type::Readwrite,
    };
    authpb::Permission { perm_type: perm_type.into(), key: permission.key, range_end: permission.range_end }
}
