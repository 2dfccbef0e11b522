//! `BITFIELD`: integers of any width inside a string.

use super::bitmap::{bit, parse_offset, set_bit};
use super::string::grow;
use crate::args::Options;
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::number::parse_i64;
use crate::output::Output;
use crate::spec::flag::{FAST, GROWS};
use crate::spec::{Keys, Spec};
use crate::store::Blob;
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::write("bitfield", -2, Keys::ONE, GROWS, bitfield),
    Spec::read("bitfield_ro", -2, Keys::ONE, FAST, bitfield_ro),
];

#[derive(Clone, Copy)]
struct Field {
    offset: usize,
    width: usize,
    is_signed: bool,
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Operation {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

impl Field {
    fn parse(options: &mut Options<'_>, takes_upper_case: bool) -> Result<Field> {
        let (kind, offset) = (options.bytes()?, options.bytes()?);
        let (is_signed, width) = match kind
            .split_first()
            .filter(|(sign, _)| takes_upper_case || sign.is_ascii_lowercase())
            .map(|(sign, width)| (sign, parse_i64(width)))
        {
            Some((b'i' | b'I', Some(width @ 1..=64))) => (true, width as usize),
            Some((b'u' | b'U', Some(width @ 1..=63))) => (false, width as usize),
            _ => {
                return Err(Error::new(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let offset = offset
            .strip_prefix(b"#")
            .map_or_else(|| parse_offset(offset, 1), |index| parse_offset(index, width))?;
        Ok(Field { offset, width, is_signed })
    }

    fn min(self) -> i128 {
        if self.is_signed { -(1 << (self.width - 1)) } else { 0 }
    }

    fn wrap(self, value: i128) -> i64 {
        ((value - self.min()).rem_euclid(1 << self.width) + self.min()) as i64
    }

    fn fit(self, value: i128, overflow: Overflow) -> Option<i64> {
        let nearest = value.clamp(self.min(), self.min() + (1 << self.width) - 1);
        match overflow {
            Overflow::Wrap => Some(self.wrap(value)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == value).then_some(value as i64),
        }
    }

    fn read(self, bytes: &[u8]) -> i64 {
        self.wrap((0..self.width).fold(0, |value, at| value << 1 | i128::from(bit(bytes, self.offset + at))))
    }

    fn write(self, bytes: &mut [u8], value: i64) {
        (0..self.width)
            .for_each(|at| set_bit(bytes, self.offset + at, value >> (self.width - 1 - at) & 1 == 1));
    }
}

fn parse(view: View<'_>, args: &[&[u8]]) -> Result<Vec<(Field, Operation)>> {
    let (mut operations, mut overflow, mut options) = (Vec::new(), Overflow::Wrap, Options(&args[2..]));
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "get" => operations.push((Field::parse(&mut options, !view.is_redis_7_4())?, Operation::Get)),
            "set" => operations.push((
                Field::parse(&mut options, !view.is_redis_7_4())?,
                Operation::Set(options.integer()?, overflow),
            )),
            "incrby" => operations.push((
                Field::parse(&mut options, !view.is_redis_7_4())?,
                Operation::Add(options.integer()?, overflow),
            )),
            "overflow" => {
                overflow = match options.keyword().ok_or(Error::SYNTAX)?.as_str() {
                    "wrap" => Overflow::Wrap,
                    "sat" => Overflow::Saturate,
                    "fail" => Overflow::Fail,
                    _ => return Err(Error::new("Invalid OVERFLOW type specified")),
                }
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(operations)
}

/// How long the string must be for the writes among `operations`; `None` if there are none.
fn needed_len(operations: &[(Field, Operation)]) -> Option<usize> {
    let written = operations.iter().filter(|(_, operation)| !matches!(operation, Operation::Get));
    written.map(|(field, _)| (field.offset + field.width).div_ceil(8)).max()
}

fn bitfield_ro(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let operations = parse(view, args)?;
    if needed_len(&operations).is_some() {
        return Err(Error::new("BITFIELD_RO only supports the GET subcommand"));
    }
    let bytes = view.get::<Blob>(args[1])?.map_or(&[][..], |bytes| bytes);
    out.array(operations.len());
    operations.iter().for_each(|(field, _)| out.integer(field.read(bytes)));
    Ok(())
}

fn bitfield(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let operations = parse(cx.view(), args)?;
    let Some(len) = needed_len(&operations) else { return bitfield_ro(cx.view(), args, out) };
    let mut has_changed = cx.get::<Blob>(args[1])?.is_none_or(|bytes| bytes.len() < len);
    let bytes = grow(cx, args[1], len)?;
    out.array(operations.len());
    for (field, operation) in operations {
        let old = field.read(bytes);
        let new = match operation {
            Operation::Get => Some(old),
            Operation::Set(value, overflow) if field.is_signed => field.fit(value.into(), overflow),
            Operation::Set(value, overflow) => field.fit((value as u64).into(), overflow),
            Operation::Add(amount, overflow) => field.fit(i128::from(old) + i128::from(amount), overflow),
        };
        if let Some(new) = new.filter(|new| *new != old) {
            field.write(bytes, new);
            has_changed = true;
        }
        out.optional_integer(if matches!(operation, Operation::Set(..)) { new.map(|_| old) } else { new });
    }
    if has_changed {
        cx.changed(args[1], Class::String, "setbit");
    }
    Ok(())
}
