//! Browses the keys of etcd and Redis keyspaces, as this member has applied them, and changes single keys. A listing leaves out what the user may not read.

mod change;
mod etcd;
mod redis;
mod text;

use bytes::Bytes;
use etcd_machine::{Need, Scope, Verb};
use http::{Request, StatusCode};
use keyspaces::{Catalog, DEFAULT, Keyspaces, SYSTEM, ShardLocation};
use redis_machine::Glob;
use redis_store::Shard;
use schemars::JsonSchema;
use serde::Serialize;
use service_kit::{ApiError, Host, Identity, json};

pub(crate) use change::Change;
use text::Excerpt;

/// Entries on a page of a listing. A Redis scan can add one step's keys.
const PAGE_LEN: usize = 200;

/// What is shown of a value, and so the most that can be edited.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 10;

/// The parameters of `keys` and `value`.
pub(crate) struct Query {
    keyspace: String,
    /// Of a Redis keyspace.
    db: u8,
    prefix: Bytes,
    /// Of a Redis keyspace: the prefix as a pattern, if it was given as one.
    pattern: Option<Glob>,
    /// The `next` of the previous page.
    cursor: Option<String>,
    key: Bytes,
}

/// A page of keys.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Listing {
    entries: Vec<Entry>,
    /// The cursor of the next page, if there is one.
    next: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct Entry {
    key: String,
    /// `key` or `folder` in etcd, and the type in Redis.
    kind: String,
    /// Of a Redis key, as `MEMORY USAGE` counts it.
    #[serde(skip_serializing_if = "Option::is_none")]
    memory_bytes: Option<u64>,
}

/// The answer of `GET rights`.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct KeyRights {
    /// Whether the caller's roles allow writing the key. A ZooKeeper node's ACL may still refuse that.
    may_write: bool,
}

/// A value, by the model of its keyspace.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "model", rename_all = "lowercase")]
#[schemars(inline)]
pub(crate) enum Value {
    Etcd(etcd::Value),
    Redis(redis::Value),
}

impl Query {
    pub(crate) fn of<B>(request: &Request<B>) -> Result<Query, ApiError> {
        let bytes = |name| text::unescape(&json::query(request, name).unwrap_or_default());
        let db = json::query(request, "db").map_or(Some(0), |db| db.parse().ok());
        let databases = redis_machine::limits::DATABASES;
        let db = db.filter(|db| usize::from(*db) < databases);
        let is_pattern = json::query(request, "pattern").is_some();
        let prefix = bytes(if is_pattern { "pattern" } else { "prefix" });
        let pattern = is_pattern.then(|| Glob::new(&prefix)).transpose();
        Ok(Query {
            keyspace: json::query(request, "keyspace").unwrap_or_else(|| DEFAULT.to_owned()),
            db: db.ok_or_else(|| ApiError::invalid(format_args!("db must be a number below {databases}")))?,
            prefix,
            pattern: pattern.map_err(|error| ApiError::invalid(error.0))?,
            cursor: json::query(request, "cursor"),
            key: bytes("key"),
        })
    }

    /// The keyspace, and the shard that a listing goes on in.
    pub(crate) fn listed_shard(self, catalog: &Catalog) -> (String, usize) {
        let position = self.cursor.as_deref().and_then(redis::parse_cursor);
        let shard = position.map_or_else(|| self.first_shard(catalog), |(shard, _)| shard);
        (self.keyspace, shard)
    }

    /// The keyspace, and the shard of the key. During a reshard, a key that has just moved may be missed there.
    pub(crate) fn shard_of_key(self, catalog: &Catalog) -> (String, usize) {
        let shard = self.shard_of(&self.key, catalog);
        (self.keyspace, shard)
    }

    /// A key may have `?` or `[` in its name, so a pattern also finds the keys that start with its text.
    fn finds(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) || self.pattern.as_ref().is_some_and(|pattern| pattern.matches(key))
    }

    /// A listing begins in the shard that would hold a key named like the prefix.
    fn first_shard(&self, catalog: &Catalog) -> usize {
        self.shard_of(&self.prefix, catalog)
    }

    fn shard_of(&self, key: &[u8], catalog: &Catalog) -> usize {
        let layout = catalog.keyspace(&self.keyspace).and_then(redis_store::layout_of);
        layout.map_or(0, |layout| layout.map.shard_of(redis_machine::slot_of(key)))
    }

    /// This member's replica of each shard, if it is a Redis keyspace.
    fn redis_shards(&self, keyspaces: &Keyspaces) -> Option<Vec<Option<Shard>>> {
        let located = keyspaces.locate(&self.keyspace)?;
        let count = redis_store::layout_of(&located.keyspace)?.shard_count();
        let replica = |shard: &ShardLocation| shard.local.as_ref()?.machine::<Shard>().cloned();
        Some(located.shards.iter().take(count).map(replica).collect())
    }
}

pub(crate) async fn list(
    host: &Host,
    keyspaces: &Keyspaces,
    identity: &Identity,
    query: Query,
) -> Result<Listing, ApiError> {
    match query.redis_shards(keyspaces) {
        Some(shards) => {
            let first_shard = query.first_shard(&keyspaces.catalog());
            redis::list(&shards, first_shard, identity, &query).await
        }
        None if query.pattern.is_some() => Err(ApiError::invalid("only a Redis keyspace takes a pattern")),
        None => etcd::list(host, keyspaces, identity, query).await,
    }
}

pub(crate) async fn value(
    host: &Host,
    keyspaces: &Keyspaces,
    identity: &Identity,
    query: Query,
) -> Result<Value, ApiError> {
    let value = match query.redis_shards(keyspaces) {
        Some(shards) => redis::value(&shards, identity, &query).await?.map(Value::Redis),
        None => etcd::value(host, identity, &query)?.map(Value::Etcd),
    };
    value.ok_or_else(|| ApiError::not_found("there is no such key"))
}

/// For the models whose own APIs the page uses. Of `system`, it shows only Consul's keys.
pub(crate) fn rights(identity: &Identity, Query { keyspace, key, .. }: Query) -> Result<KeyRights, ApiError> {
    let scope = if keyspace == SYSTEM { Scope::ConsulKv } else { Scope::Keyspace(keyspace) };
    Ok(KeyRights { may_write: identity.allows(&[Need::In(&scope, Verb::Write, &key, b"")])? })
}

/// The audit log gets the key and the outcome, and never the value.
pub(crate) async fn change(
    host: &Host,
    keyspaces: &Keyspaces,
    identity: &Identity,
    query: Query,
    change: Change,
) -> Result<(), ApiError> {
    let outcome = match query.redis_shards(keyspaces) {
        Some(shards) => redis::change(host, keyspaces, &shards, identity, &query, &change).await,
        None => etcd::change(host, identity, &query, &change).await,
    };
    let doubt = match &outcome {
        Ok(()) => "",
        Err(error) if error.status == StatusCode::GATEWAY_TIMEOUT => "may have ",
        Err(_) => return outcome,
    };
    let verb = if change.value.is_some() { "edited" } else { "deleted" };
    let Query { keyspace, db, key, .. } = query;
    let database = if db == 0 { String::new() } else { format!(", database {db},") };
    identity
        .audit(format_args!("{doubt}{verb} in keyspace {keyspace}{database} the key {}", text::escape(&key)));
    outcome
}
