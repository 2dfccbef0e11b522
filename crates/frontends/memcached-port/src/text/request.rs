//! What a command line asks for, and the parsing that classic and meta commands share.

use std::str::FromStr;

use bytes::Bytes;
use redis_machine::memcached::{Action, Operation, Store};

use super::reply::Format;
use crate::command::{Command, KEY_LEN_MAX};

pub(super) const UNKNOWN: &str = "ERROR";
pub(super) const BAD_FORMAT: &str = "CLIENT_ERROR bad command line format";

/// The error is the line to answer with.
pub(super) type Parsed<T = Request> = Result<T, &'static str>;

pub(super) enum Request {
    Ready(Vec<Command<Format>>),
    Upload(Upload),
    /// An error, and the bytes of a data block to drop.
    Refused {
        message: &'static str,
        skip: usize,
    },
}

/// A storage command that waits for `len` bytes and a line end.
pub(super) struct Upload {
    pub key: Bytes,
    pub store: Store,
    pub len: usize,
    pub format: Format,
}

impl Request {
    pub(super) fn run(key: Bytes, action: Action, format: Format) -> Request {
        Request::Ready(vec![Command::Run(Operation { key, action }, format)])
    }

    /// Drops the data block of a refused storage command, which must not be read as commands.
    pub(super) fn upload(len: usize, upload: Parsed<Upload>) -> Request {
        upload
            .map_or_else(|message| Request::Refused { message, skip: len.saturating_add(2) }, Request::Upload)
    }
}

pub(super) fn say(line: &str) -> Command<Format> {
    Command::Say(format!("{line}\r\n").into())
}

pub(super) fn key(word: &Bytes) -> Parsed<Bytes> {
    if word.len() <= KEY_LEN_MAX { Ok(word.clone()) } else { Err(BAD_FORMAT) }
}

pub(super) fn number<T: FromStr>(word: &[u8], error: &'static str) -> Parsed<T> {
    str::from_utf8(word).ok().and_then(|text| text.parse().ok()).ok_or(error)
}

/// The length of a data block.
pub(super) fn length(word: &[u8]) -> Parsed<usize> {
    usize::try_from(number::<i32>(word, BAD_FORMAT)?).map_err(|_| BAD_FORMAT)
}
