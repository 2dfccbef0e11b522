//! One response of a watch stream, with its events already encoded.

use std::cell::OnceCell;

use bytes::Bytes;
use etcd_machine::{Event, EventKind, Revision};
use etcd_proto::{etcdserverpb as pb, mvccpb};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

use crate::encode::{number_len, pair_field_len, put_number, put_pair_field};

/// `WatchResponse.events`.
const EVENTS_FIELD: u32 = 11;

/// The fields of `mvccpb.Event`.
const TYPE_FIELD: u32 = 1;
const KV_FIELD: u32 = 2;
const PREV_KV_FIELD: u32 = 3;

/// A response: `head` without its `events` and with nothing but the revision in its header.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Frame {
    pub(crate) watch_id: i64,
    /// The header's revision.
    pub(crate) revision: Revision,
    pub(crate) created: bool,
    pub(crate) canceled: bool,
    pub(crate) compact_revision: Revision,
    pub(crate) cancel_reason: String,
    pub(crate) fragment: bool,
    /// Encoded `mvccpb.Event`s.
    pub(crate) events: Vec<Bytes>,
}

impl Frame {
    /// Events of a watcher.
    pub(crate) fn of_events(watch_id: i64, revision: Revision, events: Vec<Bytes>) -> Frame {
        Frame { watch_id, revision, events, ..Frame::default() }
    }

    /// Bytes that the events take on the wire.
    pub(crate) fn event_bytes(&self) -> usize {
        self.events.iter().map(on_the_wire).sum()
    }

    /// The response without its events, and those.
    pub(crate) fn into_parts(self, header: pb::ResponseHeader) -> (pb::WatchResponse, Vec<Bytes>) {
        let head = pb::WatchResponse {
            header: Some(header),
            watch_id: self.watch_id,
            created: self.created,
            canceled: self.canceled,
            compact_revision: self.compact_revision,
            cancel_reason: self.cancel_reason,
            fragment: self.fragment,
            events: Vec::new(),
        };
        (head, self.events)
    }

    /// Splits a response whose events take `bytes_max` or more. No part is empty; all but the last are
    /// marked as fragments.
    pub(crate) fn fragments(mut self, bytes_max: usize) -> Vec<Frame> {
        let events = std::mem::take(&mut self.events);
        let mut parts = vec![self.clone()];
        let mut bytes = 0;
        for event in events {
            let len = on_the_wire(&event);
            let part = parts.len() - 1;
            if !parts[part].events.is_empty() && bytes + len >= bytes_max {
                parts[part].fragment = true;
                parts.push(Frame { events: vec![event], ..self.clone() });
                bytes = len;
            } else {
                parts[part].events.push(event);
                bytes += len;
            }
        }
        parts
    }
}

/// Bytes that an event takes in a response.
pub(crate) fn on_the_wire(event: &Bytes) -> usize {
    key_len(EVENTS_FIELD) + encoded_len_varint(event.len() as u64) + event.len()
}

/// Writes what stands before an event in a response.
pub(crate) fn announce_event(event: &Bytes, out: &mut Vec<u8>) {
    encode_key(EVENTS_FIELD, WireType::LengthDelimited, out);
    encode_varint(event.len() as u64, out);
}

/// An event, encoded at most once with and once without the pair before it (`EncodeOnce`).
#[derive(Debug)]
pub(crate) struct SharedEvent<'a> {
    event: &'a Event,
    plain: OnceCell<Bytes>,
    with_prev: OnceCell<Bytes>,
}

impl<'a> SharedEvent<'a> {
    pub(crate) fn new(event: &'a Event) -> SharedEvent<'a> {
        SharedEvent { event, plain: OnceCell::new(), with_prev: OnceCell::new() }
    }

    pub(crate) fn event(&self) -> &'a Event {
        self.event
    }

    pub(crate) fn encoded(&self, prev_kv: bool) -> Bytes {
        if prev_kv && self.event.prev_kv.is_some() {
            self.with_prev.get_or_init(|| encode(self.event, true).0).clone()
        } else {
            self.plain.get_or_init(|| encode(self.event, false).0).clone()
        }
    }
}

/// As an `mvccpb.Event`, and how many of its bytes stand before `prev_kv`.
pub(crate) fn encode(event: &Event, prev_kv: bool) -> (Bytes, usize) {
    let kind = match event.kind {
        EventKind::Put => mvccpb::event::EventType::Put,
        EventKind::Delete => mvccpb::event::EventType::Delete,
    };
    let previous = event.prev_kv.as_ref().filter(|_| prev_kv);
    let plain_bytes =
        number_len(TYPE_FIELD, kind as i64) + pair_field_len(KV_FIELD, &event.kv, event.kv.value.len());
    let previous_bytes = previous.map_or(0, |kv| pair_field_len(PREV_KV_FIELD, kv, kv.value.len()));
    let mut out = Vec::with_capacity(plain_bytes + previous_bytes);
    put_number(TYPE_FIELD, kind as i64, &mut out);
    put_pair_field(KV_FIELD, &event.kv, &mut out);
    if let Some(kv) = previous {
        put_pair_field(PREV_KV_FIELD, kv, &mut out);
    }
    (out.into(), plain_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(lens: &[usize]) -> Frame {
        Frame::of_events(1, 5, lens.iter().map(|len| Bytes::from(vec![7; *len])).collect())
    }

    fn shape(parts: &[Frame]) -> Vec<(usize, bool)> {
        parts.iter().map(|part| (part.events.len(), part.fragment)).collect()
    }

    /// etcd-api.md §4.5: fragment = true on all but the last; an event is never cut.
    #[test]
    fn fragments_hold_whole_events_and_only_the_last_is_unmarked() {
        assert_eq!(shape(&frame(&[10, 10, 10]).fragments(1000)), [(3, false)]);
        assert_eq!(shape(&frame(&[40, 40, 40, 10]).fragments(100)), [(2, true), (2, false)]);
        assert_eq!(shape(&frame(&[500, 500]).fragments(100)), [(1, true), (1, false)]);
        assert_eq!(shape(&frame(&[]).fragments(100)), [(0, false)]);
    }
}
