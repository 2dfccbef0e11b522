//! The text protocol, with the meta commands: splits the input into lines and data blocks.

mod classic;
mod meta;
mod reply;
mod request;
mod retrieval;

use bytes::{Bytes, BytesMut};
use redis_machine::memcached::{Action, Mode, Operation, Reply, Status, VALUE_BYTES_MAX};
use serving::failures::Reason;

use self::reply::{Format, MetaKind, line};
use self::request::{Parsed, Request, UNKNOWN, Upload, say};
use self::retrieval::{Retrieval, Words};
use crate::command::{Command, KEY_LEN_MAX, LoneGet, Protocol, Skip, remove_outdated};
use crate::stats::{Class, TOO_LARGE};

/// Of any command but a retrieval. As in memcached, only memory limits those: the connection counts its input.
const LINE_LEN_MAX: usize = 8 << 10;
/// Of the name and password in a login.
const LOGIN_LEN_MAX: usize = 4096;
/// A `cas` has this many.
const USUAL_WORDS: usize = 7;

#[derive(Default)]
pub(crate) struct Text {
    skip: Skip,
    value_bytes_max: Option<usize>,
    /// A command whose data block has not arrived.
    upload: Option<Upload>,
    retrieval: Option<Retrieval>,
    /// How much of the input is known to have no line end.
    searched: usize,
    /// The connection's first byte has been seen.
    has_begun: bool,
    rejection: Option<(Class, Reason)>,
}

impl Protocol for Text {
    type Format = Format;

    fn with_limit(value_bytes_max: Option<usize>) -> Text {
        Text { value_bytes_max, ..Text::default() }
    }

    fn decode(
        &mut self,
        input: &mut BytesMut,
        needs_login: bool,
        commands: &mut Vec<Command<Format>>,
    ) -> bool {
        if let Some(retrieval) = self.retrieval.take() {
            self.accept(Request::Retrieval(retrieval), needs_login, commands);
            return true;
        }
        if !self.skip.consume(input) {
            return false;
        }
        if let Some(upload) = self.upload.take_if(|upload| input.len() >= upload.len + 2) {
            let block = input.split_to(upload.len + 2).freeze();
            commands.push(finish_upload(upload, &block, needs_login));
            return true;
        }
        if self.upload.is_some() {
            return false;
        }
        if !self.has_begun
            && let Some(first) = input.first()
        {
            self.has_begun = true;
            // A browser's TLS or STUN handshake, parts of which a web page can choose.
            if first.is_ascii_control() && !first.is_ascii_whitespace() {
                commands.push(Command::Close);
                return true;
            }
        }
        let end = input[self.searched..].iter().position(|byte| *byte == b'\n').map(|at| self.searched + at);
        if end.unwrap_or(input.len()) > LINE_LEN_MAX && (needs_login || !Retrieval::begins(input)) {
            commands.extend([say("CLIENT_ERROR line too long"), Command::Close]);
            return true;
        }
        self.searched = if end.is_some() { 0 } else { input.len() };
        let Some(end) = end else { return false };
        self.accept(parse(input.split_to(end + 1).freeze()), needs_login, commands);
        true
    }

    fn missing_bytes(&self, input: &[u8]) -> usize {
        self.upload.as_ref().map_or(0, |upload| (upload.len + 2).saturating_sub(input.len()))
    }

    #[inline]
    fn lone_get<'i>(&self, input: &'i [u8]) -> Option<LoneGet<'i, Format>> {
        let (key, with_cas) = match input {
            [b'g', b'e', b't', b' ', key @ .., b'\r', b'\n'] => (key, false),
            [b'g', b'e', b't', b's', b' ', key @ .., b'\r', b'\n'] => (key, true),
            _ => return None,
        };
        let is_between_requests = self.has_begun
            && self.searched == 0
            && self.skip.0 == 0
            && self.upload.is_none()
            && self.retrieval.is_none();
        let is_one_key = (1..=KEY_LEN_MAX).contains(&key.len()) && key.iter().all(|byte| *byte > b' ');
        (is_between_requests && is_one_key).then_some(LoneGet {
            key,
            format: Format::Value { with_cas },
            end: b"END\r\n",
        })
    }

    /// As memcached counts: `me` is no retrieval, and `mg` touches only an item that it finds.
    fn class_of(operation: &Operation, format: &Format, status: Option<Status>) -> Class {
        match format {
            Format::Unasked => Class::Other,
            Format::Meta(meta) if meta.kind == MetaKind::Debug => Class::Other,
            Format::Meta(meta) if meta.kind == MetaKind::Get && status == Some(Status::NotFound) => {
                Class::Get
            }
            _ => Class::of(&operation.action),
        }
    }

    fn is_meta(format: &Format) -> bool {
        matches!(format, Format::Meta(meta) if meta.kind == MetaKind::Debug)
    }

    fn take_rejection(&mut self) -> Option<(Class, Reason)> {
        self.rejection.take()
    }

    fn has_pending(&self) -> bool {
        self.retrieval.is_some()
    }

    fn write_reply(format: &Format, key: &[u8], reply: &Reply, out: &mut Vec<u8>) -> Option<&'static [u8]> {
        reply::write(format, key, reply, out)
    }

    fn write_stats(_: &Format, stats: Option<&[(&str, String)]>, out: &mut Vec<u8>) {
        for (name, value) in stats.unwrap_or_default() {
            line(out, format_args!("STAT {name} {value}"));
        }
        line(out, if stats.is_some() { "END" } else { "ERROR" });
    }

    fn write_login(_: &Format, is_accepted: bool, out: &mut Vec<u8>) {
        line(out, if is_accepted { "STORED" } else { "CLIENT_ERROR authentication failure" });
    }

    fn asks_for_reply(format: &Format) -> bool {
        !format.is_quiet()
    }

    fn hides_refusal(format: &Format, reply: &Reply) -> bool {
        matches!(format, Format::Silent | Format::Unasked) && reply.status == Status::OutOfMemory
    }

    fn write_shortage(message: &str, out: &mut Vec<u8>) {
        line(out, format_args!("SERVER_ERROR out of memory reading request: {message}"));
    }

    fn write_failure(_: &Format, message: &str, out: &mut Vec<u8>) {
        line(out, format_args!("SERVER_ERROR {message}"));
    }
}

