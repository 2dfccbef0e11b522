//! The bytes of outcomes, events and figures, for front-ends on members that do not host the shard. They are never stored.

use bytes::Bytes;
use types::{Reader, Wire, WireError};

use crate::limits::DATABASES;
use crate::memcached::{Item, Reply, Status};
use crate::reader::Statistics;
use crate::request::{Event, EventKind, Outcome, Refusal};
use crate::script_calls::ScriptCalls;
use crate::script_reads::ScriptReads;
use crate::state::Counters;

types::wire_fields! {
    Event { sequence, kind }
    Counters { changes, expired, evicted }
    Reply { status, item }
}

fn encode_counts(counts: &[usize], out: &mut Vec<u8>) {
    Vec::from_iter(counts.iter().map(|count| *count as u64)).encode(out);
}

fn decode_counts(input: &mut Reader) -> Result<Vec<usize>, WireError> {
    Ok(Vec::<u64>::decode(input)?.into_iter().map(|count| count as usize).collect())
}

fn decode_array<const N: usize>(input: &mut Reader) -> Result<[usize; N], WireError> {
    decode_counts(input)?.try_into().map_err(|_| WireError::Range { what: "number of counts" })
}

/// As [`Bytes`] are encoded.
fn encode_slice(bytes: &[u8], out: &mut Vec<u8>) {
    (bytes.len() as u32).encode(out);
    out.extend_from_slice(bytes);
}

impl Outcome {
    /// Splits bytes that begin with an encoded outcome into its replies, which keep the allocation, and the same bytes without any replies.
    pub fn split_replies(mut encoded: Vec<u8>) -> Option<(Vec<u8>, Bytes)> {
        let (sequence, rest) = encoded.split_first_chunk::<8>()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (start, len) = (encoded.len() - rest.len(), u32::from_le_bytes(*len) as usize);
        let without = [&sequence[..], &0_u32.to_le_bytes(), rest.get(len..)?].concat();
        encoded.truncate(start + len);
        encoded.drain(..start);
        Some((encoded, without.into()))
    }
}

impl Wire for Outcome {
    fn encode(&self, out: &mut Vec<u8>) {
        self.sequence.encode(out);
        encode_slice(&self.replies, out);
        self.is_discarded.encode(out);
        encode_counts(&self.ends, out);
        encode_counts(&self.gaps, out);
        self.refusal.encode(out);
        self.db.encode(out);
        self.blocked_ms.encode(out);
        encode_counts(&self.subscriptions, out);
        self.hits.encode(out);
        self.misses.encode(out);
        self.used.encode(out);
        self.memcached.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Outcome, WireError> {
        Ok(Outcome {
            sequence: Wire::decode(input)?,
            replies: Bytes::decode(input)?.into(),
            is_discarded: Wire::decode(input)?,
            ends: decode_counts(input)?,
            gaps: decode_counts(input)?,
            refusal: Wire::decode(input)?,
            db: Wire::decode(input)?,
            blocked_ms: Wire::decode(input)?,
            subscriptions: decode_array(input)?,
            large_values: None,
            hits: Wire::decode(input)?,
            misses: Wire::decode(input)?,
            used: Wire::decode(input)?,
            script_reads: ScriptReads::UNKNOWN,
            script_calls: ScriptCalls::default(),
            memcached: Wire::decode(input)?,
        })
    }
}

types::wire_enum!(Refusal as "refusal" {
    0 => NotOwned,
    1 => Frozen,
    2 => Outdated,
    3 => Held,
    4 => LongScript(id),
});

impl Wire for EventKind {
    fn encode(&self, out: &mut Vec<u8>) {
        fn tagged(tag: u8, body: &impl Wire, out: &mut Vec<u8>) {
            out.push(tag);
            body.encode(out);
        }
        match self {
            EventKind::Message { clients, parts } => {
                tagged(0, clients, out);
                parts.encode(out);
            }
            EventKind::Served(client, reply) => {
                tagged(1, client, out);
                encode_slice(reply, out);
            }
            EventKind::Offered(origin) => tagged(2, origin, out),
            EventKind::Requeue(client) => tagged(3, client, out),
            EventKind::Moved(client, command) => {
                tagged(4, client, out);
                command.encode(out);
            }
            EventKind::Dropped(client) => tagged(5, client, out),
            EventKind::Changed(key, by) => {
                tagged(6, key, out);
                by.encode(out);
            }
            EventKind::Flushed => out.push(7),
        }
    }

    fn decode(input: &mut Reader) -> Result<EventKind, WireError> {
        Ok(match u8::decode(input)? {
            0 => EventKind::Message { clients: Wire::decode(input)?, parts: Wire::decode(input)? },
            1 => EventKind::Served(Wire::decode(input)?, Bytes::decode(input)?.into()),
            2 => EventKind::Offered(Wire::decode(input)?),
            3 => EventKind::Requeue(Wire::decode(input)?),
            4 => EventKind::Moved(Wire::decode(input)?, Wire::decode(input)?),
            5 => EventKind::Dropped(Wire::decode(input)?),
            6 => EventKind::Changed(Wire::decode(input)?, Wire::decode(input)?),
            7 => EventKind::Flushed,
            tag => return Err(WireError::Tag { what: "Redis event", tag }),
        })
    }
}

impl Wire for Statistics {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_counts(&self.keys.map(|(keys, _)| keys), out);
        encode_counts(&self.keys.map(|(_, expiring)| expiring), out);
        encode_counts(&[self.scripts, self.libraries], out);
        self.used_memory.encode(out);
        self.counters.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Statistics, WireError> {
        let (keys, expiring) = (decode_array::<DATABASES>(input)?, decode_array::<DATABASES>(input)?);
        let [scripts, libraries] = decode_array(input)?;
        Ok(Statistics {
            keys: std::array::from_fn(|db| (keys[db], expiring[db])),
            scripts,
            libraries,
            used_memory: Wire::decode(input)?,
            counters: Wire::decode(input)?,
        })
    }
}

types::wire_enum!(Status as "memcached status" {
    0 => Done,
    1 => NotFound,
    2 => Exists,
    3 => NotStored,
    4 => NotNumeric,
    5 => OutOfMemory,
    6 => Denied,
});

impl Wire for Item {
    fn encode(&self, out: &mut Vec<u8>) {
        self.value.encode(out);
        (self.size as u64).encode(out);
        self.flags.encode(out);
        self.cas.encode(out);
        self.ttl_seconds.encode(out);
        self.idle_seconds.encode(out);
        [self.was_fetched, self.is_stale, self.has_won, self.is_claimed]
            .iter()
            .for_each(|mark| mark.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Item, WireError> {
        Ok(Item {
            value: Wire::decode(input)?,
            size: u64::decode(input)? as usize,
            flags: Wire::decode(input)?,
            cas: Wire::decode(input)?,
            ttl_seconds: Wire::decode(input)?,
            idle_seconds: Wire::decode(input)?,
            was_fetched: Wire::decode(input)?,
            is_stale: Wire::decode(input)?,
            has_won: Wire::decode(input)?,
            is_claimed: Wire::decode(input)?,
        })
    }
}
