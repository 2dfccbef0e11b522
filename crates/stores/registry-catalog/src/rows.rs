//! The storage format: one key for each node, instance and check, with a JSON value.
//!
//! ```text
//!   registry/catalog/v1/node/NAME
//!   registry/catalog/v1/instance/NODE/ID
//!   registry/catalog/v1/check/NODE/ID
//! ```
//!
//! An incompatible format gets another version in the prefix.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use etcd_machine::{KeyValue, Revision};
use secret::Secret;
use serde::{Deserialize, Serialize};

use crate::{Check, CheckKind, Instance, Key, Node};

/// The prefix of all of the catalog's keys.
pub const PREFIX: &str = "registry/catalog/v1/";

/// The content of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Row {
    /// A node.
    Node(Node),
    /// An instance.
    Instance(Instance),
    /// A check.
    Check(Check),
}

/// Which row a key holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowKey {
    /// The node of that name.
    Node(String),
    /// An instance.
    Instance(Key),
    /// A check.
    Check(Key),
}

/// Why a key under [`PREFIX`] is not a row.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    /// The value is not a row.
    #[error("the value is not a catalog row: {0}")]
    Json(#[from] serde_json::Error),
    /// The value is a row that belongs under another key.
    #[error("the value belongs under another key")]
    WrongKey,
}

impl Row {
    /// Where it is stored.
    pub fn key(&self) -> RowKey {
        match self {
            Row::Node(node) => RowKey::Node(node.name.clone()),
            Row::Instance(instance) => RowKey::Instance(instance.key()),
            Row::Check(check) => RowKey::Check(check.key()),
        }
    }

    /// The value to store.
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("rows have only string keys").into()
    }

    /// Reads a stored pair.
    ///
    /// # Errors
    /// If something other than the registry wrote it.
    pub fn decode(pair: &KeyValue) -> Result<Row, RowError> {
        let mut row: Row = serde_json::from_slice(&pair.value)?;
        // Releases up to 0.8.0 wrote the whole URL into the output, which every user may read.
        if let Row::Check(Check { kind: CheckKind::Http(request), output, .. }) = &mut row
            && output.contains(request.url.expose())
        {
            *output = output.replace(request.url.expose(), &request.url.to_string());
        }
        if RowKey::decode(&pair.key) == Some(row.key()) { Ok(row) } else { Err(RowError::WrongKey) }
    }
}

/// A stored value for a reader that runs no checks. The headers and body of an HTTP check, and its URL's secrets, are left out.
pub fn without_credentials(pair: &KeyValue) -> Bytes {
    let Ok(Row::Check(mut check)) = Row::decode(pair) else { return pair.value.clone() };
    if let CheckKind::Http(request) = &mut check.kind {
        request.url = request.url.to_string().into();
        request.headers = Secret::default();
        request.body = Secret::default();
    }
    Row::Check(check).encode()
}

impl RowKey {
    /// The key in the store.
    pub fn encode(&self) -> Bytes {
        match self {
            RowKey::Node(name) => format!("{PREFIX}node/{name}"),
            RowKey::Instance(Key { node, id }) => format!("{PREFIX}instance/{node}/{id}"),
            RowKey::Check(Key { node, id }) => format!("{PREFIX}check/{node}/{id}"),
        }
        .into()
    }

    /// Reads a key of the store; `None` if it is not the catalog's.
    pub fn decode(key: &[u8]) -> Option<RowKey> {
        let (table, rest) = str::from_utf8(key).ok()?.strip_prefix(PREFIX)?.split_once('/')?;
        let key = || rest.split_once('/').map(|(node, id)| Key::new(node, id));
        match table {
            "node" => Some(RowKey::Node(rest.to_owned())),
            "instance" => key().map(RowKey::Instance),
            "check" => key().map(RowKey::Check),
            _ => None,
        }
    }
}

/// A node, instance or check with the revisions of its row.
#[derive(Debug, PartialEq, Eq)]
pub struct Stored<T> {
    /// The revision that last wrote the row.
    pub mod_revision: Revision,
    /// The revision that created it.
    pub create_revision: Revision,
    /// Its content.
    pub value: Arc<T>,
}

impl<T> Stored<T> {
    /// `value`, with the revisions of the pair that it was read from.
    pub fn new(value: T, pair: &KeyValue) -> Stored<T> {
        Stored {
            mod_revision: pair.mod_revision,
            create_revision: pair.create_revision,
            value: Arc::new(value),
        }
    }
}

impl<T: Clone> Stored<T> {
    pub(crate) fn to_pair(&self, wrap: fn(T) -> Row) -> KeyValue {
        let row = wrap(T::clone(&self.value));
        KeyValue {
            key: row.key().encode(),
            value: row.encode(),
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            ..KeyValue::default()
        }
    }
}

impl<T> Clone for Stored<T> {
    fn clone(&self) -> Stored<T> {
        Stored { value: Arc::clone(&self.value), ..*self }
    }
}

impl<T> Deref for Stored<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
