//! `althing resource add|list|remove|grant|revoke`.

use std::path::PathBuf;
use std::time::Duration;

use api_types::transaction::{ResourceKind, ResourceList, ResourceView};
use clap::{Args, Subcommand};
use http::Method;
use report::input;
use serde_json::{Value, json};

use super::inspect::{parse_name, read};
use crate::client::show::confirm;
use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};
use client::Client;

const PATH: &str = "/althing/v1/resources";

/// Adding and removing wait for the database.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const URL_BYTES_MAX: u64 = 8 << 10;
const CA_BYTES_MAX: u64 = 512 << 10;

/// `althing resource`.
#[derive(Debug, Subcommand)]
pub enum ResourceCommand {
    /// Register a database or an HTTP service, after checking its settings
    Add(AddArgs),
    /// List the resources that you may use
    List,
    /// Remove a resource that has no unfinished branch
    #[command(alias = "delete")]
    Remove {
        /// The resource
        #[arg(value_parser = parse_name)]
        name: String,
        /// Remove it even if it is unreachable or has branches, which then stay prepared
        #[arg(long)]
        force: bool,
    },
    /// Let the users with a role use a resource
    Grant(RoleArgs),
    /// Revoke a role's access to a resource
    Revoke(RoleArgs),
}

#[derive(Debug, Args)]
pub struct AddArgs {
    /// The name that transactions use
    #[arg(value_parser = parse_name)]
    name: String,
    /// postgres://USER:PASSWORD@HOST[,HOST…]/DATABASE, mysql://…, mariadb://… or http(s)://…; `-` reads it from standard input. For TLS
    /// to a database, append ?sslmode=verify-full
    url: String,
    /// Use TLS, and verify the database with these CA certificates, in PEM
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Log in to the database with this certificate chain, in PEM
    #[arg(long, value_name = "FILE", requires = "client_key_file")]
    client_cert_file: Option<PathBuf>,
    /// The private key of that certificate, in PEM; it is stored like the URL's password
    #[arg(long, value_name = "FILE", requires = "client_cert_file")]
    client_key_file: Option<PathBuf>,
    /// A role that may use it; repeatable
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Change the URL of an existing resource, for a new password or address; its roles and settings stay
    #[arg(long)]
    replace: bool,
    /// Create Althing's table in a PostgreSQL that publishes all its tables; each subscriber must have that table already
    #[arg(long)]
    subscribers_ready: bool,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, Args, serde::Serialize)]
#[group(skip)]
struct Settings {
    /// Maximum number of connections that run statements [default: 40]
    #[arg(long, value_name = "N")]
    pool_size: Option<u32>,
    /// Maximum number of connections that scan, recover, and finish enlisted branches [default: 8]
    #[arg(long, value_name = "N")]
    recovery_pool_size: Option<u32>,
    /// Close connections older than this [default: 30m]
    #[arg(long = "max-age", value_name = "DURATION", value_parser = |text: &str| crate::duration::parse(text).map(|age| age.as_secs()))]
    max_age_seconds: Option<u64>,
    /// Let the database round a parameter to fit its column, instead of refusing it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_rounding: Option<bool>,
    /// Never mark or end an application's session; one that hangs then keeps its locks after the time-out
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    leave_sessions: Option<bool>,
}

#[derive(Debug, Args)]
pub struct RoleArgs {
    /// The resource
    #[arg(value_parser = parse_name)]
    name: String,
    /// The role
    role: String,
}

/// Runs one subcommand.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn run(client: &Client, command: &ResourceCommand) -> Outcome {
    let client = &client.with_timeout(CHANGE_TIMEOUT);
    match command {
        ResourceCommand::Add(args) => add(client, args).await,
        ResourceCommand::List => list(client).await,
        ResourceCommand::Remove { name, force } => {
            let answer =
                client.api_send(Method::DELETE, &format!("{PATH}/{name}?force={force}"), &json!({})).await?;
            confirm(client, answer, format_args!("resource {name} removed"))
        }
        ResourceCommand::Grant(args) => set_role(client, args, "grant", "may now").await,
        ResourceCommand::Revoke(args) => set_role(client, args, "revoke", "may no longer").await,
    }
}

/// The URL of an argument. `-` reads it from standard input, which keeps its password out of the process list.
pub(super) fn read_url(argument: &str) -> Result<String, Failure> {
    if argument != "-" {
        return Ok(argument.trim().to_owned());
    }
    let read = input::read_bytes(std::io::stdin(), URL_BYTES_MAX).and_then(|bytes| input::decode(&bytes));
    Ok(read.map_err(|error| Failure::new(format_args!("cannot read the URL: {error}")))?.trim().to_owned())
}

async fn add(client: &Client, args: &AddArgs) -> Outcome {
    let url = read_url(&args.url)?;
    let read_pem = |path: &PathBuf| {
        input::read_text_file(path, CA_BYTES_MAX)
            .map_err(|error| Failure::new(format_args!("cannot read {}: {error}", path.display())))
    };
    let ca = args.ca_file.as_ref().map(read_pem).transpose()?;
    let mut body =
        json!({ "name": args.name, "url": url, "ca": ca, "roles": args.roles, "replace": args.replace });
    // Members of 0.8.0 refuse the field.
    if args.subscribers_ready {
        body["subscribers_ready"] = true.into();
    }
    if let (Some(chain), Some(key)) = (&args.client_cert_file, &args.client_key_file) {
        body["client_certificate"] = format!("{}\n{}", read_pem(chain)?, read_pem(key)?).into();
    }
    body["settings"] = json!(args.settings);
    let added: Value = client.api_send(Method::POST, PATH, &body).await?;
    let ResourceView { name, url, warnings, .. } = read(&added)?;
    warnings.into_iter().flatten().for_each(output::warning);
    confirm(client, added, format_args!("resource {name} is {url}"))
}

async fn list(client: &Client) -> Outcome {
    let answer: Value = client.api_get(PATH).await?;
    if client.json {
        return output::json(&answer);
    }
    let ResourceList::<ResourceView> { resources } = read(&answer)?;
    if resources.is_empty() {
        return output::line("no resources; `althing resource add NAME URL` registers one");
    }
    let mut table = Table::new(&["name", "url", "roles", "prepared", "last scan"]);
    for ResourceView { name, kind, url, roles, prepared, scan_error, .. } in resources {
        let scan = match scan_error {
            Some(error) => Cell::verdict(error, false),
            None if kind == ResourceKind::Http => Cell::faint("not scanned"),
            None => Cell::verdict("ok", true),
        };
        let roles = Vec::from_iter(roles).join(", ");
        table.add_row([Cell::new(name), Cell::new(url), Cell::new(roles), Cell::new(prepared), scan]);
    }
    output::line(table)
}

async fn set_role(client: &Client, args: &RoleArgs, verb: &str, may: &str) -> Outcome {
    let RoleArgs { name, role } = args;
    let answer =
        client.api_send(Method::POST, &format!("{PATH}/{name}/{verb}"), &json!({ "role": role })).await?;
    confirm(client, answer, format_args!("role {role} {may} use resource {name}"))
}
