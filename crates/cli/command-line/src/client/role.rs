//! `althing role`: etcdctl's commands and arguments, and scopes.

pub(super) mod grants;

use bytes::Bytes;
use clap::{Subcommand, ValueEnum};
use etcd_machine::{BUILT_IN_ROLES, COMMAND_CATEGORIES, Permission, PermissionKind, Rule, Scope};
use serde_json::{Value, json};

use super::range::{RangeArgs, prefix_bounds};
use super::show::{confirm, names};
use crate::failure::{Failure, Outcome};
use crate::output::{self, json_bytes, readable};
use crate::table::Table;
use client::Client;
use client::proto::pb;
use grants::ScopeArgs;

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
    /// Let a role read or write a key or a range of keys: in one --keyspace or --scope, or else in the keyspace of the endpoint
    GrantPermission {
        /// The role
        name: String,
        /// The access to grant
        #[arg(value_enum, ignore_case = true)]
        access: Access,
        /// Which keys.
        #[command(flatten)]
        range: RangeArgs,
        /// Where.
        #[command(flatten)]
        scope: ScopeArgs,
    },
    /// Revoke a permission from a role; name the range and the scope that were granted
    RevokePermission {
        /// The role
        name: String,
        /// Which keys.
        #[command(flatten)]
        range: RangeArgs,
        /// Where.
        #[command(flatten)]
        scope: ScopeArgs,
    },
    /// Refuse a category of Redis commands to the role's users, in one --keyspace or in all
    DenyCommands {
        /// The role
        name: String,
        /// The category, as ACL CAT lists it, or one command as command:NAME
        #[arg(value_parser = parse_denial)]
        category: String,
    },
    /// Undo deny-commands
    AllowCommands {
        /// The role
        name: String,
        /// The category
        #[arg(value_parser = parse_denial)]
        category: String,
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

/// Shows or changes roles.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn run(client: &Client, command: &RoleCommand) -> Outcome {
    match command {
        RoleCommand::Add { name } if BUILT_IN_ROLES.contains(&name.as_str()) => {
            Err(Failure::new(format_args!("role {name} is built in"))
                .next(format_args!("althing role get {name}")))
        }
        RoleCommand::Add { name } => {
            add(client, name).await?;
            confirm(client, json!({ "role": name, "added": true }), format_args!("role {name} added"))
        }
        RoleCommand::Delete { name } => {
            let request = pb::AuthRoleDeleteRequest { role: name.clone() };
            client.write(&request).await?;
            confirm(client, json!({ "role": name, "deleted": true }), format_args!("role {name} deleted"))
        }
        RoleCommand::Get { name } => get(client, name).await,
        RoleCommand::List => names(client, "roles", &list(client).await?),
        RoleCommand::GrantPermission { name, access, range, scope } => {
            grant(client, &rule(name, scope.resolve(client)?, *access, range.bounds())).await
        }
        RoleCommand::RevokePermission { name, range, scope } => {
            revoke(client, &rule(name, scope.resolve(client)?, Access::Readwrite, range.bounds())).await
        }
        RoleCommand::DenyCommands { name, category } => deny_commands(client, name, category, true).await,
        RoleCommand::AllowCommands { name, category } => deny_commands(client, name, category, false).await,
    }
}

/// Adds a role.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn add(client: &Client, name: &str) -> Result<(), Failure> {
    let request = pb::AuthRoleAddRequest { name: name.to_owned() };
    client.write(&request).await.map(drop)
}

/// The names of all roles.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn list(client: &Client) -> Result<Vec<String>, Failure> {
    Ok(client.read(&pb::AuthRoleListRequest {}).await?.roles)
}

/// Permissions for people. Scopes have a column if there are any.
pub fn table(rules: &[Rule]) -> Table {
    let columns = if rules.iter().any(|rule| rule.scope.is_some()) { 4 } else { 3 };
    let mut rows = Table::new(&["role", "access", "keys", "scope"][..columns]);
    for rule in rules {
        let scope = rule.scope.as_ref().map_or("everywhere".to_owned(), Scope::to_string);
        rows.add_row(
            [rule.role.clone(), access(rule).to_owned(), keys(rule), scope].into_iter().take(columns),
        );
    }
    rows
}

/// A permission for machines.
pub fn as_json(rule: &Rule) -> Value {
    let mut fields = range_as_json(rule);
    fields["access"] = access(rule).into();
    fields
}

