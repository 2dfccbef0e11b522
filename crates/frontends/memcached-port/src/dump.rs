//! `lru_crawler metadump`: lists the items that a client may read, a page at a time. It counts as no use of them.

use std::io::Write;

use bytes::Bytes;
use redis_machine::memcached::{Action, Get, Item, Operation, Status};
use redis_machine::{Batch, Request, Rights, memcached};
use redis_store::{Reply, ReplyDecoder, unix_ms};

use crate::backend::{Backend, Unavailable};

/// About so many keys are read at once, which takes a replica well under a millisecond.
const PAGE_KEYS: &[u8] = b"256";

/// A dump that is under way. As in memcached, an item that is stored or removed meanwhile may be missing.
pub(crate) struct Dump {
    rights: Option<Rights>,
    /// Of `SCAN`; `None` after the last page.
    cursor: Option<Bytes>,
}

impl Dump {
    pub(crate) fn new(rights: Option<Rights>) -> Dump {
        Dump { rights, cursor: Some(Bytes::from_static(b"0")) }
    }

    /// Writes the lines of the next page, and returns their number. `None` at the end.
    pub(crate) async fn next_page(
        &mut self,
        backend: &Backend,
        out: &mut Vec<u8>,
    ) -> Result<Option<usize>, Unavailable> {
        let Some(cursor) = self.cursor.take() else { return Ok(None) };
        let (next, keys) = self.scan(backend, &cursor).await?;
        self.cursor = Some(next).filter(|next| next != "0");
        let mut rest = &keys[..];
        while !rest.is_empty() {
            let describe = |key: &Bytes| Operation { key: key.clone(), action: Action::Get(Get::default()) };
            let operations = rest.iter().map(describe).collect();
            let batch = memcached::Batch { rights: self.rights.clone(), quota_bytes: 0, operations };
            let replies = backend.read(Request::Memcached(batch)).await?.memcached;
            if replies.is_empty() {
                return Err(Unavailable::of("the items were not read"));
            }
            for (key, reply) in rest.iter().zip(&replies).filter(|(_, reply)| reply.status == Status::Done) {
                write_line(key, &reply.item, unix_ms() / 1000, out);
            }
            rest = &rest[replies.len()..];
        }
        Ok(Some(keys.len()))
    }

    async fn scan(&self, backend: &Backend, cursor: &[u8]) -> Result<(Bytes, Vec<Bytes>), Unavailable> {
        let mut batch = Batch { rights: self.rights.clone(), ..Batch::default() };
        batch.commands.push(&[b"scan", cursor, b"count", PAGE_KEYS]);
        let replies = backend.read(Request::Batch(batch)).await?.replies;
        let text = |reply: &Reply| match reply {
            Reply::Text(text) => Some(Bytes::copy_from_slice(text)),
            _ => None,
        };
        let page = match ReplyDecoder::default().decode(&mut &replies[..]).map_err(Unavailable::of)? {
            Some(Reply::Error(error)) => return Err(Unavailable::of(error)),
            Some(Reply::List(ref parts)) if let [next, Reply::List(keys)] = &parts[..] => {
                text(next).zip(keys.iter().map(text).collect())
            }
            _ => None,
        };
        page.ok_or_else(|| Unavailable::of("the keys were not listed"))
    }
}

/// There are no slabs, so every item is in class 1.
fn write_line(key: &[u8], item: &Item, now_seconds: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(b"key=");
    for &byte in key {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(byte);
        } else {
            write!(out, "%{byte:02X}").expect("a vector takes any bytes");
        }
    }
    let expiry = item.ttl_seconds.map_or(-1, |ttl| now_seconds + ttl);
    let (accessed, fetched) = (now_seconds - item.idle_seconds, if item.was_fetched { "yes" } else { "no" });
    let size = key.len() + item.size;
    writeln!(out, " exp={expiry} la={accessed} cas={} fetch={fetched} cls=1 size={size}", item.cas)
        .expect("a vector takes any bytes");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_an_encoded_key_and_absolute_times() {
        let item = Item { size: 2, cas: 7, ttl_seconds: Some(100), idle_seconds: 5, ..Item::default() };
        let mut line = Vec::new();
        write_line(b"a%b/\xff-", &item, 1000, &mut line);
        assert_eq!(line, b"key=a%25b%2F%FF- exp=1100 la=995 cas=7 fetch=no cls=1 size=8\n");
    }
}
