//! Browses a Redis keyspace with its own read commands, none of which visits a whole keyspace or a large collection.

mod write;

use redis_machine::{Access, Batch, Rights, ShardPosition, StateGuard};
use redis_store::{Reply, Shard, rights_from, unix_ms};
use schemars::JsonSchema;
use serde::Serialize;
use service_kit::{ApiError, Identity, KeyspaceRights};
use types::ColdSort;

use self::write::Witness;
pub(super) use self::write::change;
use super::change::Changeable;
use super::{Entry, Excerpt, Listing, PAGE_LEN, Query, VALUE_BYTES_MAX, text};

/// Keys that one step of a scan visits. The shard applies no entry meanwhile.
const STEP_LEN: &[u8] = b"200";
/// Steps for one page, after which a scan that found little returns with a cursor.
const STEPS_MAX: usize = 250;

/// The keyspace whose strings begin with the header of a memcached item.
const MEMCACHED: &str = "memcached";

/// What is shown of a collection.
const ITEMS_MAX: usize = 100;
const ITEM_BYTES_MAX: usize = 1 << 10;

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Value {
    /// As `TYPE` names it.
    kind: String,
    /// Bytes of a string, or items of a collection.
    len: usize,
    ttl_ms: Option<i64>,
    /// Of a string.
    value: Option<Excerpt>,
    /// Of a collection: the first, or of a stream the newest.
    items: Vec<Item>,
    /// As `MEMORY USAGE` counts it.
    memory_bytes: u64,
    /// Of a stream: its first consumer groups.
    groups: Vec<Group>,
    #[serde(flatten)]
    changeable: Changeable,
}

/// As `XINFO GROUPS` describes it.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Group {
    name: String,
    consumers: Option<u64>,
    /// Entries that were delivered and not acknowledged.
    pending: Option<u64>,
    /// Entries that have not been delivered. After deletions it may be unknown.
    lag: Option<u64>,
    last_delivered_id: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Item {
    /// A field, a score, an index or an entry's id; nothing in a set.
    label: Option<Excerpt>,
    value: Excerpt,
}

/// One database of one shard, between two entries of its log.
struct Database<'a> {
    state: &'a StateGuard<'a>,
    db: u8,
}

/// Scans the shards in a circle from `first_shard`. A key named like the prefix is looked up, so it is always the first entry.
pub(super) async fn list(
    shards: &[Option<Shard>],
    first_shard: usize,
    identity: &Identity,
    query: &Query,
) -> Result<Listing, ApiError> {
    let rights = identity.rights_in(&query.keyspace)?.as_ref().map(rights_from);
    let (mut shard, mut position) = match &query.cursor {
        Some(cursor) => {
            parse_cursor(cursor).ok_or_else(|| ApiError::invalid("the cursor is not from this route"))?
        }
        None => (first_shard, 0),
    };
    let mut entries = Vec::new();
    if query.cursor.is_none()
        && may_read(rights.as_ref(), &query.prefix)
        && let Some(Some(first)) = shards.get(first_shard)
    {
        entries.extend(first.inspect(|state| Database { state, db: query.db }.entry(&query.prefix)).await);
    }
    for _ in 0..STEPS_MAX {
        // The next page goes to a member that hosts the next shard.
        let Some(Some(current)) = shards.get(shard).filter(|_| entries.len() < PAGE_LEN) else { break };
        let step = |state: &StateGuard<'_>| {
            Database { state, db: query.db }.scan(position, query, rights.as_ref(), &mut entries)
        };
        position = current.inspect(step).await;
        if position == 0 {
            let next = (shard + 1) % shards.len();
            shard = if next == first_shard % shards.len() { shards.len() } else { next };
        }
        tokio::task::yield_now().await;
    }
    entries.cold_sort_by(|a, b| a.key.cmp(&b.key));
    Ok(Listing { entries, next: (shard < shards.len()).then(|| format!("{shard}-{position}")) })
}

