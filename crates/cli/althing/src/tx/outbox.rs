//! `althing tx outbox list|show|discard`.

use std::time::Duration;

use clap::{ArgGroup, Subcommand};
use http::Method;
use serde_json::{Value, json};

use super::inspect::{items, text};
use crate::client::show::confirm;
use crate::failure::Outcome;
use crate::output;
use crate::table::{Cell, Table};
use client::Client;

const PATH: &str = "/althing/v1/outbox";

#[derive(Debug, Subcommand)]
pub enum OutboxCommand {
    /// List the destinations for which messages wait, and why
    List,
    /// Print the messages that wait for a destination
    Show {
        /// topic:NAME, stream:KEYSPACE:KEY or list:KEYSPACE:KEY
        destination: String,
    },
    /// Delete messages that wait for a destination, without delivering them
    #[command(group = ArgGroup::new("which").required(true))]
    Discard {
        /// topic:NAME, stream:KEYSPACE:KEY or list:KEYSPACE:KEY
        destination: String,
        /// The message with this id
        #[arg(long, group = "which")]
        id: Option<String>,
        /// All of them
        #[arg(long, group = "which")]
        all: bool,
    },
}

pub async fn run(client: &Client, command: &OutboxCommand) -> Outcome {
    match command {
        OutboxCommand::List => list(client).await,
        OutboxCommand::Show { destination } => show(client, destination).await,
        OutboxCommand::Discard { destination, id, .. } => {
            let (path, body) = (format!("{PATH}/discard"), json!({ "destination": destination, "id": id }));
            let answer: Value = client.api_send(Method::POST, &path, &body).await?;
            let count = &answer["discarded"];
            confirm(
                client,
                answer.clone(),
                format_args!("discarded {count} {}", if count == 1 { "message" } else { "messages" }),
            )
        }
    }
}

async fn list(client: &Client) -> Outcome {
    let answer: Value = client.api_get(PATH).await?;
    let backlogs = items(&answer["destinations"]);
    if client.json || backlogs.is_empty() {
        return confirm(client, answer, "no messages wait");
    }
    let mut table = Table::new(&["destination", "messages", "state"]);
    for backlog in backlogs {
        let failure = backlog["failing_for_ms"].as_u64().map(|ms| {
            format!(
                "failing for {}: {}",
                humantime::format_duration(Duration::from_secs(ms / 1000)),
                text(&backlog["error"])
            )
        });
        let state = Cell::verdict(failure.as_deref().unwrap_or("delivering"), failure.is_none());
        table.add_row([Cell::new(text(&backlog["destination"])), Cell::new(&backlog["messages"]), state]);
    }
    output::line(table)
}

async fn show(client: &Client, destination: &str) -> Outcome {
    let query: String = form_urlencoded::byte_serialize(destination.as_bytes()).collect();
    let answer: Value = client.api_get(&format!("{PATH}/messages?destination={query}")).await?;
    let messages = items(&answer["messages"]);
    if client.json || messages.is_empty() {
        return confirm(client, answer, format_args!("no messages wait for {destination}"));
    }
    let mut table = Table::new(&["id", "message"]);
    for message in messages {
        table.add_row([text(&message["id"]), text(&message["message"])]);
    }
    output::line(table)
}
