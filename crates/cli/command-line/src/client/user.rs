//! `althing user add|delete|get|list|passwd|grant-role|revoke-role`, with etcdctl's arguments.

use clap::{Args, Subcommand};
use http::Method;
use serde_json::{Value, json};

use super::show::{confirm, names};
use super::{password, role};
use crate::failure::{Failure, Outcome};
use crate::output;
use api_types::credentials::{
    DISCARD_PATH, DiscardOldPassword, ROTATE_PATH, RotatePassword, TOKENS_PATH, TokenList,
};
use client::Client;
use client::api::ApiFailure;
use client::proto::pb;

/// `althing user`.
#[derive(Clone, Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user; the password comes from a prompt or standard input
    Add {
        /// The new user, or NAME:PASSWORD
        name: String,
        /// Add a user who can log in only with a client certificate or a token
        #[arg(long, conflicts_with = "new_user_password")]
        no_password: bool,
        /// Where the password comes from.
        #[command(flatten)]
        source: PasswordArgs,
    },
    /// Delete a user
    Delete {
        /// The user
        name: String,
    },
    /// Show a user's roles
    Get {
        /// The user
        name: String,
        /// Show the permissions of those roles too
        #[arg(long)]
        detail: bool,
    },
    /// List all users
    List,
    /// Change a user's password; it comes from a prompt or standard input
    Passwd {
        /// The user
        name: String,
        /// Keep the current password and its logins working too, until --discard-old
        #[arg(long)]
        keep_old: bool,
        /// Only revoke the old password that --keep-old kept
        #[arg(long, conflicts_with_all = ["keep_old", "new_user_password"])]
        discard_old: bool,
        /// Where the password comes from.
        #[command(flatten)]
        source: PasswordArgs,
    },
    /// Grant a role to a user
    GrantRole {
        /// The user
        name: String,
        /// The role
        role: String,
    },
    /// Revoke a role from a user
    RevokeRole {
        /// The user
        name: String,
        /// The role
        role: String,
    },
}

/// Where a new password comes from.
#[derive(Clone, Debug, Args)]
pub struct PasswordArgs {
    /// The new password; other users of this machine can see it in the process list
    #[arg(long, value_name = "PASSWORD")]
    new_user_password: Option<String>,
    /// With false, read standard input without a prompt even if it is a terminal
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    interactive: Option<bool>,
}

impl PasswordArgs {
    fn read(&self, user: &str) -> Result<String, Failure> {
        match &self.new_user_password {
            Some(password) => non_empty(password),
            None => password::read_new(user, self.interactive.unwrap_or(true)),
        }
    }
}

/// Shows or changes users.
///
/// # Errors
/// The password cannot be read, or the cluster refuses or does not answer.
pub async fn run(client: &Client, command: &UserCommand) -> Outcome {
    match command {
        UserCommand::Add { name, no_password, source } => add(client, name, *no_password, source).await,
        UserCommand::Delete { name } => {
            let request = pb::AuthUserDeleteRequest { name: name.clone() };
            client.write(&request).await?;
            confirm(client, json!({ "user": name, "deleted": true }), format_args!("user {name} deleted"))
        }
        UserCommand::Get { name, detail } => get(client, name, *detail).await,
        UserCommand::List => names(client, "users", &client.read(&pb::AuthUserListRequest {}).await?.users),
        UserCommand::Passwd { name, discard_old: true, .. } => {
            client
                .api_send::<Value>(Method::POST, DISCARD_PATH, &DiscardOldPassword { user: name.clone() })
                .await?;
            let fields = json!({ "user": name, "old_password_discarded": true });
            confirm(client, fields, format_args!("old password of user {name} discarded"))
        }
        UserCommand::Passwd { name, keep_old: true, source, .. } => {
            let request = RotatePassword { user: name.clone(), password: source.read(name)? };
            client.api_send::<Value>(Method::POST, ROTATE_PATH, &request).await?;
            let fields = json!({ "user": name, "password_changed": true, "old_password_kept": true });
            confirm(
                client,
                fields,
                format_args!("password of user {name} changed; the old one works until --discard-old"),
            )
        }
        UserCommand::Passwd { name, source, .. } => {
            let password = source.read(name)?;
            let request =
                pb::AuthUserChangePasswordRequest { name: name.clone(), password, ..Default::default() };
            client.write(&request).await?;
            let fields = json!({ "user": name, "password_changed": true });
            confirm(client, fields, format_args!("password of user {name} changed"))
        }
        UserCommand::GrantRole { name, role } => {
            grant_role(client, name, role).await?;
            let fields = json!({ "user": name, "role": role, "granted": true });
            confirm(client, fields, format_args!("role {role} granted to user {name}"))
        }
        UserCommand::RevokeRole { name, role } => {
            let request = pb::AuthUserRevokeRoleRequest { name: name.clone(), role: role.clone() };
            client.write(&request).await?;
            let fields = json!({ "user": name, "role": role, "revoked": true });
            confirm(client, fields, format_args!("role {role} revoked from user {name}"))
        }
    }
}

