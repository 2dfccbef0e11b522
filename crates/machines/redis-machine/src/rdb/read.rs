//! Decodes values.

use std::collections::BTreeMap;

use super::input::{Input, RdbError, Result, kind};
use super::packed::{intset, listpack, ziplist};
use crate::limits::{ELEMENT_BYTES_MAX, STREAM_NAME_BYTES_MAX};
use crate::number::{parse_f64, parse_i64};
use crate::store::{
    Blob, End, Entry, Fields, Group, Hash, Kind, List, Set, SortedSet, Stream, StreamId, Value,
};

const BAD_STREAM: RdbError = RdbError::Malformed("a stream");
const BAD_SCORE: RdbError = RdbError::Malformed("a score");

/// The value in the body of a `DUMP` payload.
pub(crate) fn restore_value(body: &[u8], decompressed_bytes_max: u64) -> Result<Value> {
    let mut input = Input::new(body);
    input.decompressed_bytes_left = decompressed_bytes_max;
    let kind = input.byte()?;
    let value = read_value(kind, &mut input)?;
    if value.is_vacant() { Err(RdbError::Malformed("an empty collection")) } else { Ok(value) }
}

/// Whether the body of a payload needs `Feature::CurrentRedisCommands`.
pub(crate) fn is_newer_than_7_2(body: &[u8]) -> bool {
    body.first().is_some_and(|kind| *kind > kind::STREAM_3)
}

/// The code of the libraries in the body of a `FUNCTION DUMP` payload.
pub(crate) fn restore_libraries(body: &[u8]) -> Result<Vec<Vec<u8>>> {
    let (mut input, mut libraries) = (Input::new(body), Vec::new());
    while !input.rest.is_empty() {
        match input.byte()? {
            kind::LIBRARY => libraries.push(input.string()?.into_owned()),
            other => return Err(RdbError::UnsupportedType(other)),
        }
    }
    Ok(libraries)
}

/// Passes over a value that [`read_value`] would accept. Returns whether it is an empty collection.
pub(super) fn check_value(kind: u8, input: &mut Input<'_>) -> Result<bool> {
    if kind == kind::STRING {
        return input.skip_string().map(|()| false);
    }
    read_value(kind, input).map(|value| value.is_vacant())
}

pub(super) fn read_value(kind: u8, input: &mut Input<'_>) -> Result<Value> {
    let value = decode_value(kind, input)?;
    if kind == kind::STRING {
        return Ok(value);
    }
    // Only a value that is large as a whole needs to be read again.
    let is_large = Entry::new(value.clone(), None, 0).size(b"") > ELEMENT_BYTES_MAX as u64;
    if is_large && largest_element(&value) > ELEMENT_BYTES_MAX {
        return Err(RdbError::OverLimit("an element of a collection takes more than 32 MiB"));
    }
    Ok(value)
}

fn largest_element(value: &Value) -> usize {
    // A stream entry can have millions of empty fields, each of which takes a byte in a snapshot.
    let entry_size = |fields: Fields| fields.iter().map(|field| field.len() + 1).sum();
    let largest = match value {
        Value::String(_) => None,
        Value::List(list) => list.iter().map(|item| item.len()).max(),
        Value::Set(set) => set.iter().map(|member| member.len()).max(),
        Value::SortedSet(set) => set.iter().map(|(member, _)| member.len()).max(),
        Value::Hash(hash) => {
            hash.range(0..hash.len()).map(|field| field.name.len() + field.value.len()).max()
        }
        Value::Stream(stream) => stream.entries.iter().map(|(_, fields)| entry_size(fields)).max(),
    };
    largest.unwrap_or(0)
}

fn decode_value(kind: u8, input: &mut Input<'_>) -> Result<Value> {
    match kind {
        kind::STRING => Ok(Value::string(&input.string()?)),
        kind::LIST => plain_list(input),
        kind::LIST_ZIPLIST => ziplist(input).map(list),
        kind::LIST_ZIPLISTS | kind::LIST_LISTPACKS => list_nodes(kind, input).map(list),
        kind::SET => strings(input, 1).map(set),
        kind::SET_INTSET => intset(input).map(set),
        kind::SET_LISTPACK => listpack(input).map(set),
        kind::HASH => hash(strings(input, 2)?),
        kind::HASH_ZIPLIST => hash(ziplist(input)?),
        kind::HASH_LISTPACK => hash(listpack(input)?),
        kind::SORTED_SET | kind::SORTED_SET_TEXT => plain_sorted_set(kind, input),
        kind::SORTED_SET_ZIPLIST => packed_sorted_set(ziplist(input)?),
        kind::SORTED_SET_LISTPACK => packed_sorted_set(listpack(input)?),
        kind::STREAM_1 | kind::STREAM_2 | kind::STREAM_3 | kind::STREAM_4 | kind::STREAM_5 => {
            stream(kind, input)
        }
        kind::VALKEY_EXPIRING_HASH | kind::EXPIRING_HASH | kind::EXPIRING_HASH_LISTPACK => {
            expiring_hash(kind, input)
        }
        _ => Err(RdbError::UnsupportedType(kind)),
    }
}