pub(super) async fn value(
    shards: &[Option<Shard>],
    identity: &Identity,
    query: &Query,
) -> Result<Option<Value>, ApiError> {
    let rights = identity.rights_in(&query.keyspace)?;
    require_reading(rights.as_ref(), &query.key)?;
    for shard in shards.iter().flatten() {
        let read = |state: &StateGuard<'_>| Database { state, db: query.db }.value(query, rights.as_ref());
        if let Some(value) = shard.inspect(read).await {
            write::require(rights.as_ref(), &reading_command(&value.kind, &query.key))?;
            return Ok(Some(value));
        }
    }
    Ok(None)
}

fn require_reading(rights: Option<&KeyspaceRights>, key: &[u8]) -> Result<(), ApiError> {
    match may_read(rights.map(rights_from).as_ref(), key) {
        true => Ok(()),
        false => Err(ApiError::denied("your roles do not allow reading this key")),
    }
}

/// The command that shows as much as the page does. A user who is denied it must not read the value here.
fn reading_command<'k>(kind: &str, key: &'k [u8]) -> Vec<&'k [u8]> {
    match kind {
        "list" => vec![b"LRANGE", key, b"0", b"-1"],
        "hash" => vec![b"HGETALL", key],
        "set" => vec![b"SMEMBERS", key],
        "zset" => vec![b"ZRANGE", key, b"0", b"-1"],
        "stream" => vec![b"XRANGE", key, b"-", b"+"],
        _ => vec![b"GET", key],
    }
}

pub(super) fn parse_cursor(cursor: &str) -> Option<(usize, u64)> {
    let (shard, position) = cursor.split_once('-')?;
    Some((shard.parse().ok()?, position.parse().ok()?))
}

fn may_read(rights: Option<&Rights>, key: &[u8]) -> bool {
    rights.is_none_or(|rights| rights.allows(Access::Read, key))
}

