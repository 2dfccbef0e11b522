//! The text protocol, with the meta commands: splits the input into lines and data blocks.

mod classic;
mod meta;
mod reply;
mod request;

use bytes::{Bytes, BytesMut};
use redis_machine::memcached::{Action, Mode, Operation, Reply, VALUE_BYTES_MAX};

use self::reply::{Format, line};
use self::request::{Request, Upload, say};
use crate::command::{Command, Protocol, Skip, remove_outdated};

/// Of a command, and of a `get` with many keys.
const LINE_LEN_MAX: usize = 8 << 10;
const GET_LINE_LEN_MAX: usize = 1 << 20;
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
    /// How much of the input is known to have no line end.
    searched: usize,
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
        let end = input[self.searched..].iter().position(|byte| *byte == b'\n').map(|at| self.searched + at);
        let is_get = input.starts_with(b"get") || input.starts_with(b"gat");
        if end.unwrap_or(input.len()) > if is_get { GET_LINE_LEN_MAX } else { LINE_LEN_MAX } {
            commands.extend([say("CLIENT_ERROR line too long"), Command::Close]);
            return true;
        }
        self.searched = if end.is_some() { 0 } else { input.len() };
        let Some(end) = end else { return false };
        self.accept(parse(&input.split_to(end + 1).freeze()), needs_login, commands);
        true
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
        *format == Format::Silent && reply.status == redis_machine::memcached::Status::OutOfMemory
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
                crate::stats::note_too_large();
                self.skip = Skip(upload.len.saturating_add(2));
                if upload.store.mode == Mode::Set && upload.store.cas.is_none() {
                    commands.push(Command::Run(remove_outdated(upload.key), Format::Silent));
                }
                if upload.format != Format::Silent {
                    commands.push(say("SERVER_ERROR object too large for cache"));
                }
            }
            Request::Upload(upload) => self.upload = Some(upload),
            Request::Refused { message, skip } => {
                serving::refusals::note_failure(
                    "memcached commands",
                    serving::failures::Reason::mistake(message),
                );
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

fn parse(line: &Bytes) -> Request {
    let text = line.strip_suffix(b"\r\n").unwrap_or(&line[..line.len() - 1]);
    let mut words = Vec::with_capacity(USUAL_WORDS);
    words.extend(
        text.split(|byte| *byte == b' ').filter(|word| !word.is_empty()).map(|word| line.slice_ref(word)),
    );
    let result = match words.split_first() {
        Some((name, args)) if matches!(**name, [b'm', _]) => meta::parse(name[1], args),
        Some((name, args)) => classic::parse(name, args),
        None => Err(request::UNKNOWN),
    };
    result.unwrap_or_else(|message| Request::Refused { message, skip: 0 })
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