/// A count, and `width` strings for each.
fn strings(input: &mut Input<'_>, width: u64) -> Result<Vec<Blob>> {
    (0..input.length()?.saturating_mul(width)).map(|_| Ok(Blob::new(&input.string()?))).collect()
}

fn list_nodes(kind: u8, input: &mut Input<'_>) -> Result<Vec<Blob>> {
    const PLAIN_NODE: u64 = 1;
    let mut items = Vec::new();
    for _ in 0..input.length()? {
        if kind == kind::LIST_ZIPLISTS {
            items.extend(ziplist(input)?);
        } else if input.length()? == PLAIN_NODE {
            items.push(Blob::new(&input.string()?));
        } else {
            items.extend(listpack(input)?);
        }
    }
    Ok(items)
}

/// A count and as many strings, which go into the list as they are read.
fn plain_list(input: &mut Input<'_>) -> Result<Value> {
    let (count, mut result) = (input.length()?, Ok(()));
    let items = (0..count).map_while(|_| input.string().map_err(|error| result = Err(error)).ok());
    let value = list(items.fuse());
    result.map(|()| value)
}

fn list(items: impl IntoIterator<Item: AsRef<[u8]>>) -> Value {
    let mut list = List::default();
    list.push_all(End::Back, items.into_iter());
    list.into_value()
}

fn set(members: Vec<Blob>) -> Value {
    Set::from_iter(members).into_value()
}

fn hash(items: Vec<Blob>) -> Result<Value> {
    let (pairs, []) = items.as_chunks() else { return Err(RdbError::Malformed("a hash")) };
    let mut hash = Hash::default();
    hash.insert_all(pairs);
    Ok(hash.into_value())
}

fn expiring_hash(kind: u8, input: &mut Input<'_>) -> Result<Value> {
    const BAD_HASH: RdbError = RdbError::Malformed("a hash");
    let (mut pairs, mut times_ms) = (Vec::new(), Vec::new());
    let mut add = |field: &[u8], value: &[u8], expires_ms: i64| {
        pairs.push([field, value].map(Blob::new));
        times_ms.push(expires_ms);
    };
    if kind == kind::VALKEY_EXPIRING_HASH {
        for _ in 0..input.length()? {
            add(&input.string()?, &input.string()?, input.signed(8)?);
        }
    } else if kind == kind::EXPIRING_HASH {
        let earliest_ms = input.signed(8)?;
        for _ in 0..input.length()? {
            let expires_ms =
                input.length()?.checked_sub(1).map_or(0, |later| earliest_ms.saturating_add_unsigned(later));
            add(&input.string()?, &input.string()?, expires_ms);
        }
    } else {
        let (_earliest_ms, items) = (input.signed(8)?, listpack(input)?);
        let (fields, []) = items.as_chunks() else { return Err(BAD_HASH) };
        for [field, value, expires_ms] in fields {
            add(field, value, parse_i64(expires_ms).ok_or(BAD_HASH)?);
        }
    }
    let mut hash = Hash::default();
    hash.insert_all(&pairs);
    for ([field, _], expires_ms) in pairs.iter().zip(times_ms).filter(|(_, ms)| *ms > 0) {
        hash.expire_at(field, expires_ms);
    }
    Ok(hash.into_value())
}

fn plain_sorted_set(kind: u8, input: &mut Input<'_>) -> Result<Value> {
    let mut members = Vec::new();
    for _ in 0..input.length()? {
        let member = input.string()?;
        let score = if kind == kind::SORTED_SET {
            Some(f64::from_le_bytes(input.array()?)).filter(|score| !score.is_nan())
        } else {
            match input.byte()? {
                254 => Some(f64::INFINITY),
                255 => Some(f64::NEG_INFINITY),
                len => parse_f64(input.take(len.into())?),
            }
        };
        members.push((member, score.ok_or(BAD_SCORE)?));
    }
    Ok(sorted_set(members))
}

fn packed_sorted_set(items: Vec<Blob>) -> Result<Value> {
    let (pairs, []) = items.as_chunks() else { return Err(BAD_SCORE) };
    let members = pairs.iter().map(|[member, score]| Ok((member, parse_f64(score).ok_or(BAD_SCORE)?)));
    members.collect::<Result<_>>().map(sorted_set)
}

fn sorted_set(members: Vec<(impl AsRef<[u8]>, f64)>) -> Value {
    let mut set = SortedSet::default();
    set.insert_all(members.into_iter());
    set.into_value()
}

fn id(input: &mut Input<'_>) -> Result<StreamId> {
    Ok(StreamId { ms: input.length()?, sequence: input.length()? })
}

fn raw_id(input: &mut Input<'_>) -> Result<StreamId> {
    Ok(StreamId { ms: u64::from_be_bytes(input.array()?), sequence: u64::from_be_bytes(input.array()?) })
}

