//! What the transaction coordinator's outbox hands to the services that deliver its messages. These types are stored as JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::BoxFuture;
use secret::SecretUrl;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::ApiError;
use crate::topics::Subscriber;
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

/// What a message carries. It is stored as a string, or as `{"base64": …}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Payload {
    /// Text, which may be JSON.
    Text(String),
    /// Bytes.
    Binary {
        /// Any bytes.
        #[serde(rename = "base64", serialize_with = "encode_base64", deserialize_with = "decode_base64")]
        bytes: Vec<u8>,
    },
}

impl Payload {
    /// `None` unless `text` is standard base64.
    pub fn from_base64(text: &str) -> Option<Payload> {
        Some(Payload::Binary { bytes: BASE64_STANDARD.decode(text).ok()? })
    }

    /// `None` for text.
    pub fn to_base64(&self) -> Option<String> {
        self.is_binary().then(|| BASE64_STANDARD.encode(self.as_bytes()))
    }

    /// Whether it was published as bytes.
    pub fn is_binary(&self) -> bool {
        matches!(self, Payload::Binary { .. })
    }

    /// What its receiver gets.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Payload::Text(text) => text.as_bytes(),
            Payload::Binary { bytes } => bytes,
        }
    }
}

/// Replaces the bytes that are not UTF-8.
impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(self.as_bytes()))
    }
}

fn encode_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
}

fn decode_base64<'de, D: Deserializer<'de>>(field: D) -> Result<Vec<u8>, D::Error> {
    BASE64_STANDARD.decode(String::deserialize(field)?).map_err(D::Error::custom)
}

/// The headers that a message's sender has chosen, by name.
pub type Headers = BTreeMap<String, String>;

/// A message that a transaction publishes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Message {
    /// Unique, and the same in every delivery.
    pub id: String,
    /// Where it goes.
    pub destination: Destination,
    /// Its text or bytes.
    pub body: Payload,
    /// Who sent it, if authentication was on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// For a stream: how many entries it keeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_len: Option<u64>,
    /// For a topic: the messages of one key keep their order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// For a topic: the `Content-Type` that its sender has chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// For a topic: the span that has published it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<Box<trace_spans::Context>>,
    /// For a topic or a stream.
    #[serde(default, skip_serializing_if = "Headers::is_empty")]
    pub headers: Headers,
}

impl Message {
    /// The size of what its sender has given.
    pub fn bytes(&self) -> usize {
        let headers = self.headers.keys().chain(self.headers.values());
        self.body.as_bytes().len()
            + self.key.iter().chain(&self.content_type).chain(headers).map(String::len).sum::<usize>()
    }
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

/// Delivers to streams and lists.
pub trait Outlet: Send + Sync {
    /// Judges a message before its transaction commits.
    ///
    /// # Errors
    /// The caller may not publish there, or the message could not be delivered.
    fn admit(&self, identity: &Identity, destination: &Destination) -> Result<(), ApiError>;

    /// Refuses a destination that is known not to keep its messages.
    fn check<'a>(&'a self, _destination: &'a Destination) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async { Ok(()) })
    }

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

/// Delivers to the subscribers of topics.
pub trait Topics: Send + Sync {
    /// Judges a message before its transaction commits.
    ///
    /// # Errors
    /// The caller may not publish there, or the topic has no subscribers.
    fn admit(&self, identity: &Identity, topic: &str) -> Result<(), ApiError>;

    /// Refuses a URL that may not be called.
    fn check_url<'a>(&'a self, url: &'a SecretUrl) -> BoxFuture<'a, Result<(), ApiError>>;

    /// Calls a subscriber once.
    fn call<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<(), CallError>>;
}

/// One attempt to deliver a message to a subscriber.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// Who is called.
    pub subscriber: &'a Subscriber,
    /// Tells the subscriber from the others that get the message, and is 0 if it was alone.
    pub number: u64,
    /// What is delivered.
    pub message: &'a Message,
    /// Whether it runs beside another call of its subscription. The outbox bounds such calls, and the outlet bounds the others.
    pub is_extra: bool,
}

/// A subscriber has not confirmed a message.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct CallError {
    /// The start of its answer, or why there was none.
    pub reason: String,
    /// How long it asks not to be called.
    pub retry_after: Option<Duration>,
    /// Whether it gave no answer, or one that says that it cannot work. Any other refusal may be about this message alone.
    pub is_outage: bool,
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
