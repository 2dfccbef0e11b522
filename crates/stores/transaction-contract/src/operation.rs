//! What a transaction asks of its participants.

use std::fmt;

use atomic_commit::Protocol;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use service_kit::outbox::{Destination, Headers, Payload};

use crate::participant::BranchError;
use crate::raw_json::{Json, Shape};

/// The keyspace of a key operation that names none.
const DEFAULT_KEYSPACE: &str = "default";
/// The same for a message to a stream or a list.
const DEFAULT_REDIS_KEYSPACE: &str = "redis";
/// Of a message's key, and of its content type.
const LABEL_BYTES_MAX: usize = 256;

/// Names a participant. The order is that in which a one-shot transaction visits them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// A registered database or HTTP service.
    Resource(String),
    /// One of the cluster's etcd keyspaces.
    Keyspace(String),
    /// Takes messages. It has no branch: they are stored with the decision.
    Outbox,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Resource(name) => write!(f, "resource {name}"),
            Target::Keyspace(name) => write!(f, "keyspace {name}"),
            Target::Outbox => f.write_str("outbox"),
        }
    }
}

/// One step of a transaction. It is serialized only for the fingerprint of its request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Fields")]
pub struct Operation {
    /// Where it runs.
    pub target: Target,
    /// What it does.
    pub action: Action,
}

/// What an operation does.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub enum Action {
    /// For a database.
    Sql(Statement),
    /// For an HTTP service, which receives the payload with the request to prepare.
    Call(#[serde(serialize_with = "canonical")] Json),
    /// For a keyspace.
    Key(KeyAction),
    /// For the outbox.
    Publish(Publication),
}

/// A message that is delivered if the transaction commits.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Publication {
    /// Where it goes.
    pub destination: Destination,
    /// What is delivered.
    pub body: Payload,
    /// For a stream: how many entries it keeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_len: Option<u64>,
    /// For a topic: messages with the same key keep their order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// For a topic: the `Content-Type` of the calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Further headers of a call, or fields of a stream's entry.
    #[serde(skip_serializing_if = "Headers::is_empty")]
    pub headers: Headers,
}

/// What the name in `publish` stands for.
#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
enum DestinationKind {
    #[default]
    Topic,
    Stream,
    List,
}

/// One SQL statement.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Statement {
    /// The text, with the database's own placeholders.
    pub sql: String,
    /// The values that are bound to the placeholders.
    #[serde(serialize_with = "canonical")]
    pub params: Vec<Json>,
    /// The transaction aborts unless the statement matches exactly this many rows.
    pub rows: Option<u64>,
    /// The types of the first parameters, where they are named.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<Option<String>>,
    /// Whether the transaction goes on if the database rejects the statement.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_failure: bool,
}

/// The result of one operation.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "TransactionResult")]
pub struct Output {
    /// Rows that a statement matched or returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The names of the columns that a statement returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub columns: Option<Vec<String>>,
    /// For each column, the type under which its values can be bound again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub types: Option<Vec<String>>,
    /// The rows that it returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<Vec<Json>>>")]
    pub rows: Option<Vec<Json>>,
    /// What `get` read; null if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Option<String>>,
    /// The id of the message that `publish` added. Receivers get the same one with every delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    /// Why a statement with `allow_failure` failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<BranchError>,
}

/// An access to one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum KeyAction {
    /// Reads it.
    Get {
        /// The key.
        key: String,
    },
    /// Writes it.
    Put {
        /// The key.
        key: String,
        /// The new value.
        value: String,
    },
    /// Deletes it.
    Delete {
        /// The key.
        key: String,
    },
    /// Reads it, and aborts the transaction unless it has this value.
    Check {
        /// The key.
        key: String,
        /// The expected value; `None` if the key must not exist.
        value: Option<String>,
    },
    /// Reads the key of a lock's holder, and aborts the transaction unless that holder has this fence.
    Guard {
        /// The lock's name.
        lock: String,
        /// The fence of the grant.
        fence: i64,
    },
}