async fn get(client: &Client, name: &str) -> Outcome {
    let policy = grants::of_role(client, name).await?;
    if !client.json && !policy.rules.is_empty() {
        return output::line(table(&policy.rules));
    }
    let fields = json!({ "role": name, "permissions": policy.rules.iter().map(as_json).collect::<Value>() });
    let may = match name {
        ROOT => "may do everything",
        _ if policy.has_built_in(etcd_machine::BACKUP_ROLE) => "may take backups",
        _ if policy.has_built_in(etcd_machine::MIRROR_ROLE) => "may mirror the cluster, and take its place",
        _ => "has no permissions",
    };
    confirm(client, fields, format_args!("role {name} {may}"))
}

async fn grant(client: &Client, rule: &Rule) -> Outcome {
    if rule.role == etcd_machine::ANONYMOUS_ROLE && rule.scope.is_none() {
        return Err(Failure::new("a permission for anonymous callers must name its scope")
            .next("--keyspace NAME, or --scope KIND"));
    }
    grants::change(client, rule, false).await?;
    let mut fields = as_json(rule);
    fields["granted"] = true.into();
    confirm(
        client,
        fields,
        format_args!("role {} now has {} access to {}", rule.role, access(rule), keys_in_scope(rule)),
    )
}

async fn revoke(client: &Client, rule: &Rule) -> Outcome {
    grants::change(client, rule, true).await?;
    let mut fields = range_as_json(rule);
    fields["revoked"] = true.into();
    confirm(
        client,
        fields,
        format_args!("permission for {} revoked from role {}", keys_in_scope(rule), rule.role),
    )
}

async fn deny_commands(client: &Client, name: &str, category: &str, denies: bool) -> Outcome {
    let scope = Scope::DeniedCommands(client.keyspace().map(str::to_owned));
    grants::change(
        client,
        &rule(name, Some(scope), Access::Readwrite, (category.to_owned().into(), Bytes::new())),
        !denies,
    )
    .await?;
    let fields =
        json!({ "role": name, "category": category, "keyspace": client.keyspace(), "denied": denies });
    let (when, place) =
        (if denies { "now" } else { "no longer" }, client.keyspace().unwrap_or("every keyspace"));
    confirm(
        client,
        fields,
        format_args!("role {name} {when} denies {} in {place}", describe_denial(category)),
    )
}

fn parse_denial(text: &str) -> Result<String, String> {
    if redis_store::is_deniable(text) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "use command:NAME for a Redis command in lower case, or one of {}",
        COMMAND_CATEGORIES.join(", ")
    ))
}

fn describe_denial(rule: &str) -> String {
    if rule.starts_with(etcd_machine::COMMAND_PREFIX) { rule.to_owned() } else { format!("@{rule}") }
}

fn rule(role: &str, scope: Option<Scope>, access: Access, (key, range_end): (Bytes, Bytes)) -> Rule {
    let kind = match access {
        Access::Read => PermissionKind::Read,
        Access::Write => PermissionKind::Write,
        Access::Readwrite => PermissionKind::ReadWrite,
    };
    Rule { role: role.to_owned(), scope, permission: Permission { kind, key, range_end } }
}

fn range_as_json(Rule { role, scope, permission }: &Rule) -> Value {
    let mut fields = json!({ "role": role, "key": json_bytes(&permission.key), "range_end": json_bytes(&permission.range_end) });
    if let Some(scope) = scope {
        fields["scope"] = scope.to_string().into();
    }
    fields
}

fn access(rule: &Rule) -> &'static str {
    match rule.permission.kind {
        _ if matches!(rule.scope, Some(Scope::DeniedCommands(_))) => "deny",
        _ if matches!(rule.scope, Some(Scope::Acl(_))) => "acl",
        PermissionKind::Read => "read",
        PermissionKind::Write => "write",
        PermissionKind::ReadWrite => "readwrite",
    }
}

fn keys(Rule { scope, permission, .. }: &Rule) -> String {
    match scope {
        Some(Scope::DeniedCommands(_)) => describe_denial(&readable(&permission.key)),
        Some(Scope::Acl(_)) => readable(&permission.key),
        _ => describe_range(&permission.key, &permission.range_end),
    }
}

fn keys_in_scope(rule: &Rule) -> String {
    rule.scope.as_ref().map_or_else(|| keys(rule), |scope| format!("{} in {scope}", keys(rule)))
}

/// A range for people.
pub fn describe_range(key: &Bytes, end: &Bytes) -> String {
    match (&key[..], &end[..]) {
        (_, b"") => format!("key {}", readable(key)),
        (b"" | b"\0", b"\0") => "all keys".to_owned(),
        (_, b"\0") => format!("keys from {}", readable(key)),
        _ if prefix_bounds(key).1 == end => format!("prefix {}", readable(key)),
        _ => format!("range [{}, {})", readable(key), readable(end)),
    }
}
