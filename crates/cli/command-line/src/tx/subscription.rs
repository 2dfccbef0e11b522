//! `althing subscription add|update|list|show|remove|retry|discard`.

use std::time::Duration;

use api_types::outbox::{
    Discarded, Retried, SetAsideMessage, SetAsideMessages, SubscriptionView, Subscriptions,
};
use clap::{ArgGroup, Args, Subcommand};
use http::Method;
use serde_json::{Value, json};

use super::inspect::{parse_name, read};
use super::outbox::{age_cell, body_cell, counted, state_cell};
use super::resource::read_url;
use crate::client::show::confirm;
use crate::failure::Outcome;
use crate::output;
use crate::table::{Cell, Table};
use client::Client;

const PATH: &str = "/althing/v1/subscriptions";

/// A request may wait for an election, and then for several writes.
const TIMEOUT: Duration = Duration::from_secs(30);

/// `althing subscription`.
#[derive(Debug, Subcommand)]
pub enum SubscriptionCommand {
    /// Deliver a topic's messages to a URL from now on
    Add {
        #[command(flatten)]
        subscription: Subscription,
        /// http(s)://[USER:PASSWORD@]HOST/PATH or service://NAME/PATH; `-` reads it from standard input
        url: String,
        #[command(flatten)]
        settings: Settings,
    },
    /// Change a subscription's URL, login or settings; it keeps its backlog
    #[command(group = ArgGroup::new("change").required(true).multiple(true)
        .args(["url", "accept", "timeout_seconds", "parallel", "set_aside_after", "retry_after_max_seconds"]))]
    Update {
        #[command(flatten)]
        subscription: Subscription,
        /// The new URL, with its login; `-` reads it from standard input
        #[arg(long)]
        url: Option<String>,
        #[command(flatten)]
        settings: Settings,
    },
    /// List the subscriptions, and how far each is behind
    List {
        /// Only those of this topic
        topic: Option<String>,
    },
    /// Show a subscription's settings, and the messages that it has set aside
    Show(Subscription),
    /// Remove a subscription that has no undelivered messages
    #[command(alias = "delete")]
    Remove {
        #[command(flatten)]
        subscription: Subscription,
        /// Remove it even if it has some, and delete them
        #[arg(long)]
        discard: bool,
    },
    /// Deliver messages that were set aside, oldest first; stops at one that fails again
    Retry(Selection),
    /// Delete messages that were set aside, without delivering them
    Discard(Selection),
}

#[derive(Debug, Args)]
pub struct Subscription {
    /// The topic
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    topic: String,
    /// The subscription's name within the topic
    #[arg(value_parser = parse_name)]
    name: String,
}

#[derive(Debug, Args, serde::Serialize)]
#[group(skip)]
pub struct Settings {
    /// Which answers are a success; a new subscription has 2xx
    #[arg(long, value_parser = ["2xx", "dtm"])]
    accept: Option<String>,
    /// How long an answer may take; a new subscription has 30s
    #[arg(long = "call-timeout", value_name = "DURATION", value_parser = parse_seconds)]
    timeout_seconds: Option<u64>,
    /// Deliver up to N keys at a time; 1 keeps the order of all messages, and a new subscription has 16
    #[arg(long, value_name = "N")]
    parallel: Option<u32>,
    /// Set a message aside after N failed calls; a new subscription has 0, which retries for ever
    #[arg(long, value_name = "N")]
    set_aside_after: Option<u32>,
    /// The longest pause that Retry-After can ask for; 0s ignores the header, and a new subscription has 1h
    #[arg(long = "retry-after-max", value_name = "DURATION", value_parser = parse_seconds)]
    retry_after_max_seconds: Option<u64>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").required(true))]
pub struct Selection {
    #[command(flatten)]
    subscription: Subscription,
    /// The message with this id
    #[arg(long, group = "which")]
    id: Option<String>,
    /// All messages that are set aside
    #[arg(long, group = "which")]
    all: bool,
}

/// Runs one subcommand.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn run(client: &Client, command: &SubscriptionCommand) -> Outcome {
    let client = &client.with_timeout(TIMEOUT);
    match command {
        SubscriptionCommand::Add { subscription, url, settings } => {
            put(client, Method::POST, subscription, Some(url), settings).await
        }
        SubscriptionCommand::Update { subscription, url, settings } => {
            put(client, Method::PATCH, subscription, url.as_deref(), settings).await
        }
        SubscriptionCommand::List { topic } => list(client, topic.as_deref()).await,
        SubscriptionCommand::Show(subscription) => show(client, subscription).await,
        SubscriptionCommand::Remove { subscription, discard } => remove(client, subscription, *discard).await,
        SubscriptionCommand::Retry(selection) => retry(client, selection).await,
        SubscriptionCommand::Discard(selection) => discard(client, selection).await,
    }
}

async fn put(
    client: &Client,
    method: Method,
    subscription: &Subscription,
    url: Option<&str>,
    settings: &Settings,
) -> Outcome {
    let mut body = json!(settings);
    body["url"] = url.map(read_url).transpose()?.into();
    let answer: Value = client.api_send(method, &subscription.path(), &body).await?;
    let Subscription { topic, name } = subscription;
    let url = read::<SubscriptionView>(&answer)?.url.unwrap_or_default();
    confirm(client, answer, format_args!("subscription {name} of {topic} calls {url}"))
}