/// How transactions that touch the same keys of a keyspace are kept serializable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Concurrency {
    /// Reads are validated at prepare.
    #[default]
    Optimistic,
    /// Keys are locked at first touch.
    Pessimistic,
    /// The older transaction wins a conflict.
    Timestamp,
}

/// The commit protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum ProtocolName {
    /// Two-phase commit.
    #[default]
    #[serde(rename = "2pc")]
    TwoPhase,
    /// Three-phase commit, for HTTP services only.
    #[serde(rename = "3pc")]
    ThreePhase,
}

impl From<ProtocolName> for Protocol {
    fn from(name: ProtocolName) -> Protocol {
        match name {
            ProtocolName::TwoPhase => Protocol::TwoPhase,
            ProtocolName::ThreePhase => Protocol::ThreePhase,
        }
    }
}

/// One step: `sql` or `payload` for a resource, one of `get`, `put`, `delete`, `check` and `guard` for a keyspace, or `publish`.
#[derive(Deserialize, JsonSchema)]
#[schemars(rename = "TransactionOperation")]
#[serde(deny_unknown_fields, expecting = "an operation, such as {\"put\": KEY, \"value\": VALUE}")]
pub struct Fields {
    resource: Option<String>,
    /// One statement, with `$1` placeholders for PostgreSQL and `?` for MySQL and MariaDB.
    sql: Option<String>,
    /// Bound in order. Numbers keep all their digits; bytes are `{"base64": …}`.
    params: Option<Vec<Json>>,
    /// The types of the parameters, such as `decimal`, `bytes` or `json`. Null leaves one to the statement.
    types: Option<Vec<Option<String>>>,
    /// Abort unless the statement matches exactly this many rows.
    rows: Option<u64>,
    /// If the database rejects the statement, return the error as its result, so that the client can roll back to a savepoint.
    allow_failure: Option<bool>,
    /// Sent to an HTTP service in the first phase.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    payload: Option<Json>,
    /// By default, `default`; for a stream or a list, `redis`.
    keyspace: Option<String>,
    get: Option<String>,
    put: Option<String>,
    delete: Option<String>,
    /// Abort unless this key has `value`, or is absent if that is null.
    check: Option<String>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    value: Option<Option<String>>,
    /// Commit only while the lock of this name is held with `fence`. It passes on only after every participant has applied the commit.
    guard: Option<String>,
    #[schemars(range(min = 1))]
    fence: Option<i64>,
    /// The topic or the Redis key that gets `message` if the transaction commits.
    publish: Option<String>,
    /// What `publish` names; by default, a topic.
    to: Option<DestinationKind>,
    /// A string is delivered as it is, and any other value as JSON text.
    message: Option<Json>,
    /// Instead of `message`: any bytes, in base64.
    message_base64: Option<String>,
    /// For a topic, further headers of the calls to its subscribers. For a stream, further fields of the entry.
    headers: Option<Headers>,
    /// For a stream: when the message is added, older entries are removed until this many are left.
    #[schemars(range(min = 1))]
    max_len: Option<u64>,
    /// For a topic: messages with the same key keep their order, and those with different keys may be delivered in parallel.
    key: Option<String>,
    /// For a topic: the `Content-Type` of the calls to its subscribers.
    content_type: Option<String>,
}

/// Without white space and with sorted fields, unless it nests too deeply to be parsed.
fn canonical<S: Serializer>(value: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    match serde_json::to_value(value) {
        Ok(parsed) => parsed.serialize(serializer),
        Err(_) => value.serialize(serializer),
    }
}

/// Tells a field that is `null` from one that is absent.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(field: D) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

