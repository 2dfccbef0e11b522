//! Replaces a Redis string or a memcached item, or deletes a key of any type.
//!
//! ```text
//!   read the key's Witness ──▶ compare its tag with the page's ──▶ one entry of the log: compare the Witness again, and write
//! ```

use http::StatusCode;
use keyspaces::Keyspaces;
use redis_machine::memcached::{self, Action, Expiry, Operation, Status};
use redis_machine::reshard::Layout;
use redis_machine::{Batch, Request, slot_of};
use redis_store::{Link, Mode, Reply, Shard, admit_command, layout_of, refusal_of};
use service_kit::{ApiError, Host, Identity, KeyspaceRights};
use sha2::{Digest, Sha256};

use super::{Database, MEMCACHED};
use crate::keys::Query;
use crate::keys::change::{Change, Changeable, changed};

/// A larger key is not serialized for each look at it: the shard applies no entry meanwhile.
const DUMPED_BYTES_MAX: u64 = 256 << 10;

/// `ARGV` is the kind of witness, the witness, and the new value unless the key is to be deleted.
const CHANGE_IF_SAME: &str = "\
if ARGV[1] == 'none' then return redis.call('SET', KEYS[1], ARGV[3], 'NX') and 1 or 0 end
local kind = redis.call('TYPE', KEYS[1]).ok
if kind == 'none' or (ARGV[3] and kind ~= 'string') then return 0 end
if ARGV[1] == 'dump' and redis.call('DUMP', KEYS[1]) ~= ARGV[2] then return 0 end
if ARGV[1] == 'size' and kind .. ' ' .. redis.call('MEMORY', 'USAGE', KEYS[1]) ~= ARGV[2] then return 0 end
if ARGV[3] then redis.call('SET', KEYS[1], ARGV[3], 'KEEPTTL') else redis.call('DEL', KEYS[1]) end
return 1";

/// What shows whether a key has changed. Redis keys have no versions.
pub(super) enum Witness {
    /// The whole value, as `DUMP` returns it.
    Dump(Vec<u8>),
    /// The type and the memory of a large key. It misses a change that keeps both, so it only guards a deletion.
    Size(String),
    /// A memcached item without its value. Its CAS number changes with each write.
    Item(memcached::Item),
}

impl Witness {
    /// `None` if there is no such key.
    pub(super) fn of(database: &Database<'_>, query: &Query) -> Option<Witness> {
        let key = &query.key[..];
        let memory_bytes = database.memory_bytes(key)?;
        Some(match memcached_item(database, query) {
            Some(item) => Witness::Item(item),
            None if memory_bytes > DUMPED_BYTES_MAX => {
                Witness::Size(format!("{} {memory_bytes}", database.kind(key)))
            }
            None => Witness::Dump(database.run(&[b"DUMP", key]).bytes().to_vec()),
        })
    }

    pub(super) fn changeable(&self, query: &Query, rights: Option<&KeyspaceRights>) -> Changeable {
        let may_run = |command: &[&[u8]]| require(rights, command).is_ok();
        Changeable {
            tag: self.tag(),
            may_edit: may_run(&[b"SET", &query.key, b""]),
            may_delete: may_run(&[b"DEL", &query.key]),
        }
    }

    fn tag(&self) -> String {
        match self {
            Witness::Dump(dump) => {
                Sha256::digest(dump)[..16].iter().map(|byte| format!("{byte:02x}")).collect()
            }
            Witness::Size(size) => size.clone(),
            Witness::Item(item) => item.cas.to_string(),
        }
    }
}

fn memcached_item(database: &Database<'_>, query: &Query) -> Option<memcached::Item> {
    if query.keyspace != MEMCACHED || query.db != 0 {
        return None;
    }
    let batch = memcached_batch(query, Action::Get(memcached::Get::default()));
    // At time 0 no item has expired, and its time to live is its end as a Unix time.
    let reply = database.state.read_memcached(&batch, 0)?.memcached.pop()?;
    (reply.status == Status::Done).then_some(reply.item)
}

fn memcached_batch(query: &Query, action: Action) -> memcached::Batch {
    let operations = vec![Operation { key: query.key.clone(), action }];
    memcached::Batch { rights: None, quota_bytes: 0, operations }
}

/// Refuses a user who could not send `command` to the Redis port.
pub(super) fn require(rights: Option<&KeyspaceRights>, command: &[&[u8]]) -> Result<(), ApiError> {
    let Some(rights) = rights else { return Ok(()) };
    match refusal_of(rights, command).map_err(|error| ApiError::internal(error.0))? {
        Some(refusal) => Err(ApiError::denied(refusal)),
        None => Ok(()),
    }
}

