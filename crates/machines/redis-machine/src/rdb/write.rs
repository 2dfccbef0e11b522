//! Encodes values, in the simplest forms that Redis 7.0 reads. Only a hash with expiring fields needs Redis 7.4.

use super::checksum::seal_payload;
use super::input::kind;
use super::packed::write_listpack;
use crate::store::{Field, Group, Hash, Stream, StreamId, Value};

pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    fn length(&mut self, length: u64) {
        match length {
            ..0x40 => self.0.push(length as u8),
            0x40..0x4000 => self.0.extend((0x4000 | length as u16).to_be_bytes()),
            0x4000..=0xffff_ffff => self.0.extend([&[0x80][..], &(length as u32).to_be_bytes()].concat()),
            _ => self.0.extend([&[0x81][..], &length.to_be_bytes()].concat()),
        }
    }

    pub(super) fn count(&mut self, count: usize) {
        self.length(count as u64);
    }

    pub(super) fn string(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.0.extend_from_slice(bytes);
    }

    fn collection<T>(
        &mut self,
        kind: u8,
        items: impl ExactSizeIterator<Item = T>,
        write: impl Fn(&mut Writer, T),
    ) {
        self.0.push(kind);
        self.count(items.len());
        items.for_each(|item| write(self, item));
    }

    /// The kind, then the value.
    fn value(&mut self, value: &Value) {
        match value {
            Value::String(bytes) => {
                self.0.push(kind::STRING);
                self.string(bytes);
            }
            Value::List(list) => {
                self.collection(kind::LIST, list.iter(), |writer, item| writer.string(&item))
            }
            Value::Set(set) => {
                self.collection(kind::SET, set.iter(), |writer, member| writer.string(&member))
            }
            Value::Hash(hash) => self.hash(hash),
            Value::SortedSet(set) => {
                self.collection(kind::SORTED_SET, set.iter(), |writer, (member, score)| {
                    writer.string(&member);
                    writer.0.extend(score.to_le_bytes());
                })
            }
            Value::Stream(stream) => self.stream(stream),
        }
    }

    /// In a file, the key's name stands between the two.
    pub(super) fn named_value(&mut self, name: &[u8], value: &Value) {
        let start = self.0.len();
        self.string(name);
        let kind_at = self.0.len();
        self.value(value);
        self.0[start..=kind_at].rotate_right(1);
    }

    fn hash(&mut self, hash: &Hash) {
        let earliest_ms = hash.first_deadline().map(|(ms, _)| *ms);
        self.0.push(if earliest_ms.is_some() { kind::EXPIRING_HASH } else { kind::HASH });
        self.0.extend(earliest_ms.into_iter().flat_map(i64::to_le_bytes));
        self.count(hash.len());
        for Field { name, value, .. } in hash.listing() {
            if let Some(earliest_ms) = earliest_ms {
                self.length(hash.expires_ms(&name).map_or(0, |ms| ms.abs_diff(earliest_ms) + 1));
            }
            self.string(&name);
            self.string(&value);
        }
    }

    fn id(&mut self, id: StreamId) {
        self.length(id.ms);
        self.length(id.sequence);
    }

    fn stream(&mut self, stream: &Stream) {
        // `STREAM_3` adds each consumer's active time, but Redis 7.0 cannot read it.
        self.0.push(kind::STREAM_2);
        self.count(stream.len());
        for (id, fields) in stream.entries.iter() {
            self.string(&raw_id(id));
            self.string(&stream_node(&Vec::from_iter(fields.iter())));
        }
        self.count(stream.len());
        [stream.last_id, stream.first_id(), stream.max_deleted_id].into_iter().for_each(|id| self.id(id));
        self.length(stream.entries_added);
        self.count(stream.groups.len());
        for (name, group) in stream.groups.iter() {
            self.string(name);
            self.group(group);
        }
    }

    fn group(&mut self, group: &Group) {
        self.id(group.last_id);
        self.length(group.entries_read.unwrap_or(u64::MAX));
        self.count(group.pending().len());
        for (id, delivery) in group.pending().iter() {
            self.0.extend(raw_id(*id));
            self.0.extend(delivery.time_ms.to_le_bytes());
            self.length(delivery.count);
        }
        self.count(group.consumers().len());
        for (name, consumer) in group.consumers().iter() {
            self.string(name);
            self.0.extend(consumer.seen_ms.to_le_bytes());
            self.count(consumer.pending.len());
            self.0.extend(consumer.pending.iter().flat_map(|(id, ())| raw_id(*id)));
        }
    }
}

fn raw_id(id: StreamId) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.sequence)).to_be_bytes()
}

/// A node that holds one entry, which shares the node's field names and id.
fn stream_node(fields: &[&[u8]]) -> Vec<u8> {
    let (field_count, element_count) = ((fields.len() / 2).to_string(), (fields.len() / 2 + 3).to_string());
    let column = |first: usize| fields.iter().skip(first).step_by(2).copied();
    let mut elements: Vec<&[u8]> = vec![b"1", b"0", field_count.as_bytes()];
    elements.extend(column(0));
    elements.extend([b"0", b"2", b"0", b"0"].map(|item| &item[..]));
    elements.extend(column(1));
    elements.push(element_count.as_bytes());
    write_listpack(&elements)
}

pub(crate) fn dump_value(value: &Value) -> Vec<u8> {
    let mut writer = Writer(Vec::new());
    writer.value(value);
    seal_payload(writer.0)
}

/// A payload that Redis and Valkey both restore.
pub(crate) fn dump_without_field_times(value: &Value) -> Vec<u8> {
    let Value::Hash(hash) = value else { return dump_value(value) };
    let mut writer = Writer(Vec::new());
    writer.collection(kind::HASH, hash.listing().into_iter(), |writer, field| {
        writer.string(&field.name);
        writer.string(&field.value);
    });
    seal_payload(writer.0)
}

pub(crate) fn dump_libraries<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut writer = Writer(Vec::new());
    for code in codes {
        writer.0.push(kind::LIBRARY);
        writer.string(code);
    }
    seal_payload(writer.0)
}
