//! Compares an import's copy with its source, key by key.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

use super::file::{RdbFile, RdbKey};
use crate::error::excerpt;
use crate::follow::KeyTimes;
use crate::store::{Field, Group, Hash, Stream, Value};

/// How a copy relates to its source.
#[derive(Debug, Default)]
pub struct Comparison<'a> {
    /// How many of the source's keys were compared.
    pub compared: usize,
    /// What no replication stream explains.
    pub differences: Vec<Difference>,
    /// Keys whose values differ only in what Redis does not replicate: the times and counts of stream consumers, and the encoding of a
    /// HyperLogLog. They are to be copied again.
    pub stale: Vec<&'a RdbKey>,
    /// The source's times for the keys whose expiry time differs, or whose use it records.
    pub times: Vec<KeyTimes>,
}

/// A key that is not the same on both sides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// Its database.
    pub db: u8,
    /// Its name.
    pub key: Bytes,
    /// What differs.
    pub what: &'static str,
}

enum Likeness {
    Same,
    Stale,
    Differs(&'static str),
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in database {}: {}", excerpt(&self.key), self.db, self.what)
    }
}

impl RdbFile {
    /// Compares this copy with the files of its source's primaries, and returns a result for each. It passes over the names for which
    /// `is_skipped` holds. A key or field that has expired by `now_ms` need not be on both sides.
    pub fn compare<'a>(
        &self,
        sources: &[&'a RdbFile],
        now_ms: i64,
        is_skipped: &dyn Fn(&[u8]) -> bool,
    ) -> Vec<Comparison<'a>> {
        let mut copies: BTreeMap<_, _> = self
            .keys
            .iter()
            .filter(|key| !is_skipped(&key.name))
            .map(|key| ((key.db, &key.name[..]), key))
            .collect();
        let difference = |key: &RdbKey, what| Difference { db: key.db, key: key.name.clone(), what };
        let mut results = Vec::new();
        for source in sources {
            let mut result = Comparison::default();
            for key in source.keys.iter().filter(|key| !is_skipped(&key.name)) {
                result.compared += 1;
                let Some(copy) = copies.remove(&(key.db, &key.name[..])) else {
                    result.differences.extend(
                        source.is_live(key, now_ms).then(|| difference(key, "it is missing in the copy")),
                    );
                    continue;
                };
                match likeness((source, key), (self, copy), now_ms) {
                    Likeness::Same => {}
                    Likeness::Stale => result.stale.push(key),
                    Likeness::Differs(what) => result.differences.push(difference(key, what)),
                }
                let times = source.times(key);
                if key.expires_ms != copy.expires_ms || times.used_ms.is_some() || times.frequency.is_some() {
                    result.times.push(times);
                }
            }
            results.push(result);
        }
        if let Some(last) = results.last_mut() {
            last.differences.extend(
                copies
                    .into_values()
                    .filter(|key| self.is_live(key, now_ms))
                    .map(|key| difference(key, "only the copy has it")),
            );
        }
        results
    }

    /// A hash goes with its last field.
    fn is_live(&self, key: &RdbKey, now_ms: i64) -> bool {
        key.expires_ms.is_none_or(|ms| ms >= now_ms)
            && !matches!(self.value(key), Ok(Value::Hash(hash)) if live_fields(&hash, now_ms).next().is_none())
    }
}

fn live_fields(hash: &Hash, now_ms: i64) -> impl Iterator<Item = Field<'_>> {
    hash.range(0..hash.len()).filter(move |field| hash.expires_ms(&field.name).is_none_or(|ms| ms >= now_ms))
}

fn likeness(
    (source, key): (&RdbFile, &RdbKey),
    (copy, copied_key): (&RdbFile, &RdbKey),
    now_ms: i64,
) -> Likeness {
    if source.encoded(key) == copy.encoded(copied_key) {
        return Likeness::Same;
    }
    let (Ok(theirs), Ok(ours)) = (source.value(key), copy.value(copied_key)) else {
        return Likeness::Differs("it cannot be decoded");
    };
    let is_same = match (&theirs, &ours) {
        (Value::String(theirs), Value::String(ours))
            if theirs.starts_with(b"HYLL") && ours.starts_with(b"HYLL") && **theirs != **ours =>
        {
            return Likeness::Stale;
        }
        (Value::String(theirs), Value::String(ours)) => **theirs == **ours,
        (Value::List(theirs), Value::List(ours)) => theirs.iter().eq(ours.iter()),
        (Value::Set(theirs), Value::Set(ours)) => theirs.iter().eq(ours.iter()),
        (Value::SortedSet(theirs), Value::SortedSet(ours)) => theirs.iter().eq(ours.iter()),
        (Value::Hash(theirs), Value::Hash(ours)) => {
            let [theirs, ours] = [theirs, ours].map(|hash| {
                live_fields(hash, now_ms).map(|it| (it.name, it.value, hash.expires_ms(&it.name)))
            });
            theirs.eq(ours)
        }
        (Value::Stream(theirs), Value::Stream(ours)) => return stream_likeness(theirs, ours),
        _ => return Likeness::Differs("its type differs"),
    };
    if is_same { Likeness::Same } else { Likeness::Differs("its value differs") }
}

fn stream_likeness(theirs: &Stream, ours: &Stream) -> Likeness {
    let mut entries = theirs.entries.iter().zip(ours.entries.iter());
    if (theirs.len(), theirs.last_id) != (ours.len(), ours.last_id)
        || !entries.all(|(a, b)| a.0 == b.0 && a.1.iter().eq(b.1.iter()))
    {
        return Likeness::Differs("its entries differ");
    }
    let groups = || theirs.groups.iter().zip(ours.groups.iter());
    if theirs.groups.len() != ours.groups.len()
        || !groups().all(|((a, theirs), (b, ours))| (a, theirs.last_id) == (b, ours.last_id))
    {
        return Likeness::Differs("its consumer groups differ");
    }
    fn owners(group: &Group) -> impl Iterator<Item = (crate::store::StreamId, &[u8])> {
        group.pending().iter().map(|(id, delivery)| (*id, &*delivery.consumer))
    }
    if !groups().all(|((_, theirs), (_, ours))| owners(theirs).eq(owners(ours))) {
        return Likeness::Differs("its pending entries differ");
    }
    // A consumer's times are never replicated, and the copy's file does not show all of them.
    if groups().any(|((_, theirs), (_, ours))| theirs.consumers().len() + ours.consumers().len() > 0) {
        Likeness::Stale
    } else {
        Likeness::Same
    }
}
