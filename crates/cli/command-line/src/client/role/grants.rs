//! Reads and changes the permissions of a role, with and without a scope.

use clap::Args;
use client::Client;
use client::proto::pb;
use etcd_machine::{GrantError, Permission, PermissionKind, Policy, Rule, Scope};
use etcd_proto::althingpb;
use etcd_proto::authpb::{self, permission::Type};

use crate::failure::Failure;

/// The kind of objects that a name is of.
#[derive(Clone, Debug, Args)]
pub struct ScopeArgs {
    /// Apply to names of this kind instead of keys: services, nodes, consul-kv, sessions, routes, hosts, gateway, resources, sagas or traces
    #[arg(long, value_name = "KIND", value_parser = parse_kind)]
    scope: Option<Scope>,
}

impl ScopeArgs {
    /// The scope that `--scope` or `--keyspace` names.
    ///
    /// # Errors
    /// Both are given.
    pub fn resolve(&self, client: &Client) -> Result<Option<Scope>, Failure> {
        match (self.scope.clone(), client.keyspace()) {
            (Some(scope), Some(_)) => {
                Err(Failure::new(format_args!("--scope {scope} belongs to no keyspace"))
                    .next("leave out --keyspace and ALTHING_KEYSPACE"))
            }
            (scope, keyspace) => Ok(scope.or(keyspace.map(|name| Scope::Keyspace(name.to_owned())))),
        }
    }
}

/// Everything that a role allows.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn of_role(client: &Client, role: &str) -> Result<Policy, Failure> {
    let request = althingpb::ListGrantsRequest { role: role.to_owned() };
    let scoped = match client.try_read(&request).await {
        // etcd has no scopes.
        Err(error) if error.is_unimplemented => althingpb::ListGrantsResponse::default(),
        answer => answer?,
    };
    let mut policy = Policy::default();
    let rule = |scope, message| Rule { role: role.to_owned(), scope, permission: permission(message) };
    if scoped.built_in {
        policy.built_in.push(role.to_owned());
    } else {
        let request = pb::AuthRoleGetRequest { role: role.to_owned() };
        let found = client.read_flagged(&request, etcd_proto::UNSCOPED_METADATA).await?;
        policy.rules.extend(found.perm.into_iter().map(|message| rule(None, message)));
    }
    for grant in scoped.grants {
        policy.rules.push(rule(
            Some(grant.scope.parse().map_err(Failure::new)?),
            grant.permission.unwrap_or_default(),
        ));
    }
    Ok(policy)
}

/// Grants a rule, or revokes the one with its scope and range.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn change(client: &Client, rule: &Rule, revoke: bool) -> Result<(), Failure> {
    let Rule { role, scope, permission: Permission { kind, key, range_end } } = rule.clone();
    let perm_type = match kind {
        PermissionKind::Read => Type::Read,
        PermissionKind::Write => Type::Write,
        PermissionKind::ReadWrite => Type::Readwrite,
    };
    let permission = Some(authpb::Permission {
        perm_type: perm_type.into(),
        key: key.clone(),
        range_end: range_end.clone(),
    });
    match scope {
        Some(scope) => {
            let grant = Some(althingpb::Grant { scope: scope.to_string(), permission });
            let request = althingpb::ChangeGrantRequest { role, grant, revoke };
            client.write(&request).await.map(drop)
        }
        None if revoke => {
            let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            client.write(&request).await.map(drop)
        }
        None => {
            let request = pb::AuthRoleGrantPermissionRequest { name: role, perm: permission };
            client.write(&request).await.map(drop)
        }
    }
}

fn permission(message: authpb::Permission) -> Permission {
    let kind = match message.perm_type() {
        Type::Read => PermissionKind::Read,
        Type::Write => PermissionKind::Write,
        Type::Readwrite => PermissionKind::ReadWrite,
    };
    Permission { kind, key: message.key, range_end: message.range_end }
}

fn parse_kind(text: &str) -> Result<Scope, GrantError> {
    match text.parse()? {
        Scope::DeniedCommands(_) | Scope::Acl(_) => Err(GrantError::UnknownScope),
        scope => Ok(scope),
    }
}
