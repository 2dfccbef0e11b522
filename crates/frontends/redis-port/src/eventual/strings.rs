//! Strings, where the last writer wins, and counters, where all increments count.

use anti_entropy::{Update, Value};
use bytes::Bytes;
use eventual_store::Store;
use redis_machine::args::{Options, integer};
use redis_machine::{Error, Output, Result, Spec};

use super::keys::{read, update};
use super::refusal::{self, Obstacle, WRONG_TYPE};
use super::values::Values;

pub(super) async fn run(store: &Store, spec: &Spec, args: &[&[u8]], out: &mut Output) -> Result {
    let key = args[1];
    match spec.name {
        "get" => out.optional(string(store, key).await?.as_deref()),
        "strlen" => out.count(string(store, key).await?.map_or(0, |value| value.len())),
        "mget" => {
            let mut values = Values::after(out);
            for key in &args[1..] {
                values.push(if let Some(Value::String(value)) = read(store, key).await? {
                    Some(value)
                } else {
                    None
                })?;
            }
            values.write(out).await;
        }
        "set" => {
            check_set_options(&args[3..])?;
            update(store, key, Update::Set { value: Bytes::copy_from_slice(args[2]) }).await?;
            out.ok();
        }
        "incr" => out.integer(increment(store, key, None, 1).await?),
        "decr" => out.integer(increment(store, key, None, -1).await?),
        "incrby" => out.integer(increment(store, key, None, integer(args[2])?).await?),
        "decrby" => {
            let by = integer(args[2])?.checked_neg().ok_or_else(|| Error::new("decrement would overflow"))?;
            out.integer(increment(store, key, None, by).await?);
        }
        _ => return Err(refusal::of_command(spec)),
    }
    Ok(())
}

/// Adds to a key or to a field of a hash, and returns the sum that the replicas which took part know of.
pub(super) async fn increment(store: &Store, key: &[u8], field: Option<&[u8]>, by: i64) -> Result<i64> {
    let response =
        update(store, key, Update::Increment { field: field.map(Bytes::copy_from_slice), by }).await?;
    let sum = match (response.record.value(), field) {
        (Some(Value::String(sum)), None) => Some(sum),
        (Some(Value::Hash(mut fields)), Some(field)) => fields.remove(field),
        _ => None,
    };
    sum.and_then(|sum| redis_machine::parse_i64(&sum))
        .ok_or_else(|| Error::new("the increment was applied, but a concurrent write left no integer"))
}

async fn string(store: &Store, key: &[u8]) -> Result<Option<Bytes>> {
    match read(store, key).await? {
        None => Ok(None),
        Some(Value::String(value)) => Ok(Some(value)),
        Some(_) => Err(WRONG_TYPE),
    }
}

fn check_set_options(args: &[&[u8]]) -> Result {
    let mut options = Options(args);
    while let Some(word) = options.keyword() {
        let obstacle = match word.as_str() {
            "keepttl" => continue,
            "nx" | "xx" | "get" => Obstacle::Condition,
            "ex" | "px" | "exat" | "pxat" => Obstacle::Expiry,
            _ => return Err(Error::SYNTAX),
        };
        return Err(obstacle.refuse(&format!("set {}", word.as_str())));
    }
    Ok(())
}