fn stream(kind: u8, input: &mut Input<'_>) -> Result<Value> {
    let mut stream = Stream::default();
    for _ in 0..input.length()? {
        let base = raw_id(&mut Input::new(&input.string()?))?;
        read_stream_node(base, &listpack(input)?, &mut stream, input)?;
    }
    let len = input.length()?;
    (stream.last_id, stream.entries_added) = (id(input)?, len);
    if kind != kind::STREAM_1 {
        let _first_id = id(input)?;
        (stream.max_deleted_id, stream.entries_added) = (id(input)?, input.length()?);
    }
    if len != stream.len() as u64 || stream.has_entry_after(stream.last_id) {
        return Err(BAD_STREAM);
    }
    for _ in 0..input.length()? {
        let (name, last_id) = (stream_name(input)?, id(input)?);
        let entries_read = match kind {
            kind::STREAM_1 => stream.entries_added_through(last_id),
            _ => Some(input.length()?).filter(|read| *read != u64::MAX),
        };
        stream.groups.insert(&name, read_consumers(kind, Group::new(last_id, entries_read), input)?);
    }
    if kind >= kind::STREAM_4 {
        skip_producers(input)?;
    }
    Ok(stream.into_value())
}

/// What `XADD IDMP` remembers of recent entries, to recognise their repetitions.
fn skip_producers(input: &mut Input<'_>) -> Result<()> {
    let (_duration, _capacity) = (input.length()?, input.length()?);
    for _ in 0..input.length()? {
        let _producer = input.string()?;
        for _ in 0..input.length()? {
            let (_token, _entry) = (input.string()?, id(input)?);
        }
    }
    let (_added, _repeated) = (input.length()?, input.length()?);
    Ok(())
}

/// A node starts with its counts and with field names that its entries may share. Their ids are relative to `base`.
fn read_stream_node(
    base: StreamId,
    mut items: &[Blob],
    stream: &mut Stream,
    input: &mut Input<'_>,
) -> Result<()> {
    const DELETED: i64 = 1;
    const SHARES_FIELDS: i64 = 2;
    let number =
        |items: &mut &[Blob]| items.split_off_first().and_then(|item| parse_i64(item)).ok_or(BAD_STREAM);
    let (_live, _deleted, field_count) = (number(&mut items)?, number(&mut items)?, number(&mut items)?);
    let shared_fields = items.split_off(..field_count as usize).ok_or(BAD_STREAM)?;
    let _terminator = number(&mut items)?;
    while !items.is_empty() {
        let (flags, ms, sequence) = (number(&mut items)?, number(&mut items)?, number(&mut items)?);
        let fields: Vec<Blob> = if flags & SHARES_FIELDS != 0 {
            let values = items.split_off(..shared_fields.len()).ok_or(BAD_STREAM)?;
            input.spend(shared_fields.iter().map(|field| field.len()).sum())?;
            shared_fields
                .iter()
                .zip(values)
                .flat_map(|(field, value)| [field.clone(), value.clone()])
                .collect()
        } else {
            let count = (number(&mut items)? as usize).saturating_mul(2);
            items.split_off(..count).ok_or(BAD_STREAM)?.into()
        };
        let _element_count = number(&mut items)?;
        if flags & DELETED == 0 {
            stream.entries.insert(
                StreamId {
                    ms: base.ms.wrapping_add_signed(ms),
                    sequence: base.sequence.wrapping_add_signed(sequence),
                },
                fields.iter().map(|field| &**field),
            );
        }
    }
    Ok(())
}

/// The name of a group or a consumer.
fn stream_name(input: &mut Input<'_>) -> Result<Vec<u8>> {
    match input.string()? {
        name if name.len() > STREAM_NAME_BYTES_MAX => {
            Err(RdbError::OverLimit("the name of a group or consumer takes more than 1 KiB"))
        }
        name => Ok(name.into_owned()),
    }
}

fn read_consumers(kind: u8, mut group: Group, input: &mut Input<'_>) -> Result<Group> {
    let mut deliveries = BTreeMap::new();
    for _ in 0..input.length()? {
        deliveries.insert(raw_id(input)?, (input.signed(8)?, input.length()?));
    }
    for _ in 0..input.length()? {
        let name = stream_name(input)?;
        let seen_ms = input.signed(8)?;
        let active_ms = if kind >= kind::STREAM_3 { input.signed(8)? } else { seen_ms };
        group.see(&name, seen_ms);
        group.set_active(&name, (active_ms >= 0).then_some(active_ms));
        for _ in 0..input.length()? {
            let id = raw_id(input)?;
            let (time_ms, count) = deliveries.remove(&id).ok_or(BAD_STREAM)?;
            input.spend(name.len())?;
            group.assign(id, &name, time_ms, count);
        }
    }
    if kind >= kind::STREAM_5 {
        // `XNACK` has left these without an owner. They stay pending, for anyone to claim.
        for _ in 0..input.length()? {
            let id = raw_id(input)?;
            let (time_ms, count) = deliveries.remove(&id).ok_or(BAD_STREAM)?;
            group.assign(id, b"", time_ms, count);
        }
    }
    if deliveries.is_empty() { Ok(group) } else { Err(BAD_STREAM) }
}
