//! Sets and hashes, in which an addition wins over a concurrent removal.

use std::collections::{BTreeMap, BTreeSet};

use anti_entropy::{Field, Scope, Update, Value};
use bytes::Bytes;
use eventual_store::Store;
use redis_machine::args::integer;
use redis_machine::{Error, Output, Result, Spec};

use super::keys::{Filter, cursor, read, update};
use super::refusal::{self, WRONG_TYPE};
use super::strings::increment;
use super::values::Values;

pub(super) async fn run_on_set(store: &Store, spec: &Spec, args: &[&[u8]], out: &mut Output) -> Result {
    let (key, names) = (args[1], &args[2..]);
    match spec.name {
        "sadd" => out.count(changed(store, key, Update::AddMembers { members: owned(names) }).await?),
        "srem" => out.count(changed(store, key, Update::RemoveMembers { members: owned(names) }).await?),
        "scard" => match count(store, key, Scope::MemberCount).await? {
            Some(count) => out.count(count),
            None => out.count(set(store, key, Scope::Whole).await?.len()),
        },
        "sismember" => out.flag(set(store, key, Scope::Members(owned(names))).await?.contains(names[0])),
        "smismember" => {
            let members = set(store, key, Scope::Members(owned(names))).await?;
            out.array(names.len());
            names.iter().for_each(|name| out.flag(members.contains(*name)));
        }
        "smembers" => {
            let members = set(store, key, Scope::Whole).await?;
            out.set(members.len());
            members.iter().for_each(|member| out.bulk(member));
        }
        "sscan" => {
            let filter = scan_filter(names)?;
            let members = set(store, key, Scope::Whole).await?;
            whole_scan(members.iter().filter(|member| filter.matches(member)).collect(), out);
        }
        _ => return Err(refusal::of_command(spec)),
    }
    Ok(())
}

pub(super) async fn run_on_hash(store: &Store, spec: &Spec, args: &[&[u8]], out: &mut Output) -> Result {
    let (key, names) = (args[1], &args[2..]);
    match spec.name {
        "hset" => out.count(changed(store, key, set_fields(spec, names)?).await?),
        "hmset" => changed(store, key, set_fields(spec, names)?).await.map(|_| out.ok())?,
        "hdel" => out.count(changed(store, key, Update::RemoveFields { names: owned(names) }).await?),
        "hincrby" => out.integer(increment(store, key, Some(names[0]), integer(names[1])?).await?),
        "hget" => out
            .optional(hash(store, key, Scope::Fields(owned(names))).await?.get(names[0]).map(Bytes::as_ref)),
        "hexists" => out.flag(hash(store, key, Scope::Fields(owned(names))).await?.contains_key(names[0])),
        "hstrlen" => out
            .count(hash(store, key, Scope::Fields(owned(names))).await?.get(names[0]).map_or(0, Bytes::len)),
        "hlen" => match count(store, key, Scope::FieldCount).await? {
            Some(count) => out.count(count),
            None => out.count(hash(store, key, Scope::Whole).await?.len()),
        },
        "hkeys" => out.bulks(hash(store, key, Scope::Whole).await?.keys().map(Bytes::as_ref)),
        "hvals" => out.bulks(hash(store, key, Scope::Whole).await?.values().map(Bytes::as_ref)),
        "hmget" => {
            let fields = hash(store, key, Scope::Fields(owned(names))).await?;
            let mut values = Values::after(out);
            names.iter().try_for_each(|name| values.push(fields.get(*name).cloned()))?;
            values.write(out).await;
        }
        "hgetall" => {
            let fields = hash(store, key, Scope::Whole).await?;
            out.map(fields.len());
            fields.iter().flat_map(|(name, value)| [name, value]).for_each(|bytes| out.bulk(bytes));
        }
        "hscan" => {
            let filter = scan_filter(names)?;
            let fields = hash(store, key, Scope::Whole).await?;
            let matching = fields.iter().filter(|(name, _)| filter.matches(name));
            whole_scan(matching.flat_map(|(name, value)| [name, value]).collect(), out);
        }
        _ => return Err(refusal::of_command(spec)),
    }
    Ok(())
}

async fn set(store: &Store, key: &[u8], scope: Scope) -> Result<BTreeSet<Bytes>> {
    match read(store, key, scope).await? {
        None => Ok(BTreeSet::new()),
        Some(Value::Set(members)) => Ok(members),
        Some(_) => Err(WRONG_TYPE),
    }
}

async fn hash(store: &Store, key: &[u8], scope: Scope) -> Result<BTreeMap<Bytes, Bytes>> {
    match read(store, key, scope).await? {
        None => Ok(BTreeMap::new()),
        Some(Value::Hash(fields)) => Ok(fields),
        Some(_) => Err(WRONG_TYPE),
    }
}

/// `None` if only the whole key can tell, as when its replicas differ.
async fn count(store: &Store, key: &[u8], scope: Scope) -> Result<Option<usize>> {
    let count = store.count(Bytes::copy_from_slice(key), scope).await.map_err(refusal::of_request)?;
    Ok(count.map(|count| count as usize))
}

/// How many members or fields an update created or removed.
async fn changed(store: &Store, key: &[u8], change: Update) -> Result<usize> {
    Ok(update(store, key, change).await?.changed as usize)
}

fn set_fields(spec: &Spec, pairs: &[&[u8]]) -> Result<Update> {
    let (pairs, []) = pairs.as_chunks() else { return Err(Error::arity(spec.name)) };
    let field = |[name, value]: &[&[u8]; 2]| Field {
        name: Bytes::copy_from_slice(name),
        value: Bytes::copy_from_slice(value),
    };
    Ok(Update::SetFields { fields: pairs.iter().map(field).collect() })
}

fn owned(names: &[&[u8]]) -> Vec<Bytes> {
    names.iter().map(|name| Bytes::copy_from_slice(name)).collect()
}

/// `args` begins with the cursor.
fn scan_filter(args: &[&[u8]]) -> Result<Filter> {
    cursor(args[0])?;
    Filter::parse(&args[1..])
}

/// A collection is read whole, so one reply ends the scan, as it does for Redis' small collections.
fn whole_scan(items: Vec<&Bytes>, out: &mut Output) {
    out.array(2);
    out.text("0");
    out.bulks(items.into_iter().map(Bytes::as_ref));
}
