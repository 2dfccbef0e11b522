//! Finds what a key would take in a keyspace, by putting it into one. Of a large key, only some elements are read.

use redis_machine::limits::{COMMAND_BYTES_MAX, ENTRY_BYTES_MAX, STRING_BYTES_MAX};
use report::failure::Failure;
use report::output;

use super::connection::{Connection, Reply};
use crate::assessment::{Assessment, Finding, excerpt};
use crate::rehearsal::Rehearsal;

/// `DUMP` of a larger key would hold the source up.
const SMALL_KEY_BYTES_MAX: u64 = 32 << 10;
const SAMPLE_BYTES: u64 = 256 << 10;
const SAMPLE_ELEMENTS_MAX: u64 = 500;
/// If the source does not tell how large they are.
const SAMPLE_ELEMENTS_BLIND: u64 = 50;
/// Any lifetime takes the same memory.
const LIFETIME_MS: &[u8] = b"1000000";

/// A key, without its contents.
pub(super) struct Key {
    name: Vec<u8>,
    /// Empty if the source does not tell.
    pub(super) kind: String,
    pub(super) source_bytes: Option<u64>,
    expires: bool,
}

pub(super) struct Scale {
    rehearsal: Rehearsal,
    /// Whether the source has told the size of any key.
    pub(super) has_sizes: bool,
    pub(super) weighed_keys: u64,
    /// Those whose contents the source refused to show.
    pub(super) unweighed_keys: u64,
}

impl Key {
    pub(super) fn is_large(&self) -> bool {
        self.source_bytes > Some(SMALL_KEY_BYTES_MAX)
    }

    fn unsupported(&self) -> Finding {
        Finding::new("type", excerpt(&self.kind), "a keyspace cannot hold such a key").at(&self.name)
    }
}

impl Scale {
    pub(super) fn new() -> Scale {
        Scale { rehearsal: Rehearsal::new(), has_sizes: false, weighed_keys: 0, unweighed_keys: 0 }
    }

    /// Leaves out the keys that have gone.
    pub(super) async fn describe(
        &mut self,
        connection: &mut Connection,
        names: Vec<Vec<u8>>,
        assessment: &mut Assessment,
    ) -> Result<Vec<Key>, Failure> {
        let mut commands: Vec<Vec<&[u8]>> = Vec::new();
        for name in &names {
            commands.extend([vec![&b"TYPE"[..], name], vec![b"MEMORY", b"USAGE", name], vec![b"PTTL", name]]);
        }
        let (replies, mut keys) = (connection.pipeline(&commands).await?, Vec::new());
        for (name, [kind, size, lifetime]) in names.into_iter().zip(replies.as_chunks().0) {
            if let Some(why) = kind.refusal("TYPE").or_else(|| size.refusal("MEMORY USAGE")) {
                assessment.not_seen(format_args!("some keys' sizes, so the estimate is rougher: {why}"));
            }
            self.has_sizes |= size.count().is_some();
            check_size("name", name.len() as u64, COMMAND_BYTES_MAX, &name, assessment);
            if kind.bytes() != b"none" {
                keys.push(Key {
                    name,
                    kind: kind.text(),
                    source_bytes: size.count(),
                    expires: lifetime.count().is_some(),
                });
            }
        }
        Ok(keys)
    }

    /// `None` for a key that could not be weighed.
    pub(super) async fn weigh(
        &mut self,
        connection: &mut Connection,
        keys: &[Key],
        assessment: &mut Assessment,
    ) -> Result<Vec<Option<u64>>, Failure> {
        let is_small = |key: &Key| key.source_bytes.is_some() && !key.is_large();
        let commands = keys.iter().filter(|key| is_small(key)).map(|key| vec![&b"DUMP"[..], &key.name]);
        let mut dumps = connection.pipeline(&Vec::from_iter(commands)).await?.into_iter();
        let mut weights = Vec::new();
        for key in keys {
            let weight = match is_small(key).then(|| dumps.next()).flatten() {
                Some(Reply::Text(payload)) => self.restore(key, &payload, assessment),
                Some(Reply::Nil) => None,
                _ => self.sample(connection, key, assessment).await?,
            };
            self.weighed_keys += u64::from(weight.is_some());
            weights.push(weight);
        }
        Ok(weights)
    }

    fn restore(&mut self, key: &Key, payload: &[u8], assessment: &mut Assessment) -> Option<u64> {
        let lifetime: &[u8] = if key.expires { LIFETIME_MS } else { b"0" };
        if self.rehearsal.run(&[b"restore", &key.name, lifetime, payload]).is_err() {
            assessment.block(key.unsupported());
            return None;
        }
        Some(self.rehearsal.weigh_and_clear())
    }