async fn list(client: &Client, topic: Option<&str>) -> Outcome {
    let query = topic.map(|topic| format!("?topic={}", encoded(topic))).unwrap_or_default();
    let answer: Value = client.api_get(&format!("{PATH}{query}")).await?;
    let Subscriptions { subscriptions } = read(&answer)?;
    if client.json || subscriptions.is_empty() {
        return confirm(
            client,
            answer,
            "no subscriptions; `althing subscription add TOPIC NAME URL` adds one",
        );
    }
    output::line(table_of(&subscriptions))
}

async fn show(client: &Client, subscription: &Subscription) -> Outcome {
    let mut answer: Value = client.api_get(&subscription.path()).await?;
    let SetAsideMessages { messages } = client.api_get(&format!("{}/set-aside", subscription.path())).await?;
    if client.json {
        answer["set_aside_messages"] = json!(messages);
        return output::json(&answer);
    }
    let view: SubscriptionView = read(&answer)?;
    let mut parts = vec![table_of(std::slice::from_ref(&view)).to_string()];
    if let SubscriptionView {
        accept: Some(accept),
        timeout_seconds: Some(seconds),
        parallel: Some(parallel),
        set_aside_after: Some(calls),
        retry_after_max_seconds: Some(pause),
        ..
    } = view
    {
        parts.push(format!("settings: --accept {accept} --call-timeout {seconds}s --parallel {parallel} --set-aside-after {calls} --retry-after-max {pause}s"));
    }
    if !messages.is_empty() {
        let mut table = Table::new(&["set aside", "key", "error", "message"]);
        for SetAsideMessage { message, error } in &messages {
            let key = Cell::new(message.key.as_deref().unwrap_or("-"));
            table.add_row([Cell::new(&message.id), key, Cell::new(error), body_cell(message)]);
        }
        parts.push(table.to_string());
    }
    output::line(parts.join("\n\n"))
}

async fn remove(client: &Client, subscription: &Subscription, discard: bool) -> Outcome {
    let path = format!("{}?discard={discard}", subscription.path());
    let answer: Value = client.api_send(Method::DELETE, &path, &json!({})).await?;
    let Subscription { topic, name } = subscription;
    let dropped = if discard {
        format!("; discarded {}", counted(read::<Discarded>(&answer)?.discarded))
    } else {
        String::new()
    };
    confirm(client, answer, format_args!("subscription {name} of {topic} removed{dropped}"))
}

async fn retry(client: &Client, Selection { subscription, id, all }: &Selection) -> Outcome {
    let settings: SubscriptionView = client.api_get(&subscription.path()).await?;
    let call_timeout = Duration::from_secs(settings.timeout_seconds.unwrap_or(0));
    let client = &client.with_timeout(TIMEOUT + call_timeout);
    let path = format!("{}/set-aside/retry", subscription.path());
    let mut delivered = 0;
    loop {
        let answer: Retried = client.api_send(Method::POST, &path, &json!({ "id": id, "all": all })).await?;
        delivered += answer.delivered;
        if answer.remaining == 0 {
            let count = counted(delivered as u64);
            return confirm(client, json!({ "delivered": delivered }), format_args!("delivered {count}"));
        }
    }
}

async fn discard(client: &Client, Selection { subscription, id, all }: &Selection) -> Outcome {
    let path = format!("{}/set-aside/discard", subscription.path());
    let answer: Value = client.api_send(Method::POST, &path, &json!({ "id": id, "all": all })).await?;
    let count = counted(read::<Discarded>(&answer)?.discarded);
    confirm(client, answer, format_args!("discarded {count}"))
}

fn table_of(subscriptions: &[SubscriptionView]) -> Table {
    let mut table = Table::new(&["topic", "name", "url", "waiting", "oldest", "set aside", "state"]);
    for SubscriptionView { topic, name, url, backlog, set_aside, .. } in subscriptions {
        let state = match url {
            None => Cell::verdict("unsubscribed", false),
            Some(_) if backlog.messages == 0 => Cell::verdict("idle", true),
            Some(_) => state_cell(backlog),
        };
        table.add_row([
            Cell::new(topic),
            Cell::new(name),
            Cell::new(url.as_deref().unwrap_or("-")),
            Cell::new(backlog.messages),
            age_cell(backlog),
            Cell::new(set_aside),
            state,
        ]);
    }
    table
}

impl Subscription {
    fn path(&self) -> String {
        format!("{PATH}/{}/{}", encoded(&self.topic), self.name)
    }
}

/// For a path or a query.
fn encoded(topic: &str) -> String {
    form_urlencoded::byte_serialize(topic.as_bytes()).collect::<String>().replace('+', "%20")
}

fn parse_seconds(text: &str) -> Result<u64, String> {
    match crate::duration::parse(text)? {
        duration if duration.subsec_nanos() == 0 => Ok(duration.as_secs()),
        _ => Err("use whole seconds".to_owned()),
    }
}