impl Database<'_> {
    /// Runs a read with all rights. It runs at the log's time, not this member's, so that it never needs to go through the log.
    fn run(&self, command: &[&[u8]]) -> Reply {
        let mut batch = Batch { db: self.db, shard: Some(ShardPosition::SOLE), ..Batch::default() };
        batch.commands.push(command);
        let outcome = self.state.read(&batch, 0, 0);
        outcome.and_then(|outcome| Reply::decode(&mut &outcome.replies[..]).ok()).unwrap_or(Reply::Nil)
    }

    /// Takes one step of a scan. Returns the next position, which is 0 at the end.
    fn scan(&self, position: u64, query: &Query, rights: Option<&Rights>, entries: &mut Vec<Entry>) -> u64 {
        let reply = self.run(&[b"SCAN", position.to_string().as_bytes(), b"COUNT", STEP_LEN]);
        for key in reply.item(1).items().iter().map(Reply::bytes) {
            if query.finds(key) && key != &query.prefix[..] && may_read(rights, key) {
                entries.extend(self.entry(key));
            }
        }
        String::from_utf8_lossy(reply.item(0).bytes()).parse().unwrap_or_default()
    }

    fn kind(&self, key: &[u8]) -> String {
        text::escape(self.run(&[b"TYPE", key]).bytes())
    }

    /// `None` if there is no such key.
    fn memory_bytes(&self, key: &[u8]) -> Option<u64> {
        self.run(&[b"MEMORY", b"USAGE", key]).count()
    }

    fn entry(&self, key: &[u8]) -> Option<Entry> {
        let memory_bytes = self.memory_bytes(key)?;
        Some(Entry { key: text::escape(key), kind: self.kind(key), memory_bytes: Some(memory_bytes) })
    }

    fn value(&self, query: &Query, rights: Option<&KeyspaceRights>) -> Option<Value> {
        let key = &query.key[..];
        let kind = self.kind(key);
        let len_command: &[u8] = match kind.as_str() {
            "string" => b"STRLEN",
            "list" => b"LLEN",
            "hash" => b"HLEN",
            "set" => b"SCARD",
            "zset" => b"ZCARD",
            "stream" => b"XLEN",
            _ => return None,
        };
        let len = self.run(&[len_command, key]).count()? as usize;
        let value = (kind == "string").then(|| {
            let start = self.run(&[b"GETRANGE", key, b"0", VALUE_BYTES_MAX.to_string().as_bytes()]);
            let item =
                redis_machine::memcached::item_value(start.bytes()).filter(|_| query.keyspace == MEMCACHED);
            let shown = item.unwrap_or(start.bytes());
            Excerpt::new(shown, len - (start.bytes().len() - shown.len()), VALUE_BYTES_MAX)
        });
        let len = value.as_ref().map_or(len, |value| value.size_bytes);
        let mut items = self.items(key, &kind);
        items.truncate(ITEMS_MAX);
        let expires_at_ms = self.run(&[b"PEXPIRETIME", key]).count();
        let ttl_ms = expires_at_ms.map(|at| (at as i64 - unix_ms()).max(0));
        let groups = if kind == "stream" { self.groups(key) } else { Vec::new() };
        let changeable = Witness::of(self, query)?.changeable(query, rights);
        let memory_bytes = self.memory_bytes(key)?;
        Some(Value { kind, len, ttl_ms, value, items, memory_bytes, groups, changeable })
    }

    fn groups(&self, key: &[u8]) -> Vec<Group> {
        let describe = |group: &Reply| Group {
            name: text::escape(group.field("name").bytes()),
            consumers: group.field("consumers").count(),
            pending: group.field("pending").count(),
            lag: group.field("lag").count(),
            last_delivered_id: group.field("last-delivered-id").text(),
        };
        self.run(&[b"XINFO", b"GROUPS", key]).items().iter().take(ITEMS_MAX).map(describe).collect()
    }

    fn items(&self, key: &[u8], kind: &str) -> Vec<Item> {
        let (count, last) = (ITEMS_MAX.to_string(), (ITEMS_MAX - 1).to_string());
        let (count, last) = (count.as_bytes(), last.as_bytes());
        match kind {
            "list" => {
                let reply = self.run(&[b"LRANGE", key, b"0", last]);
                let indexed = reply.items().iter().enumerate();
                indexed
                    .map(|(index, element)| Item::new(Some(index.to_string().as_bytes()), element.bytes()))
                    .collect()
            }
            "hash" => {
                let reply = self.run(&[b"HSCAN", key, b"0", b"COUNT", count]);
                pairs(reply.item(1)).map(|(field, value)| Item::new(Some(field), value)).collect()
            }
            "set" => {
                let reply = self.run(&[b"SSCAN", key, b"0", b"COUNT", count]);
                reply.item(1).items().iter().map(|member| Item::new(None, member.bytes())).collect()
            }
            "zset" => {
                let reply = self.run(&[b"ZRANGE", key, b"0", last, b"WITHSCORES"]);
                pairs(&reply).map(|(member, score)| Item::new(Some(score), member)).collect()
            }
            "stream" => {
                let reply = self.run(&[b"XREVRANGE", key, b"+", b"-", b"COUNT", count]);
                reply.items().iter().map(Item::of_stream_entry).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl Item {
    fn new(label: Option<&[u8]>, value: &[u8]) -> Item {
        let excerpt = |bytes: &[u8]| Excerpt::new(bytes, bytes.len(), ITEM_BYTES_MAX);
        Item { label: label.map(excerpt), value: excerpt(value) }
    }

    fn of_stream_entry(entry: &Reply) -> Item {
        let fields: Vec<_> =
            pairs(entry.item(1)).map(|(field, value)| [field, b"=", value].concat()).collect();
        Item::new(Some(entry.item(0).bytes()), &fields.join(&b' '))
    }
}

/// The strings of an array, two by two.
fn pairs(array: &Reply) -> impl Iterator<Item = (&[u8], &[u8])> {
    array.items().as_chunks::<2>().0.iter().map(|pair| (pair[0].bytes(), pair[1].bytes()))
}