    async fn sample(
        &mut self,
        connection: &mut Connection,
        key: &Key,
        assessment: &mut Assessment,
    ) -> Result<Option<u64>, Failure> {
        let measure = match key.kind.as_str() {
            "string" => "STRLEN",
            "list" => "LLEN",
            "set" => "SCARD",
            "zset" => "ZCARD",
            "hash" => "HLEN",
            "stream" => "XLEN",
            "" => {
                self.unweighed_keys += 1;
                return Ok(None);
            }
            _ => {
                assessment.block(key.unsupported());
                return Ok(None);
            }
        };
        let reply = connection.call_with(vec![measure.as_bytes(), &key.name]).await?;
        let Some(len) = reply.count() else { return Ok(self.refused(&reply, measure, assessment)) };
        if key.kind == "string" {
            check_size("value", len, STRING_BYTES_MAX, &key.name, assessment);
            let filler = vec![b'x'; len.min(SMALL_KEY_BYTES_MAX) as usize];
            let rest = len - filler.len() as u64;
            return Ok(self.write(key, vec![vec![b"set", &key.name, &filler]]).map(|bytes| bytes + rest));
        }
        let element_bytes = key.source_bytes.map(|bytes| bytes / len.max(1));
        check_size("element", element_bytes.unwrap_or(0), ENTRY_BYTES_MAX, &key.name, assessment);
        let count = element_bytes
            .map_or(SAMPLE_ELEMENTS_BLIND, |it| (SAMPLE_BYTES / it.max(1)).min(SAMPLE_ELEMENTS_MAX));
        if count == 0 {
            // Such large elements take the same memory everywhere.
            return Ok(key.source_bytes);
        }
        let (name, count, last) = (&key.name[..], count.to_string(), (count - 1).to_string());
        let (count, last) = (count.as_bytes(), last.as_bytes());
        let read: Vec<&[u8]> = match key.kind.as_str() {
            "list" => vec![b"LRANGE", name, b"0", last],
            "set" => vec![b"SSCAN", name, b"0", b"COUNT", count],
            "zset" => vec![b"ZRANGE", name, b"0", last, b"WITHSCORES"],
            "hash" => vec![b"HSCAN", name, b"0", b"COUNT", count],
            _ => vec![b"XRANGE", name, b"-", b"+", b"COUNT", count],
        };
        let command = String::from_utf8_lossy(read[0]).into_owned();
        let reply = connection.call_with(read).await?;
        let writes = writes(key, &reply);
        Ok(match writes.len() as u64 {
            0 => self.refused(&reply, &command, assessment),
            sampled => self.write(key, writes).map(|bytes| bytes.saturating_mul(len) / sampled),
        })
    }

    fn write(&mut self, key: &Key, mut commands: Vec<Vec<&[u8]>>) -> Option<u64> {
        let expire = key.expires.then(|| vec![&b"pexpire"[..], &key.name, LIFETIME_MS]);
        let is_written = commands.drain(..).chain(expire).all(|command| self.rehearsal.run(&command).is_ok());
        let bytes = self.rehearsal.weigh_and_clear();
        is_written.then_some(bytes)
    }

    /// A key that has changed or gone meanwhile is no refusal.
    fn refused(&mut self, reply: &Reply, command: &str, assessment: &mut Assessment) -> Option<u64> {
        let why = reply.refusal(command)?;
        assessment.not_seen(format_args!("some keys' contents: {why}"));
        self.unweighed_keys += 1;
        None
    }
}

/// Blocks if a part of the key `name` is larger than a keyspace allows.
fn check_size(part: &str, bytes: u64, bytes_max: usize, name: &[u8], assessment: &mut Assessment) {
    if bytes > bytes_max as u64 {
        let detail = format!("a keyspace allows {}", output::size(bytes_max as u64));
        assessment
            .block(Finding::new("size", format_args!("{part} of {}", output::size(bytes)), detail).at(name));
    }
}

/// For each element in the reply to a read of `key`, the command that adds it.
fn writes<'a>(key: &'a Key, reply: &'a Reply) -> Vec<Vec<&'a [u8]>> {
    let name = &key.name[..];
    let scanned = reply.items().get(1).map_or(&[][..], Reply::items);
    let add_entry = |entry: &'a Reply| {
        let [id, fields] = entry.items() else { return None };
        Some(
            [&b"xadd"[..], name, id.bytes()]
                .into_iter()
                .chain(fields.items().iter().map(Reply::bytes))
                .collect(),
        )
    };
    match key.kind.as_str() {
        "list" => reply.items().iter().map(|it| vec![&b"rpush"[..], name, it.bytes()]).collect(),
        "set" => scanned.iter().map(|it| vec![&b"sadd"[..], name, it.bytes()]).collect(),
        "zset" => reply
            .items()
            .as_chunks::<2>()
            .0
            .iter()
            .map(|it| vec![&b"zadd"[..], name, it[1].bytes(), it[0].bytes()])
            .collect(),
        "hash" => scanned
            .as_chunks::<2>()
            .0
            .iter()
            .map(|it| vec![&b"hset"[..], name, it[0].bytes(), it[1].bytes()])
            .collect(),
        _ => reply.items().iter().filter_map(add_entry).collect(),
    }
}
