//! Writes the answers of the text protocol.

use std::fmt::Display;
use std::io::Write;

use bytes::Bytes;
use redis_machine::memcached::{Item, Reply, Status};

const BLOCK_END: &[u8] = b"\r\n";

/// How a command is answered.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Silent,
    /// An operation that the client did not ask for.
    Unasked,
    /// This word for success.
    Word(&'static str),
    Number,
    /// One key of a `get`.
    Value {
        with_cas: bool,
    },
    Meta(Meta),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub kind: MetaKind,
    /// The key as it was sent, perhaps in base64.
    pub key_word: Bytes,
    /// The request's flags, in whose order the answer's come.
    pub flags: Vec<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetaKind {
    Get,
    Store,
    Delete,
    Count,
    Debug,
}

pub(super) fn write(
    format: &Format,
    key: &[u8],
    Reply { status, item }: &Reply,
    out: &mut Vec<u8>,
) -> Option<&'static [u8]> {
    match (format, status) {
        (Format::Silent | Format::Unasked, _) | (Format::Value { .. }, Status::NotFound) => {}
        (_, Status::NotNumeric) => line(out, "CLIENT_ERROR cannot increment or decrement non-numeric value"),
        (_, Status::OutOfMemory) => line(out, "SERVER_ERROR out of memory storing object"),
        (_, Status::Denied) => line(out, "CLIENT_ERROR permission denied"),
        (Format::Meta(meta), _) => return meta.write(*status, item, out).then_some(BLOCK_END),
        (_, Status::NotFound) => line(out, "NOT_FOUND"),
        (_, Status::Exists) => line(out, "EXISTS"),
        (_, Status::NotStored) => line(out, "NOT_STORED"),
        (Format::Word(done), Status::Done) => line(out, done),
        (Format::Number, Status::Done) => return Some(BLOCK_END),
        (Format::Value { with_cas }, Status::Done) => {
            out.extend_from_slice(b"VALUE ");
            out.extend_from_slice(key);
            put_number(out, item.flags.into());
            put_number(out, item.size as u64);
            if *with_cas {
                put_number(out, item.cas);
            }
            out.extend_from_slice(b"\r\n");
            return Some(BLOCK_END);
        }
    }
    None
}

/// Writes a space and a number without the cost of formatting.
fn put_number(out: &mut Vec<u8>, mut number: u64) {
    out.push(b' ');
    let start = out.len();
    loop {
        out.push(b'0' + (number % 10) as u8);
        number /= 10;
        if number == 0 {
            return out[start..].reverse();
        }
    }
}

impl Format {
    /// `noreply`, or the flag `q` of a meta command.
    pub(super) fn is_quiet(&self) -> bool {
        matches!(self, Format::Silent | Format::Unasked)
            || matches!(self, Format::Meta(meta) if meta.has(b'q'))
    }
}

impl Meta {
    /// Returns whether the item's value follows.
    fn write(&self, status: Status, item: &Item, out: &mut Vec<u8>) -> bool {
        let is_read = matches!(self.kind, MetaKind::Get | MetaKind::Debug);
        let is_done = status == Status::Done;
        let with_value = is_done && self.has(b'v') && matches!(self.kind, MetaKind::Get | MetaKind::Count);
        if self.has(b'q') && is_read != is_done {
            return false; // A quiet read hides a miss, and a quiet write hides success.
        }
        match status {
            Status::Done if self.kind == MetaKind::Debug => {
                self.write_debug(item, out);
                return false;
            }
            Status::Done if with_value => put(out, format_args!("VA {}", item.size)),
            Status::Done => put(out, "HD"),
            Status::NotFound => put(out, if is_read { "EN" } else { "NF" }),
            Status::Exists => put(out, "EX"),
            _ => put(out, "NS"),
        }
        self.flags.iter().for_each(|flag| self.write_flag(flag, is_done, item, out));
        if is_read {
            let marks = [(item.is_claimed, " Z"), (item.is_stale, " X"), (item.has_won, " W")];
            marks.into_iter().filter(|(is_set, _)| *is_set).for_each(|(_, mark)| put(out, mark));
        }
        out.extend_from_slice(b"\r\n");
        with_value
    }

    fn write_flag(&self, flag: &[u8], is_done: bool, item: &Item, out: &mut Vec<u8>) {
        match (flag[0], self.kind, is_done) {
            (b'O', ..) => {
                out.push(b' ');
                out.extend_from_slice(flag);
            }
            (b'k', ..) => {
                out.extend_from_slice(b" k");
                out.extend_from_slice(&self.key_word);
                put(out, if self.has(b'b') { " b" } else { "" });
            }
            (b'c', MetaKind::Store, _) | (b'c', MetaKind::Get | MetaKind::Count, true) => {
                put(out, format_args!(" c{}", item.cas))
            }
            (b't', MetaKind::Get | MetaKind::Count, true) => {
                put(out, format_args!(" t{}", item.ttl_seconds.unwrap_or(-1)))
            }
            (b'f', MetaKind::Get, true) => put(out, format_args!(" f{}", item.flags)),
            (b's', MetaKind::Get, true) => put(out, format_args!(" s{}", item.size)),
            (b'h', MetaKind::Get, true) => put(out, format_args!(" h{}", u8::from(item.was_fetched))),
            (b'l', MetaKind::Get, true) => put(out, format_args!(" l{}", item.idle_seconds)),
            _ => {}
        }
    }

    fn write_debug(&self, item: &Item, out: &mut Vec<u8>) {
        let Item { cas, size, idle_seconds, .. } = item;
        let (ttl, fetch) = (item.ttl_seconds.unwrap_or(-1), if item.was_fetched { "yes" } else { "no" });
        out.extend_from_slice(b"ME ");
        out.extend_from_slice(&self.key_word);
        line(out, format_args!(" exp={ttl} la={idle_seconds} cas={cas} fetch={fetch} size={size}"));
    }

    fn has(&self, letter: u8) -> bool {
        self.flags.iter().any(|flag| flag[0] == letter)
    }
}

pub(super) fn line(out: &mut Vec<u8>, text: impl Display) {
    put(out, format_args!("{text}\r\n"));
}

fn put(out: &mut Vec<u8>, text: impl Display) {
    write!(out, "{text}").expect("a vector takes everything");
}
