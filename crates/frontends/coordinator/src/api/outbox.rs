//! `/althing/v1/outbox`: the messages that wait for delivery, and a way to give them up.

use kv::Need;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use service_kit::outbox::Destination;
use service_kit::{ApiError, Identity};

use super::message::{Call, Reply};
use crate::outbox;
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
    messages: u64,
    bytes: u64,
    /// For how long this leader has failed to deliver one of them.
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
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "OutboxMessage")]
struct Waiting<'m> {
    id: &'m str,
    message: &'m str,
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
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Discarded {
    discarded: u64,
}

pub fn list(term: &Term, identity: &Identity) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let queues = term.outbox.queues();
    let backlogs = queues.iter().map(|(destination, queue)| {
        let failure = queue.failure();
        Backlog {
            destination: name(destination),
            messages: queue.messages().len() as u64,
            bytes: queue.bytes() as u64,
            failing_for_ms: failure.map(|(since, _)| since.elapsed().as_millis() as u64),
            error: failure.map(|(_, error)| error.to_owned()),
        }
    });
    Ok(Reply::ok(&Backlogs { destinations: backlogs.filter(|backlog| backlog.messages > 0).collect() }))
}

pub fn show(term: &Term, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let destination = parse(&call.parameter("destination").unwrap_or_default())?;
    let mut waiting: Vec<_> = term
        .outbox
        .queues()
        .get(&destination)
        .map_or_else(Vec::new, |queue| queue.messages().cloned().collect());
    waiting.sort_by(|first, second| first.position.cmp(&second.position));
    let messages = waiting.iter().map(|queued| &queued.message);
    let messages = messages.map(|it| Waiting { id: &it.id, message: &it.body, user: it.owner.as_deref() });
    Ok(Reply::ok(&Messages { messages: messages.collect() }))
}

pub async fn discard(term: &Term, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    identity.require(&[Need::Root])?;
    let Discard { destination, id } = call.json().await?;
    let destination = parse(&destination)?;
    let count = outbox::discard(term, &destination, id.as_deref()).await?;
    if count == 0 {
        let which = if id.is_some() { "no message with this id" } else { "no message" };
        return Err(ApiError::not_found(format_args!("{which} waits for {destination}")));
    }
    tracing::info!(target: "audit", user = identity.name(), count, "messages for {destination} discarded");
    Ok(Reply::ok(&Discarded { discarded: count as u64 }))
}

fn name(destination: &Destination) -> String {
    match destination {
        Destination::Topic(topic) => format!("topic:{topic}"),
        Destination::Stream { keyspace, key } => format!("stream:{keyspace}:{key}"),
        Destination::List { keyspace, key } => format!("list:{keyspace}:{key}"),
    }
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