impl Fields {
    /// Takes the fields that make up one action, and leaves the others.
    fn take_action(&mut self) -> Result<Action, &'static str> {
        if let Some(sql) = self.sql.take() {
            let params = self.params.take().unwrap_or_default();
            let (types, allow_failure) =
                (self.types.take().unwrap_or_default(), self.allow_failure.take() == Some(true));
            if types.len() > params.len() {
                return Err("there are more types than params");
            }
            return Ok(Action::Sql(Statement { sql, params, rows: self.rows.take(), types, allow_failure }));
        }
        if let Some(payload) = self.payload.take() {
            return Ok(Action::Call(payload));
        }
        if let Some(name) = self.publish.take() {
            return self.take_publication(name).map(Action::Publish);
        }
        let action = if let Some(key) = self.get.take() {
            KeyAction::Get { key }
        } else if let Some(key) = self.put.take() {
            KeyAction::Put { key, value: self.value.take().flatten().ok_or("put needs a value")? }
        } else if let Some(key) = self.delete.take() {
            KeyAction::Delete { key }
        } else if let Some(key) = self.check.take() {
            KeyAction::Check {
                key,
                value: self.value.take().ok_or("check needs a value, or null for no key")?,
            }
        } else if let Some(lock) = self.guard.take() {
            let fence = self.fence.take().filter(|fence| *fence > 0);
            KeyAction::Guard { lock, fence: fence.ok_or("guard needs the lock's fence, which is positive")? }
        } else {
            return Err("an operation needs one of sql, payload, get, put, delete, check, guard and publish");
        };
        Ok(Action::Key(action))
    }

    fn take_publication(&mut self, name: String) -> Result<Publication, &'static str> {
        let body = match self.message.take() {
            Some(message) => Payload::Text(match message.shape() {
                Shape::String => message.read().ok_or("the message has an unpaired surrogate")?,
                _ => message.text().to_owned(),
            }),
            None => {
                let encoded = self.message_base64.take().ok_or("publish needs a message")?;
                Payload::from_base64(&encoded)
                    .ok_or("message_base64 must be standard base64, with padding")?
            }
        };
        let mut keyspace = || self.keyspace.take().unwrap_or_else(|| DEFAULT_REDIS_KEYSPACE.to_owned());
        let destination = match self.to.take().unwrap_or_default() {
            DestinationKind::Topic => Destination::Topic(name),
            DestinationKind::Stream => Destination::Stream { keyspace: keyspace(), key: name },
            DestinationKind::List => Destination::List { keyspace: keyspace(), key: name },
        };
        let max_len = self.max_len.take_if(|_| matches!(destination, Destination::Stream { .. }));
        if max_len.is_some_and(|max_len| max_len == 0 || i64::try_from(max_len).is_err()) {
            return Err("max_len must be from 1 to 2^63 - 1");
        }
        let is_for_topic = matches!(destination, Destination::Topic(_));
        let key = self.key.take_if(|_| is_for_topic);
        let content_type = self.content_type.take_if(|_| is_for_topic);
        if key.iter().chain(&content_type).any(|it| !(1..=LABEL_BYTES_MAX).contains(&it.len())) {
            return Err("a message's key and content_type have 1 to 256 bytes");
        }
        let is_media_type =
            |text: &str| text.contains('/') && text.bytes().all(|it| matches!(it, b' '..=b'~'));
        if !content_type.as_deref().is_none_or(is_media_type) {
            return Err("content_type must be a media type, such as text/csv");
        }
        let headers = self.headers.take().unwrap_or_default();
        Ok(Publication { destination, body, max_len, key, content_type, headers })
    }

    fn first_left_over(&self) -> Option<&'static str> {
        let fields = [
            ("resource", self.resource.is_some()),
            ("params", self.params.is_some()),
            ("types", self.types.is_some()),
            ("allow_failure", self.allow_failure.is_some()),
            ("rows", self.rows.is_some()),
            ("payload", self.payload.is_some()),
            ("keyspace", self.keyspace.is_some()),
            ("get", self.get.is_some()),
            ("put", self.put.is_some()),
            ("delete", self.delete.is_some()),
            ("check", self.check.is_some()),
            ("value", self.value.is_some()),
            ("guard", self.guard.is_some()),
            ("fence", self.fence.is_some()),
            ("publish", self.publish.is_some()),
            ("to", self.to.is_some()),
            ("message", self.message.is_some()),
            ("message_base64", self.message_base64.is_some()),
            ("headers", self.headers.is_some()),
            ("max_len", self.max_len.is_some()),
            ("key", self.key.is_some()),
            ("content_type", self.content_type.is_some()),
        ];
        fields.into_iter().find_map(|(name, is_left)| is_left.then_some(name))
    }
}

