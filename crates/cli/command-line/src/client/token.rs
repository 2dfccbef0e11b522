//! `althing token create|list|revoke`.

use std::time::{Duration, UNIX_EPOCH};

use api_types::credentials::{NewToken, REVOKE_PATH, TOKENS_PATH, TokenList, TokenName};
use clap::{Args, Subcommand};
use client::Client;
use http::Method;
use report::table::Table;
use serde_json::{Value, json};

use super::show::confirm;
use crate::failure::Outcome;
use crate::output;

/// `althing token`.
#[derive(Clone, Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token with a user's rights, and print it; it cannot be shown again
    Create(TokenArgs),
    /// List the tokens, without their secrets
    List {
        /// Only this user's
        #[arg(value_name = "USER")]
        owner: Option<String>,
    },
    /// Revoke a token; connections that logged in with it lose their rights
    Revoke(TokenArgs),
}

/// Names one token.
#[derive(Clone, Debug, Args)]
pub struct TokenArgs {
    /// The user whose rights it has
    #[arg(value_name = "USER")]
    owner: String,
    /// The token's name, such as ci
    name: String,
}

/// Shows or changes tokens.
///
/// # Errors
/// The cluster refuses or does not answer.
pub async fn run(client: &Client, command: TokenCommand) -> Outcome {
    match command {
        TokenCommand::Create(TokenArgs { owner: user, name }) => {
            let request = TokenName { user, name };
            let NewToken { token } = client.api_send(Method::POST, TOKENS_PATH, &request).await?;
            confirm(client, json!({ "user": request.user, "name": request.name, "token": token }), &token)
        }
        TokenCommand::List { owner } => list(client, owner.as_deref()).await,
        TokenCommand::Revoke(TokenArgs { owner: user, name }) => {
            let request = TokenName { user: user.clone(), name: name.clone() };
            client.api_send::<Value>(Method::POST, REVOKE_PATH, &request).await?;
            let fields = json!({ "user": user, "name": name, "revoked": true });
            confirm(client, fields, format_args!("token {name} of user {user} revoked"))
        }
    }
}

async fn list(client: &Client, owner: Option<&str>) -> Outcome {
    let mut list: TokenList = client.api_get(TOKENS_PATH).await?;
    if let Some(owner) = owner {
        list.tokens.retain(|token| token.user == owner);
        list.old_passwords.retain(|user| user == owner);
        list.disabled_users.retain(|user| user == owner);
    }
    if client.json {
        return output::json(&json!(list));
    }
    for user in &list.disabled_users {
        output::warning(format_args!("user {user:?} is disabled, so its passwords and tokens do not work"));
    }
    for user in list.old_passwords.iter().filter(|user| !list.disabled_users.contains(user)) {
        output::warning(format_args!("the old password of user {user:?} still works"));
    }
    if list.tokens.is_empty() {
        return output::line("there are no tokens");
    }
    let mut table = Table::new(&["user", "name", "created"]);
    for token in list.tokens {
        let created = humantime::format_rfc3339(UNIX_EPOCH + Duration::from_secs(token.created_unix));
        table.add_row([output::readable(token.user.as_bytes()), token.name, created.to_string()]);
    }
    output::line(table)
}
