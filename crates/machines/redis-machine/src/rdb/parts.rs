//! What an import sends through the log.

use bytes::Bytes;

/// What an administrator adds to a keyspace. Sending it twice does no harm if it has whole values only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Import {
    /// The code of function libraries.
    pub libraries: Vec<Bytes>,
    /// Values, or parts of them.
    pub parts: Vec<Part>,
    /// Applied last.
    pub settings: Vec<Setting>,
}

/// The arguments of a `CONFIG SET`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Its name.
    pub name: Bytes,
    /// Its value.
    pub value: Bytes,
}

/// A stretch of a `DUMP` payload. The stretches of a large one are collected in its key, as a string, until the last has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The key's database.
    pub db: u8,
    /// The key.
    pub key: Bytes,
    /// When it expires, in Unix milliseconds.
    pub expires_ms: Option<i64>,
    /// Where `bytes` are in the payload.
    pub offset: u64,
    /// Whether the payload ends with them.
    pub is_last: bool,
    /// The stretch.
    pub bytes: Bytes,
}

/// A key as `DUMP` and `PEXPIRETIME` give it.
#[derive(Debug)]
pub struct DumpedKey {
    /// Its database.
    pub db: u8,
    /// Its name.
    pub name: Bytes,
    /// When it expires, in Unix milliseconds.
    pub expires_ms: Option<i64>,
    /// Its value.
    pub payload: Bytes,
}

types::wire_fields! {
    DumpedKey { db, name, expires_ms, payload }
    Import { libraries, parts, settings }
    Setting { name, value }
    Part { db, key, expires_ms, offset, is_last, bytes }
}