impl TryFrom<Fields> for Operation {
    type Error = String;

    fn try_from(mut fields: Fields) -> Result<Operation, String> {
        let action = fields.take_action()?;
        let target = match action {
            Action::Key(_) => {
                Target::Keyspace(fields.keyspace.take().unwrap_or_else(|| DEFAULT_KEYSPACE.to_owned()))
            }
            Action::Publish(_) => Target::Outbox,
            _ => Target::Resource(fields.resource.take().ok_or("sql and payload need a resource")?),
        };
        match fields.first_left_over() {
            Some(name) => Err(format!("the field {name} does not go with the rest of the operation")),
            None => Ok(Operation { target, action }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_for_null_expects_no_key() {
        let operation: Operation = serde_json::from_str(r#"{"check": "k", "value": null}"#).unwrap();
        assert_eq!(operation.target, Target::Keyspace("default".to_owned()));
        assert_eq!(operation.action, Action::Key(KeyAction::Check { key: "k".to_owned(), value: None }));
    }

    #[test]
    fn the_form_for_fingerprints_is_stable() {
        let text = r#"{"resource": "r", "sql": "s", "params": [1.50, {"b": 1, "a": "\u0041"}]}"#;
        assert_eq!(
            Json::of(&serde_json::from_str::<Operation>(text).unwrap()).text(),
            r#"{"target":{"resource":"r"},"action":{"Sql":{"sql":"s","params":[1.5,{"a":"A","b":1}],"rows":null}}}"#
        );
    }

    #[test]
    fn an_ambiguous_operation_is_refused_with_the_reason() {
        for (text, reason) in [
            ("{}", "needs one of"),
            (r#"{"sql": "SELECT 1"}"#, "need a resource"),
            (r#"{"put": "k"}"#, "put needs a value"),
            (r#"{"publish": "t"}"#, "publish needs a message"),
            (r#"{"publish": "t", "message": 1, "keyspace": "redis"}"#, "field keyspace"),
            (r#"{"publish": "l", "to": "list", "message": 1, "max_len": 5}"#, "field max_len"),
            (r#"{"publish": "s", "to": "stream", "message": 1, "max_len": 0}"#, "max_len must be"),
            (r#"{"publish": "l", "to": "list", "message": 1, "key": "k"}"#, "field key"),
            (r#"{"publish": "t", "message": 1, "key": ""}"#, "1 to 256 bytes"),
            (r#"{"publish": "t", "message": 1, "content_type": "a/b\nc: d"}"#, "a media type"),
            (r#"{"publish": "t", "message": 1, "message_base64": ""}"#, "field message_base64"),
            (r#"{"publish": "t", "message_base64": "?"}"#, "standard base64"),
            (r#"{"check": "k"}"#, "check needs a value"),
            (r#"{"guard": "l"}"#, "needs the lock's fence"),
            (r#"{"guard": "l", "fence": 0}"#, "needs the lock's fence"),
            (r#"{"put": "k", "value": "v", "guard": "l", "fence": 1}"#, "field guard"),
            (r#"{"get": "k", "delete": "k"}"#, "field delete"),
            (r#"{"get": "k", "rows": 1}"#, "field rows"),
            (r#"{"resource": "r", "sql": "SELECT 1", "row": 1}"#, "unknown field `row`"),
        ] {
            let error = serde_json::from_str::<Operation>(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
