//! `althing role add|delete|get|list|grant-permission|revoke-permission`, with etcdctl's arguments.

use bytes::Bytes;
use clap::{Subcommand, ValueEnum};
use etcd::proto::authpb;
use serde_json::{Value, json};

use super::range::{RangeArgs, prefix_bounds};
use super::show::{confirm, names};
use crate::failure::{Failure, Outcome};
use crate::output::{self, json_bytes, readable};
use crate::table::Table;
use client::Client;
use client::proto::pb::{self, auth_client::AuthClient};

/// The role that may do everything, and the user who must have it.
pub const ROOT: &str = "root";

/// `althing role`.
#[derive(Clone, Debug, Subcommand)]
pub enum RoleCommand {
    /// Add a role without permissions
    Add {
        /// The role
        name: String,
    },
    /// Delete a role, and revoke it from all users
    Delete {
        /// The role
        name: String,
    },
    /// Show a role's permissions
    Get {
        /// The role
        name: String,
    },
    /// List all roles
    List,
    /// Let a role read or write a key or a range of keys
    GrantPermission {
        /// The role
        name: String,
        /// The access to grant
        #[arg(value_enum, ignore_case = true)]
        access: Access,
        /// Which keys.
        #[command(flatten)]
        range: RangeArgs,
    },
    /// Revoke a permission from a role; name the range that was granted
    RevokePermission {
        /// The role
        name: String,
        /// Which keys.
        #[command(flatten)]
        range: RangeArgs,
    },
}

/// What a permission allows.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Access {
    /// Get and watch
    Read,
    /// Put and delete
    Write,
    /// Both
    Readwrite,
}

/// One permission of one role.
pub struct Permission {
    role: String,
    grant: authpb::Permission,
}

/// Shows or changes roles.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn run(client: &Client, command: &RoleCommand) -> Outcome {
    match command {
        RoleCommand::Add { name } => {
            add(client, name).await?;
            confirm(client, json!({ "role": name, "added": true }), format_args!("role {name} added"))
        }
        RoleCommand::Delete { name } => {
            let request = pb::AuthRoleDeleteRequest { role: name.clone() };
            client.write(async |channel| AuthClient::new(channel).role_delete(request).await).await?;
            confirm(client, json!({ "role": name, "deleted": true }), format_args!("role {name} deleted"))
        }
        RoleCommand::Get { name } => get(client, name).await,
        RoleCommand::List => names(client, "roles", &list(client).await?),
        RoleCommand::GrantPermission { name, access, range } => grant(client, name, *access, range).await,
        RoleCommand::RevokePermission { name, range } => revoke(client, name, range).await,
    }
}

/// Adds a role.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn add(client: &Client, name: &str) -> Result<(), Failure> {
    let request = pb::AuthRoleAddRequest { name: name.to_owned() };
    client.write(async |channel| AuthClient::new(channel).role_add(request).await).await.map(drop)
}

/// The names of all roles.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn list(client: &Client) -> Result<Vec<String>, Failure> {
    let list = async |channel| AuthClient::new(channel).role_list(pb::AuthRoleListRequest {}).await;
    Ok(client.read(list).await?.roles)
}

/// The permissions of a role.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn permissions(client: &Client, name: &str) -> Result<Vec<Permission>, Failure> {
    let request = pb::AuthRoleGetRequest { role: name.to_owned() };
    let found = client.read(async |channel| AuthClient::new(channel).role_get(request.clone()).await).await?;
    Ok(found.perm.into_iter().map(|grant| Permission { role: name.to_owned(), grant }).collect())
}

/// Permissions for people.
pub fn table(permissions: &[Permission]) -> Table {
    let mut rows = Table::new(&["role", "access", "keys"]);
    for permission in permissions {
        let authpb::Permission { key, range_end, .. } = &permission.grant;
        rows.add_row([permission.role.clone(), permission.access(), describe_range(key, range_end)]);
    }
    rows
}

async fn get(client: &Client, name: &str) -> Outcome {
    let permissions = permissions(client, name).await?;
    if !client.json && !permissions.is_empty() {
        return output::line(table(&permissions));
    }
    let fields = json!({ "role": name, "permissions": permissions.iter().map(Permission::as_json).collect::<Value>() });
    let may = if name == ROOT { "may do everything" } else { "has no permissions" };
    confirm(client, fields, format_args!("role {name} {may}"))
}

async fn grant(client: &Client, name: &str, access: Access, range: &RangeArgs) -> Outcome {
    let kind = match access {
        Access::Read => authpb::permission::Type::Read,
        Access::Write => authpb::permission::Type::Write,
        Access::Readwrite => authpb::permission::Type::Readwrite,
    };
    let (key, range_end) = range.bounds();
    let keys = describe_range(&key, &range_end);
    let grant = authpb::Permission { perm_type: kind.into(), key, range_end };
    let request = pb::AuthRoleGrantPermissionRequest { name: name.to_owned(), perm: Some(grant.clone()) };
    client.write(async |channel| AuthClient::new(channel).role_grant_permission(request).await).await?;
    let permission = Permission { role: name.to_owned(), grant };
    let mut fields = permission.as_json();
    fields["granted"] = true.into();
    confirm(client, fields, format_args!("role {name} now has {} access to {keys}", permission.access()))
}

async fn revoke(client: &Client, name: &str, range: &RangeArgs) -> Outcome {
    let (key, range_end) = range.bounds();
    let keys = describe_range(&key, &range_end);
    let fields = json!({ "role": name, "key": json_bytes(&key), "range_end": json_bytes(&range_end), "revoked": true });
    let request = pb::AuthRoleRevokePermissionRequest { role: name.to_owned(), key, range_end };
    client.write(async |channel| AuthClient::new(channel).role_revoke_permission(request).await).await?;
    confirm(client, fields, format_args!("permission for {keys} revoked from role {name}"))
}

impl Permission {
    /// For machines.
    pub fn as_json(&self) -> Value {
        let (key, range_end) = (json_bytes(&self.grant.key), json_bytes(&self.grant.range_end));
        json!({ "role": self.role, "access": self.access(), "key": key, "range_end": range_end })
    }

    fn access(&self) -> String {
        self.grant.perm_type().as_str_name().to_lowercase()
    }
}

fn describe_range(key: &Bytes, end: &Bytes) -> String {
    match (&key[..], &end[..]) {
        (_, b"") => format!("key {}", readable(key)),
        (b"" | b"\0", b"\0") => "all keys".to_owned(),
        (_, b"\0") => format!("keys from {}", readable(key)),
        _ if prefix_bounds(key).1 == end => format!("prefix {}", readable(key)),
        _ => format!("range [{}, {})", readable(key), readable(end)),
    }
}
