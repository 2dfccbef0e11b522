//! The binary protocol: a header of 24 bytes, then extras, key and value.

mod reply;
mod request;

use bytes::{Buf, Bytes, BytesMut};
use redis_machine::memcached::{Operation, Reply, Status, VALUE_BYTES_MAX};
use serving::failures::Reason;

use self::reply::{Error, Format, Opcode};
use self::request::Packet;
use crate::command::{Command, KEY_LEN_MAX, LoneGet, Protocol, Skip, remove_outdated};
use crate::stats::{Class, TOO_LARGE};

/// The first byte of a request.
pub(crate) const MAGIC: u8 = 0x80;
const HEADER_LEN: usize = 24;
/// Of the value of a request before the login.
const LOGIN_LEN_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct Binary {
    skip: Skip,
    value_bytes_max: Option<usize>,
    rejection: Option<(Class, Reason)>,
}

impl Protocol for Binary {
    type Format = Format;

    fn with_limit(value_bytes_max: Option<usize>) -> Binary {
        Binary { value_bytes_max, ..Binary::default() }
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
        let Some(mut header) = input.get(..HEADER_LEN) else { return false };
        let (magic, code, key_len, extras_len) =
            (header.get_u8(), header.get_u8(), usize::from(header.get_u16()), usize::from(header.get_u8()));
        header.advance(3);
        let (body_len, opaque, cas) = (header.get_u32() as usize, header.get_u32(), header.get_u64());
        let format = Format::new(code, opaque);

        let value_len =
            body_len.checked_sub(extras_len + key_len).filter(|_| magic == MAGIC && key_len <= KEY_LEN_MAX);
        let Some(value_len) = value_len.filter(|len| !needs_login || *len <= LOGIN_LEN_MAX) else {
            let error = if value_len.is_some() { Error::Unauthenticated } else { Error::Invalid };
            commands.extend([format.refuse(error), Command::Close]);
            return true;
        };
        let is_too_large = value_len > self.value_bytes_max.unwrap_or(VALUE_BYTES_MAX);
        if input.len() < HEADER_LEN + body_len - if is_too_large { value_len } else { 0 } {
            return false;
        }
        input.advance(HEADER_LEN);
        let (extras, key) = (input.split_to(extras_len).freeze(), input.split_to(key_len).freeze());
        if is_too_large {
            self.rejection = Some((Class::Set, TOO_LARGE));
            self.skip = Skip(value_len);
            if format.opcode == Opcode::Set && cas == 0 {
                commands.push(Command::Run(remove_outdated(key), Format::SILENT));
            }
            commands.push(format.refuse(Error::TooLarge));
        } else {
            let value: Bytes = input.split_to(value_len).freeze();
            request::parse(Packet { format, cas, extras, key, value }, needs_login, commands);
        }
        true
    }

    fn missing_bytes(&self, input: &[u8]) -> usize {
        const BODY_LEN_AT: usize = 8;
        let body_len = input.get(BODY_LEN_AT..HEADER_LEN).map(|mut rest| rest.get_u32() as usize);
        body_len.map_or(0, |body_len| (HEADER_LEN + body_len).saturating_sub(input.len()))
    }

    #[inline]
    fn lone_get<'i>(&self, input: &'i [u8]) -> Option<LoneGet<'i, Format>> {
        let (mut header, key) = input.split_at_checked(HEADER_LEN)?;
        let (magic, code, key_len, extras_len) =
            (header.get_u8(), header.get_u8(), usize::from(header.get_u16()), header.get_u8());
        header.advance(3);
        let body_len = header.get_u32() as usize;
        let opaque = header.get_u32();
        let is_one_key =
            (1..=KEY_LEN_MAX).contains(&key.len()) && key_len == key.len() && body_len == key_len;
        if magic != MAGIC || extras_len > 0 || !is_one_key || self.skip.0 > 0 {
            return None;
        }
        let format = Format::new(code, opaque);
        matches!(format.opcode, Opcode::Get | Opcode::GetWithKey).then_some(LoneGet { key, format, end: b"" })
    }

    fn take_rejection(&mut self) -> Option<(Class, Reason)> {
        self.rejection.take()
    }

    fn class_of(operation: &Operation, format: &Format, _: Option<Status>) -> Class {
        if *format == Format::SILENT { Class::Other } else { Class::of(&operation.action) }
    }

    fn asks_for_reply(format: &Format) -> bool {
        !format.is_quiet
    }

    fn write_reply(format: &Format, key: &[u8], reply: &Reply, out: &mut Vec<u8>) -> Option<&'static [u8]> {
        format.write_reply(key, reply, out)
    }

    fn write_stats(format: &Format, stats: Option<&[(&str, String)]>, out: &mut Vec<u8>) {
        let Some(stats) = stats else { return format.write_error(Error::NotFound, out) };
        for (name, value) in stats {
            format.write_success(name.as_bytes(), value.as_bytes(), out);
        }
        format.write_success(b"", b"", out);
    }

    fn write_login(format: &Format, is_accepted: bool, out: &mut Vec<u8>) {
        if is_accepted {
            format.write_success(b"", b"Authenticated", out)
        } else {
            format.write_error(Error::Unauthenticated, out)
        }
    }

    fn write_failure(format: &Format, message: &str, out: &mut Vec<u8>) {
        format.write_temporary_failure(message, out);
    }
}
