//! `althing tx outbox list|show|skip|discard`.

use std::time::Duration;

use api_types::outbox::{Backlog, Backlogs, Discarded, MessageView, Messages};
use clap::{ArgGroup, Args, Subcommand};
use http::Method;
use serde_json::{Value, json};

use super::inspect::read;
use crate::client::show::confirm;
use crate::failure::Outcome;
use crate::output;
use crate::table::{Cell, Table};
use client::Client;

const PATH: &str = "/althing/v1/outbox";

#[derive(Debug, Subcommand)]
pub enum OutboxCommand {
    /// List the destinations and subscribers for which messages wait, and why
    List,
    /// Print the messages that wait for a destination
    Show(Receiver),
    /// Give up the next message for a destination or a subscriber, so that those after it are delivered
    Skip(Receiver),
    /// Delete messages that wait for a destination, without delivering them
    #[command(group = ArgGroup::new("which").required(true))]
    Discard {
        #[command(flatten)]
        receiver: Receiver,
        /// The message with this id
        #[arg(long, group = "which")]
        id: Option<String>,
        /// All of them
        #[arg(long, group = "which")]
        all: bool,
    },
}

#[derive(Debug, Args)]
pub struct Receiver {
    /// topic:NAME, stream:KEYSPACE:KEY or list:KEYSPACE:KEY
    destination: String,
    /// Only for this subscriber of the topic
    #[arg(long, value_name = "NAME|URL")]
    subscriber: Option<String>,
}

pub async fn run(client: &Client, command: &OutboxCommand) -> Outcome {
    match command {
        OutboxCommand::List => list(client).await,
        OutboxCommand::Show(receiver) => show(client, receiver).await,
        OutboxCommand::Skip(receiver) => discard(client, receiver, json!({ "next": true })).await,
        OutboxCommand::Discard { receiver, id, .. } => discard(client, receiver, json!({ "id": id })).await,
    }
}

async fn discard(client: &Client, receiver: &Receiver, mut body: Value) -> Outcome {
    body["destination"] = receiver.destination.as_str().into();
    if let Some(subscriber) = &receiver.subscriber {
        body["subscriber"] = subscriber.as_str().into();
    }
    let answer: Value = client.api_send(Method::POST, &format!("{PATH}/discard"), &body).await?;
    let count = counted(read::<Discarded>(&answer)?.discarded);
    confirm(client, answer, format_args!("discarded {count}"))
}

/// A number of messages, with its noun.
pub fn counted(count: u64) -> String {
    format!("{count} {}", if count == 1 { "message" } else { "messages" })
}

/// A message's text, or its bytes in base64.
pub fn body_cell(message: &MessageView) -> Cell {
    match &message.message_base64 {
        Some(encoded) => Cell::new(format!("base64 {encoded}")),
        None => Cell::new(&message.message),
    }
}

/// The age of a backlog's oldest message.
pub fn age_cell(backlog: &Backlog) -> Cell {
    Cell::new(backlog.oldest_age_ms.map(duration_of).as_deref().unwrap_or("-"))
}

/// Whether a backlog is being delivered, or why not.
pub fn state_cell(backlog: &Backlog) -> Cell {
    let Some(failing_for_ms) = backlog.failing_for_ms else { return Cell::verdict("delivering", true) };
    let error = backlog.error.as_deref().unwrap_or("-");
    Cell::verdict(format!("failing for {}: {error}", duration_of(failing_for_ms)), false)
}

fn duration_of(ms: u64) -> String {
    humantime::format_duration(Duration::from_secs(ms / 1000)).to_string()
}

async fn list(client: &Client) -> Outcome {
    let answer: Value = client.api_get(PATH).await?;
    let Backlogs { destinations } = read(&answer)?;
    if client.json || destinations.is_empty() {
        return confirm(client, answer, "no messages wait");
    }
    let mut table = Table::new(&["destination", "subscriber", "messages", "oldest", "state"]);
    for waiting in &destinations {
        let mut receivers =
            Vec::from_iter(waiting.subscribers.iter().map(|it| (it.url.as_str(), &it.backlog)));
        if receivers.is_empty() {
            receivers.push(("-", &waiting.backlog));
        }
        for (url, backlog) in receivers {
            table.add_row([
                Cell::new(&waiting.destination),
                Cell::new(url),
                Cell::new(backlog.messages),
                age_cell(backlog),
                state_cell(backlog),
            ]);
        }
    }
    output::line(table)
}

async fn show(client: &Client, Receiver { destination, subscriber }: &Receiver) -> Outcome {
    let (mut messages, mut from) = (Vec::new(), None);
    loop {
        let given = [
            ("destination", Some(destination)),
            ("subscriber", subscriber.as_ref()),
            ("from", from.as_ref()),
        ];
        let given = given.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
        let page: Messages = client.api_get(&format!("{PATH}/messages?{query}")).await?;
        messages.extend(page.messages);
        from = page.next;
        if from.is_none() {
            break;
        }
    }
    if client.json || messages.is_empty() {
        return confirm(
            client,
            json!({ "messages": messages }),
            format_args!("no messages wait for {destination}"),
        );
    }
    let mut table = Table::new(&["id", "message"]);
    for waiting in &messages {
        table.add_row([Cell::new(&waiting.message.id), body_cell(&waiting.message)]);
    }
    output::line(table)
}
