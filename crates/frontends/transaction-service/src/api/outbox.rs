//! `/althing/v1/outbox`: the messages that wait for delivery, and a way to give them up.

use std::sync::Arc;

use api_types::outbox::{
    Backlog, Backlogs, DestinationBacklog, Discarded, MessageView, Messages, SubscriberBacklog,
    WaitingMessage,
};
use etcd_machine::Need;
use schemars::JsonSchema;
use serde::Deserialize;
use service_kit::outbox::{Destination, Message};
use service_kit::topics::Subscriber;
use service_kit::{ApiError, Identity};
use transaction_outbox::{Selection, destination_name};

use super::message::{Call, Reply};
use crate::term::Term;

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

pub fn list(term: &Term, identity: &Identity) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let subscriber =
        |(subscriber, backlog): &(Arc<Subscriber>, transaction_outbox::Backlog)| SubscriberBacklog {
            name: subscriber.name(),
            url: subscriber.url.to_string(),
            backlog: backlog_view(backlog),
            bytes: backlog.bytes,
        };
    let backlogs = term.outbox.backlogs().into_iter().map(|(destination, backlog)| DestinationBacklog {
        destination: destination_name(&destination),
        backlog: backlog_view(&backlog),
        bytes: backlog.bytes,
        subscribers: backlog.subscribers.iter().map(subscriber).collect(),
    });
    Ok(Reply::ok(&Backlogs { destinations: backlogs.collect() }))
}

pub fn backlog_view(backlog: &transaction_outbox::Backlog) -> Backlog {
    Backlog {
        messages: backlog.messages,
        oldest_age_ms: backlog.age_ms(),
        failing_for_ms: backlog.failing_for_ms(),
        error: backlog.error(),
    }
}

pub fn message_view(message: &Message) -> MessageView {
    MessageView {
        id: message.id.clone(),
        key: message.key.clone(),
        message: message.body.to_string(),
        message_base64: message.body.to_base64(),
        headers: message.headers.clone(),
    }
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
    let messages =
        messages.iter().map(|it| WaitingMessage { message: message_view(it), user: it.owner.clone() });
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
