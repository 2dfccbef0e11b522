//! `althing auth enable|disable|status|check`

mod check;

use clap::Subcommand;
use serde_json::json;

use super::role::{self, ROOT};
use super::show::confirm;
use super::user;
use crate::failure::{Failure, Outcome};
use check::CheckArgs;
use client::Client;
use client::proto::pb;

/// `althing auth`.
#[derive(Clone, Debug, Subcommand)]
pub enum AuthCommand {
    /// Require every client to log in; the user root must exist, and is given the role root
    Enable,
    /// Let every client do everything; users and roles are kept
    Disable,
    /// Show whether authentication is on
    Status,
    /// Explain whether a user may read or write something, or run a Redis command; exits with 1 if not
    Check(CheckArgs),
}

/// Shows or switches authentication.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn run(client: &Client, command: &AuthCommand) -> Outcome {
    match command {
        AuthCommand::Enable => {
            ensure_root_role(client).await?;
            client.write(&pb::AuthEnableRequest {}).await?;
            confirm(client, json!({ "enabled": true }), "authentication is on")
        }
        AuthCommand::Disable => {
            client.write(&pb::AuthDisableRequest {}).await?;
            confirm(client, json!({ "enabled": false }), "authentication is off")
        }
        AuthCommand::Check(args) => check::run(client, args).await,
        AuthCommand::Status => {
            let pb::AuthStatusResponse { enabled, auth_revision, .. } =
                client.read(&pb::AuthStatusRequest {}).await?;
            let state = if enabled { "on" } else { "off" };
            let fields = json!({ "enabled": enabled, "auth_revision": auth_revision });
            confirm(client, fields, format_args!("authentication is {state}, auth revision {auth_revision}"))
        }
    }
}

/// Creates and grants the role if it is missing, as etcdctl does.
async fn ensure_root_role(client: &Client) -> Result<(), Failure> {
    if !client.read(&pb::AuthUserListRequest {}).await?.users.iter().any(|user| user == ROOT) {
        return Err(Failure::new("root user does not exist").next("althing user add root"));
    }
    if user::roles(client, ROOT).await?.iter().any(|role| role == ROOT) {
        return Ok(());
    }
    if !role::list(client).await?.iter().any(|role| role == ROOT) {
        role::add(client, ROOT).await?;
    }
    user::grant_role(client, ROOT, ROOT).await
}
