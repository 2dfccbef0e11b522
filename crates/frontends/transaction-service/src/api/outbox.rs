//! `/althing/v1/outbox`: the messages that wait for delivery, and a way to give them up.

use std::sync::Arc;

use etcd_machine::Need;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use service_kit::outbox::{Destination, Headers};
use service_kit::topics::Subscriber;
use service_kit::{ApiError, Identity};
use transaction_outbox::{Selection, destination_name};

use super::message::{Call, Reply};
use crate::term::Term;

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Backlogs {
    destinations: Vec<Backlog>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "OutboxBacklog")]
struct Backlog {
    /// `topic:NAME`, `stream:KEYSPACE:KEY` or `list:KEYSPACE:KEY`.
    destination: String,
    /// Of a topic, those that its slowest subscriber lacks.
    messages: u64,
    bytes: u64,
    /// The age of the oldest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest_age_ms: Option<u64>,
    /// For how long this leader has failed to deliver one of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    failing_for_ms: Option<u64>,
    /// Why the last delivery failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// Those for which messages wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    subscribers: Vec<SubscriberBacklog>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "OutboxSubscriber")]
struct SubscriberBacklog {
    /// The subscription's name.
    name: String,
    /// Without its secrets.
    url: String,
    messages: u64,
    bytes: u64,
    /// The age of the oldest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest_age_ms: Option<u64>,
    /// For how long this leader has failed to deliver the next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    failing_for_ms: Option<u64>,
    /// Why the last delivery failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Messages<'m> {
    messages: Vec<Waiting<'m>>,
    /// Present if more follow. Pass it as `from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "OutboxMessage")]
struct Waiting<'m> {
    id: &'m str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'m str>,
    /// In a message of bytes, those that are not UTF-8 are replaced.
    message: String,
    /// The exact message, if it was published as bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    message_base64: Option<String>,
    #[serde(default, skip_serializing_if = "Headers::is_empty")]
    headers: Headers,
    /// Who published it.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'m str>,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct Discard {
    /// As the list has it.
    destination: String,
    /// Only the message with this id.
    id: Option<String>,
    /// Only the next message, which holds up the others.
    #[serde(default)]
    next: bool,
    /// Only for the subscriber with this name or URL.
    subscriber: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Discarded {
    pub discarded: u64,
}

pub fn list(term: &Term, identity: &Identity) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let subscriber =
        |(subscriber, backlog): &(Arc<Subscriber>, transaction_outbox::Backlog)| SubscriberBacklog {
            name: subscriber.name(),
            url: subscriber.url.to_string(),
            messages: backlog.messages,
            bytes: backlog.bytes,
            oldest_age_ms: backlog.age_ms(),
            failing_for_ms: backlog.failing_for_ms(),
            error: backlog.error(),
        };
    let backlogs = term.outbox.backlogs().into_iter().map(|(destination, backlog)| Backlog {
        destination: destination_name(&destination),
        messages: backlog.messages,
        bytes: backlog.bytes,
        oldest_age_ms: backlog.age_ms(),
        failing_for_ms: backlog.failing_for_ms(),
        error: backlog.error(),
        subscribers: backlog.subscribers.iter().map(subscriber).collect(),
    });
    Ok(Reply::ok(&Backlogs { destinations: backlogs.collect() }))
}

pub async fn show(term: &Term, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let destination = parse(&call.parameter("destination").unwrap_or_default())?;
    let from = call.parameter("from").map(|from| from.parse()).transpose();
    let from = from.map_err(|_| ApiError::invalid("from must be the field next of an earlier answer"))?;
    let (messages, next) = transaction_outbox::messages(
        &term.outbox,
        &destination,
        call.parameter("subscriber").as_deref(),
        from,
    )
    .await?;
    let messages = messages.iter().map(|it| Waiting {
        id: &it.id,
        key: it.key.as_deref(),
        message: it.body.to_string(),
        message_base64: it.body.to_base64(),
        headers: it.headers.clone(),
        user: it.owner.as_deref(),
    });
    Ok(Reply::ok(&Messages { messages: messages.collect(), next: next.map(|index| index.to_string()) }))
}

pub async fn discard(term: &Term, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let Discard { destination, id, next, subscriber } = call.json().await?;
    let destination = parse(&destination)?;
    let selection = match (&id, next) {
        (None, false) => Selection::All,
        (None, true) => Selection::Next,
        (Some(id), false) => Selection::Id(id),
        (Some(_), true) => return Err(ApiError::invalid("give either id or next")),
    };
    let count =
        transaction_outbox::discard(&term.outbox, &destination, subscriber.as_deref(), selection).await?;
    if count == 0 {
        let which = if id.is_some() { "no message with this id" } else { "no message" };
        let whom = if subscriber.is_some() { "such a subscriber of " } else { "" };
        return Err(ApiError::not_found(format_args!("{which} waits for {whom}{destination}")));
    }
    tracing::info!(target: "audit", user = identity.name(), count, "messages for {destination} discarded");
    Ok(Reply::ok(&Discarded { discarded: count }))
}

fn parse(name: &str) -> Result<Destination, ApiError> {
    let (kind, rest) = name.split_once(':').unwrap_or_default();
    match (kind, rest.split_once(':').map(|(keyspace, key)| (keyspace.to_owned(), key.to_owned()))) {
        ("topic", _) => Ok(Destination::Topic(rest.to_owned())),
        ("stream", Some((keyspace, key))) => Ok(Destination::Stream { keyspace, key }),
        ("list", Some((keyspace, key))) => Ok(Destination::List { keyspace, key }),
        _ => Err(ApiError::invalid("a destination is topic:NAME, stream:KEYSPACE:KEY or list:KEYSPACE:KEY")),
    }
}
