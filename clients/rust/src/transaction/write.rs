//! Keys and messages, and the requests that carry them.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use serde_json::{Value, json};

/// The cluster's limit for one request.
const OPERATIONS_MAX: usize = 256;
/// Crosses a slow link in the time that a member allows for a body. A larger operation is sent alone.
const BYTES_MAX: usize = 60_000;

/// A key in an etcd keyspace. A string converts to a key in the client's keyspace.
///
/// ```no_run
/// # fn example(tx: &mut althing_client::Transaction) {
/// tx.put("orders/17", "placed");
/// tx.put(althing_client::Key::new("ledger", "charges/17"), "30");
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    keyspace: Option<String>,
    name: String,
}

impl Key {
    /// A key in the given keyspace.
    pub fn new(keyspace: impl Into<String>, name: impl Into<String>) -> Key {
        Key { keyspace: Some(keyspace.into()), name: name.into() }
    }

    pub(super) fn or_in(self, keyspace: &str) -> Key {
        Key { keyspace: self.keyspace.or_else(|| Some(keyspace.to_owned())), ..self }
    }

    pub(super) fn read(&self) -> Value {
        json!({"keyspace": self.keyspace, "get": self.name})
    }
}

impl<S: Into<String>> From<S> for Key {
    fn from(name: S) -> Key {
        Key { keyspace: None, name: name.into() }
    }
}

/// A message and its destination, for [`Transaction::publish`](crate::Transaction::publish).
///
/// Each destination gets its messages in the order of commits. An option that does not fit the destination fails the commit.
///
/// ```no_run
/// # fn example(tx: &mut althing_client::Transaction) {
/// use althing_client::Message;
///
/// tx.publish(Message::topic("orders", r#"{"id": 17}"#).key("customer-4"));
/// tx.publish(Message::topic_bytes("orders", [8, 17]).header("Schema", "order.v2"));
/// tx.publish(Message::stream("audit", "order 17").max_len(10_000));
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Message(Value);

impl Message {
    /// For the subscribers of a topic, which each get it at least once. The topic needs a subscription first.
    pub fn topic(name: impl Into<String>, text: impl Into<String>) -> Message {
        Message::new("topic", name.into(), text.into())
    }

    /// For a Redis stream, which gets it exactly once, as an entry with the fields `id` and `message`.
    pub fn stream(key: impl Into<String>, text: impl Into<String>) -> Message {
        Message::new("stream", key.into(), text.into())
    }

    /// For the right end of a Redis list, which gets it exactly once.
    pub fn list(key: impl Into<String>, text: impl Into<String>) -> Message {
        Message::new("list", key.into(), text.into())
    }

    /// Like [`Message::topic`], for any bytes.
    pub fn topic_bytes(name: impl Into<String>, bytes: impl AsRef<[u8]>) -> Message {
        Message::of_bytes("topic", name.into(), bytes.as_ref())
    }

    /// Like [`Message::stream`], for any bytes.
    pub fn stream_bytes(key: impl Into<String>, bytes: impl AsRef<[u8]>) -> Message {
        Message::of_bytes("stream", key.into(), bytes.as_ref())
    }

    /// Like [`Message::list`], for any bytes.
    pub fn list_bytes(key: impl Into<String>, bytes: impl AsRef<[u8]>) -> Message {
        Message::of_bytes("list", key.into(), bytes.as_ref())
    }

    /// Sets a header for a topic's subscribers, or a further field of a stream's entry.
    ///
    /// The value must be printable ASCII. A reserved name, such as `Authorization`, fails the commit.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Message {
        let name: String = name.into();
        self.0["headers"][name] = Value::String(value.into());
        self
    }

    /// For a stream or a list: its Redis keyspace; by default, `redis`.
    pub fn keyspace(self, keyspace: impl Into<String>) -> Message {
        self.with("keyspace", keyspace.into())
    }

    /// For a stream: trims it to its last `entries` entries.
    pub fn max_len(self, entries: u64) -> Message {
        self.with("max_len", entries)
    }

    /// For a topic: messages with the same key stay in order, and a subscription may take others in parallel.
    pub fn key(self, key: impl Into<String>) -> Message {
        self.with("key", key.into())
    }

    /// For a topic: the `Content-Type` that its subscribers get.
    pub fn content_type(self, content_type: impl Into<String>) -> Message {
        self.with("content_type", content_type.into())
    }

    fn new(to: &str, name: String, text: String) -> Message {
        Message(json!({"to": to, "publish": name, "message": text}))
    }

    fn of_bytes(to: &str, name: String, bytes: &[u8]) -> Message {
        Message(json!({"to": to, "publish": name, "message_base64": BASE64_STANDARD.encode(bytes)}))
    }

    fn with(mut self, option: &str, value: impl Serialize) -> Message {
        self.0[option] = json!(value);
        self
    }
}

pub(super) enum Write {
    Put(Key, String),
    Delete(Key),
    Publish(Message),
}

/// Splits the writes into the operations of requests that the cluster accepts.
pub(super) fn batches(writes: Vec<Write>) -> Vec<Vec<Value>> {
    let mut batches: Vec<Vec<Value>> = Vec::new();
    let mut batch_size = 0;
    for write in writes {
        let operation = match write {
            Write::Put(key, value) => json!({"keyspace": key.keyspace, "put": key.name, "value": value}),
            Write::Delete(key) => json!({"keyspace": key.keyspace, "delete": key.name}),
            Write::Publish(Message(operation)) => operation,
        };
        let size = operation.to_string().len();
        batch_size += size;
        match batches.last_mut() {
            Some(batch) if batch.len() < OPERATIONS_MAX && batch_size <= BYTES_MAX => batch.push(operation),
            _ => {
                batches.push(vec![operation]);
                batch_size = size;
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_and_headers_have_the_form_of_the_api() {
        let Message(operation) = Message::topic_bytes("t", [255, 0]).header("a", "1").header("b", "2");
        let headers = json!({"a": "1", "b": "2"});
        assert_eq!(
            operation,
            json!({"to": "topic", "publish": "t", "message_base64": "/wA=", "headers": headers})
        );
    }

    #[test]
    fn batches_are_limited_by_count_and_by_encoded_size() {
        let counts = |count, value: &str| -> Vec<usize> {
            let writes = (0..count).map(|_| Write::Put("key".into(), value.to_owned()));
            batches(writes.collect()).iter().map(Vec::len).collect()
        };
        assert_eq!(counts(257, ""), [256, 1]);
        assert_eq!(counts(5, &"\0".repeat(4_000)), [2, 2, 1]);
    }
}