/// Gives a user a role.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn grant_role(client: &Client, name: &str, role: &str) -> Result<(), Failure> {
    let request = pb::AuthUserGrantRoleRequest { user: name.to_owned(), role: role.to_owned() };
    client.write(&request).await.map(drop)
}

/// The roles of a user.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn roles(client: &Client, name: &str) -> Result<Vec<String>, Failure> {
    let request = pb::AuthUserGetRequest { name: name.to_owned() };
    Ok(client.read(&request).await?.roles)
}

/// Whether Redis' `ACL SETUSER` has switched a user off. Only `root` can tell, but no other caller can ask about a disabled user.
///
/// # Errors
/// No answer.
pub async fn is_disabled(client: &Client, name: &str) -> Result<bool, Failure> {
    // Redis users are called NAME@KEYSPACE.
    if !name.contains('@') {
        return Ok(false);
    }
    match client.api_get::<TokenList>(TOKENS_PATH).await {
        // The caller is not `root`, or the server is etcd.
        Err(ApiFailure::Refused { status, .. }) if status.is_client_error() => Ok(false),
        list => Ok(list?.disabled_users.iter().any(|user| user == name)),
    }
}

async fn add(client: &Client, name: &str, no_password: bool, source: &PasswordArgs) -> Outcome {
    // As in etcdctl, a name may contain a colon if the password is given in another way.
    let inline = name.split_once(':').filter(|_| !no_password && source.new_user_password.is_none());
    let name = inline.map_or(name, |(name, _)| name);
    if name.is_empty() {
        return Err(Failure::new("the user name is empty"));
    }
    let password = match inline {
        Some((_, password)) => non_empty(password)?,
        None if no_password => String::new(),
        None => source.read(name)?,
    };
    let options = Some(etcd_proto::authpb::UserAddOptions { no_password });
    let request = pb::AuthUserAddRequest { name: name.to_owned(), password, options, ..Default::default() };
    client.write(&request).await?;
    confirm(client, json!({ "user": name, "added": true }), format_args!("user {name} added"))
}

async fn get(client: &Client, name: &str, detail: bool) -> Outcome {
    let roles = roles(client, name).await?;
    let mut fields = json!({ "user": name, "roles": roles });
    let mut permissions = Vec::new();
    if detail {
        for role in &roles {
            permissions.extend(role::grants::of_role(client, role).await?.rules);
        }
        fields["permissions"] = permissions.iter().map(role::as_json).collect();
    }
    let mut state = "";
    if is_disabled(client, name).await? {
        fields["disabled"] = true.into();
        state = "is disabled, and ";
    }
    match roles.is_empty() {
        true => confirm(client, fields, format_args!("user {name} {state}has no roles"))?,
        false => {
            confirm(client, fields, format_args!("user {name} {state}has the roles: {}", roles.join(", ")))?
        }
    };
    if client.json || permissions.is_empty() {
        return Ok(());
    }
    output::line(role::table(&permissions))
}

fn non_empty(password: &str) -> Result<String, Failure> {
    if password.is_empty() {
        return Err(Failure::new("the password is empty")
            .next("althing user add NAME --no-password, for a user without one"));
    }
    Ok(password.to_owned())
}
