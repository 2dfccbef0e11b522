//! The messages that wait in the outbox, and the subscriptions that they wait for.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The messages that wait for one receiver. For a topic, the figures are those of its slowest subscriber.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Backlog {
    /// How many messages wait for delivery.
    pub messages: u64,
    /// The age of the oldest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_age_ms: Option<u64>,
    /// For how long this leader has failed to deliver one of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_for_ms: Option<u64>,
    /// Why the last delivery failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// All that waits in the outbox.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Backlogs {
    /// Those for which messages wait.
    pub destinations: Vec<DestinationBacklog>,
}

/// What waits for a topic, a stream or a list.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OutboxBacklog")]
pub struct DestinationBacklog {
    /// `topic:NAME`, `stream:KEYSPACE:KEY` or `list:KEYSPACE:KEY`.
    pub destination: String,
    /// Its messages.
    #[serde(flatten)]
    pub backlog: Backlog,
    /// The size of the messages.
    pub bytes: u64,
    /// Those for which messages wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribers: Vec<SubscriberBacklog>,
}

/// What waits for one subscriber of a topic.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OutboxSubscriber")]
pub struct SubscriberBacklog {
    /// The subscription's name.
    pub name: String,
    /// Without its secrets.
    pub url: String,
    /// Its messages.
    #[serde(flatten)]
    pub backlog: Backlog,
    /// The size of the messages.
    pub bytes: u64,
}

/// A published message.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MessageView {
    /// Receivers get the same one with every delivery.
    pub id: String,
    /// Messages with the same key keep their order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// In a message of bytes, those that are not UTF-8 are replaced.
    pub message: String,
    /// The exact message, if it was published as bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_base64: Option<String>,
    /// Further headers of a call, or fields of a stream's entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
}

/// One page of the messages that wait for a destination.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Messages {
    /// Oldest first.
    pub messages: Vec<WaitingMessage>,
    /// Present if more follow. Pass it as `from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A message that waits for delivery.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OutboxMessage")]
pub struct WaitingMessage {
    /// What was published.
    #[serde(flatten)]
    pub message: MessageView,
    /// Who published it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

/// The answer to giving messages up.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Discarded {
    /// How many will never be delivered.
    pub discarded: u64,
}

/// The subscriptions that the caller may see.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Subscriptions {
    /// Also removed ones that have left messages set aside.
    pub subscriptions: Vec<SubscriptionView>,
}

/// The settings are absent if dtm's API has removed the subscription, and only messages that it had set aside are left.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Subscription")]
pub struct SubscriptionView {
    /// The topic that it reads.
    pub topic: String,
    /// Unique in that topic.
    pub name: String,
    /// Without its secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Which answers are a success: `2xx` or `dtm`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept: Option<String>,
    /// How long an answer may take.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u64>,
    /// How many keys are delivered at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    /// A message is set aside after this many failed calls; with 0, never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set_aside_after: Option<u32>,
    /// The longest pause that `Retry-After` can ask for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_max_seconds: Option<u64>,
    /// What waits for it.
    #[serde(flatten)]
    pub backlog: Backlog,
    /// How many messages are set aside.
    pub set_aside: usize,
}

/// The messages that a subscription has set aside.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct SetAsideMessages {
    /// Oldest first.
    pub messages: Vec<SetAsideMessage>,
}

/// A message that a subscription has stopped retrying.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SetAsideMessage {
    /// What was published.
    #[serde(flatten)]
    pub message: MessageView,
    /// Why it was set aside.
    pub error: String,
}

/// The answer to repeating messages that were set aside.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Retried {
    /// How many messages the subscriber has taken.
    pub delivered: usize,
    /// How many were not tried for lack of time. Repeat the request for them.
    pub remaining: usize,
}
