//! What the transaction coordinator's outbox hands to the services that deliver its messages. These types are stored as JSON.

use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::users::Identity;

/// Where a message goes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Destination {
    /// To each subscriber of a topic, over HTTP.
    Topic(String),
    /// To the end of a Redis stream.
    Stream {
        /// The Redis keyspace.
        keyspace: String,
        /// The stream, in database 0.
        key: String,
    },
    /// To the tail of a Redis list.
    List {
        /// The Redis keyspace.
        keyspace: String,
        /// The list, in database 0.
        key: String,
    },
}

/// A message that a transaction publishes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Message {
    /// Unique, and the same in every delivery.
    pub id: String,
    /// Where it goes.
    pub destination: Destination,
    /// Its text.
    pub body: String,
    /// Who sent it, if authentication was on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// For a stream: how many entries it keeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_len: Option<u64>,
}

/// A message of a committed transaction, with its place in the outbox.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Queued {
    /// Names the outbox. A restored cluster has a new one.
    pub origin: u64,
    /// Digits of a fixed length, which rise from message to message within an origin.
    pub position: String,
    /// The message.
    pub message: Message,
}

/// Delivers to one kind of destination.
pub trait Outlet: Send + Sync {
    /// Judges a message before its transaction commits.
    ///
    /// # Errors
    /// The caller may not publish there, or the message could not be delivered.
    fn admit(&self, identity: &Identity, destination: &Destination, body: &str) -> Result<(), ApiError>;

    /// Durably takes the oldest undelivered messages of a destination. They may be offered again after an error or a change of leader,
    /// and must then have no second effect.
    fn deliver<'a>(
        &'a self,
        destination: &'a Destination,
        batch: &'a [Queued],
    ) -> BoxFuture<'a, Result<(), ApiError>>;

    /// Everything for this destination is delivered. What recognizes a repeated message there may now expire.
    fn release<'a>(&'a self, _destination: &'a Destination) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async { Ok(()) })
    }
}

/// Delivers to the subscribers of topics. As an [`Outlet`], it takes the messages of cluster version 3.
pub trait Topics: Outlet {
    /// A topic's subscribers, as this member has applied them.
    ///
    /// # Errors
    /// The topic cannot be read.
    fn subscribers(&self, topic: &str) -> Result<Vec<Subscriber>, ApiError>;

    /// Calls a subscriber once. `number` tells it from the others that get the message, and is 0 if it was alone.
    fn call<'a>(
        &'a self,
        subscriber: &'a Subscriber,
        number: u64,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<(), ApiError>>;
}

/// One subscription to a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscriber {
    /// What is called. It may hold a password.
    pub url: String,
    /// Tells it from an earlier subscription of the same URL. Those from before cluster version 4 have none.
    pub id: Option<u64>,
    /// The URL, as it may be shown.
    pub name: String,
    /// Which answers mean that it has taken a message.
    pub accept: Accept,
    /// How long an answer may take.
    pub timeout: Duration,
}

/// Which answers of a subscriber are a success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Accept {
    /// Status 200, unless the body has the word `FAILURE` or `ONGOING`.
    #[default]
    #[serde(rename = "dtm")]
    Dtm,
    /// Any status from 200 to 299, whatever the body says.
    #[serde(rename = "2xx")]
    AnySuccess,
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Topic(topic) => write!(f, "the topic {topic:?}"),
            Destination::Stream { keyspace, key } => write!(f, "the stream {key:?} in keyspace {keyspace}"),
            Destination::List { keyspace, key } => write!(f, "the list {key:?} in keyspace {keyspace}"),
        }
    }
}