impl Text {
    fn accept(&mut self, request: Request, needs_login: bool, commands: &mut Vec<Command<Format>>) {
        match request {
            Request::Upload(upload) if needs_login && upload.len > LOGIN_LEN_MAX => {
                commands.extend([say("CLIENT_ERROR unauthenticated"), Command::Close]);
            }
            Request::Upload(upload) if upload.len > self.value_bytes_max.unwrap_or(VALUE_BYTES_MAX) => {
                self.rejection = Some((Class::Set, TOO_LARGE));
                self.skip = Skip(upload.len.saturating_add(2));
                if upload.store.mode == Mode::Set && upload.store.cas.is_none() {
                    commands.push(Command::Run(remove_outdated(upload.key), Format::Unasked));
                }
                if upload.format != Format::Silent {
                    commands.push(say("SERVER_ERROR object too large for cache"));
                }
            }
            Request::Upload(upload) => self.upload = Some(upload),
            Request::Retrieval(_) if needs_login => commands.push(say("CLIENT_ERROR unauthenticated")),
            Request::Retrieval(retrieval) => self.retrieval = retrieval.step(commands),
            Request::Http => commands.push(Command::Close),
            Request::Refused { message, skip } => {
                self.rejection = Some((Class::Other, Reason::mistake(message)));
                self.skip = Skip(skip);
                commands.push(say(message));
            }
            Request::Ready(ready) if needs_login && ready != [Command::Close] => {
                commands.push(say("CLIENT_ERROR unauthenticated"))
            }
            Request::Ready(ready) => commands.extend(ready),
        }
    }
}

fn parse(mut line: Bytes) -> Request {
    line.truncate(line.len() - if line.ends_with(b"\r\n") { 2 } else { 1 });
    let mut words = Words(line);
    let name = words.next().unwrap_or_default();
    let result = match Retrieval::parse(&name, &words) {
        Some(retrieval) => retrieval.map(Request::Retrieval),
        None => parse_other(&name, words),
    };
    result.unwrap_or_else(|message| Request::Refused { message, skip: 0 })
}

fn parse_other(name: &Bytes, words: Words) -> Parsed {
    let mut args = Vec::with_capacity(USUAL_WORDS);
    args.extend(words);
    let parsed = match **name {
        [b'm', letter] => meta::parse(letter, &args),
        _ => classic::parse(name, &args),
    };
    match parsed {
        Err(UNKNOWN) if args.last().unwrap_or(name).starts_with(b"HTTP/") => Ok(Request::Http),
        parsed => parsed,
    }
}

/// As in memcached, a client logs in by storing "NAME PASSWORD" under any key.
fn finish_upload(upload: Upload, block: &Bytes, needs_login: bool) -> Command<Format> {
    let Upload { key, mut store, len, format } = upload;
    if !block.ends_with(b"\r\n") {
        return if format == Format::Silent {
            Command::Say(Bytes::new())
        } else {
            say("CLIENT_ERROR bad data chunk")
        };
    }
    store.value = block.slice(..len);
    if !needs_login {
        return Command::Run(Operation { key, action: Action::Store(store) }, format);
    }
    match str::from_utf8(&store.value).ok().and_then(|text| text.split_once(' ')) {
        Some((user, password)) => {
            Command::LogIn { user: user.to_owned(), password: password.to_owned(), format }
        }
        None => say("CLIENT_ERROR bad authentication token format"),
    }
}