pub(in crate::keys) async fn change(
    host: &Host,
    keyspaces: &Keyspaces,
    shards: &[Option<Shard>],
    identity: &Identity,
    query: &Query,
    change: &Change,
) -> Result<(), ApiError> {
    admit(identity, query, change)?;
    let catalog = keyspaces.catalog();
    let found = catalog.keyspace(&query.keyspace).and_then(|it| Some((it, layout_of(it)?)));
    let (keyspace, layout) = found.ok_or_else(|| ApiError::not_found("the keyspace has been deleted"))?;
    let slot = slot_of(&query.key);
    // During a reshard, the key may have moved since the layout was recorded.
    for position in [layout.map.shard_of(slot), layout.destination(slot)] {
        let shard = shards.get(position).and_then(Option::as_ref);
        let shard = shard.ok_or_else(|| ApiError::unavailable("the key's shard is moving: try again"))?;
        shard.barrier().await?;
        let witness = shard.inspect(|state| Witness::of(&Database { state, db: query.db }, query)).await;
        let link = Link::new(host, keyspaces, keyspace, position, None);
        let Some(witness) = witness else {
            if change.is_creation() {
                return run_script(&link, script_call(&layout, position, query, change, "none", b"")).await;
            }
            continue;
        };
        change.check(&witness.tag())?;
        return match witness {
            Witness::Item(item) => change_item(&link, query, change, &item).await,
            Witness::Dump(dump) => {
                run_script(&link, script_call(&layout, position, query, change, "dump", &dump)).await
            }
            Witness::Size(_) if change.value.is_some() && !change.is_unconditional() => Err(
                ApiError::invalid("the key is too large to compare: an edit could overwrite another write"),
            ),
            Witness::Size(size) => {
                run_script(&link, script_call(&layout, position, query, change, "size", size.as_bytes()))
                    .await
            }
        };
    }
    Err(changed())
}

/// The caller must be allowed the plain command, and to read the key: a refused change reveals that the value differs.
fn admit(identity: &Identity, query: &Query, change: &Change) -> Result<(), ApiError> {
    if change.is_creation() && query.keyspace == MEMCACHED {
        return Err(ApiError::invalid(
            "a memcached item cannot be created here: only its client knows its flags",
        ));
    }
    let rights = identity.rights_in(&query.keyspace)?;
    super::require_reading(rights.as_ref(), &query.key)?;
    let command: Vec<&[u8]> = match &change.value {
        Some(value) => vec![b"SET", &query.key, value],
        None => vec![b"DEL", &query.key],
    };
    require(rights.as_ref(), &command)?;
    let spec = redis_machine::table().resolve(&command).map_err(|error| ApiError::internal(error.0))?;
    admit_command(&query.keyspace, spec).map_err(|shortage| no_space(&shortage.cause))
}

fn script_call(
    layout: &Layout,
    position: usize,
    query: &Query,
    change: &Change,
    kind: &str,
    witness: &[u8],
) -> Batch {
    let (kind, witness) = if change.is_unconditional() { ("any", &[][..]) } else { (kind, witness) };
    let mut args = vec![b"EVAL", CHANGE_IF_SAME.as_bytes(), b"1", &query.key, kind.as_bytes(), witness];
    args.extend(change.value.as_deref());
    let mut batch = Batch { db: query.db, shard: layout.position(position), ..Batch::default() };
    batch.commands.push(&args);
    batch
}

async fn run_script(link: &Link, batch: Batch) -> Result<(), ApiError> {
    let outcome = link.run(&mut Request::Batch(batch), Mode::Log).await?;
    if outcome.refusal.is_some() {
        return Err(ApiError::unavailable("the shard is busy with a script or a reshard: try again"));
    }
    match Reply::decode(&mut &outcome.replies[..]).map_err(ApiError::internal)? {
        Reply::Integer(1) => Ok(()),
        Reply::Error(error) if error.starts_with("OOM") => Err(no_space("the keyspace is full")),
        Reply::Error(error) => Err(ApiError::unavailable(error)),
        _ => Err(changed()),
    }
}

/// The item keeps its flags and its end.
async fn change_item(
    link: &Link,
    query: &Query,
    change: &Change,
    item: &memcached::Item,
) -> Result<(), ApiError> {
    let cas = (!change.is_unconditional()).then_some(item.cas);
    let action = match change.value.clone() {
        Some(value) => Action::Store(memcached::Store {
            mode: memcached::Mode::Replace,
            value,
            flags: item.flags,
            expiry: Expiry(item.ttl_seconds.unwrap_or(0)),
            cas,
            invalidates: false,
        }),
        None => Action::Delete(memcached::Delete { cas, ..memcached::Delete::default() }),
    };
    let outcome = link.run(&mut Request::Memcached(memcached_batch(query, action)), Mode::Log).await?;
    match outcome.memcached.first().map(|reply| reply.status) {
        Some(Status::Done) => Ok(()),
        Some(Status::Exists | Status::NotFound | Status::NotStored) => Err(changed()),
        Some(Status::OutOfMemory) => Err(no_space("the keyspace is full")),
        _ => Err(ApiError::unavailable("the keyspace takes no writes now")),
    }
}

fn no_space(cause: &str) -> ApiError {
    ApiError::new(StatusCode::INSUFFICIENT_STORAGE, "no_space", cause)
}
