//! `cmsgpack`: MessagePack.

use mlua::{Lua, LuaString, Result, Table, Value};

use super::convert::{ELEMENT_FUEL, KeyCensus, OUTPUT_CAPACITY, number_of};
use super::meter::{
    BYTES_PER_FUEL, DEPTH_MAX, charge, check_buffer, converting, failure, has_direct_calls, reserve,
    reserved_string, result_string,
};
use super::varargs::{self, Results, Varargs};

/// Deeper tables are packed as nil, which also ends cycles.
const PACK_DEPTH_MAX: usize = 16;

const NIL: u8 = 0xc0;
const BAD_FORMAT: &str = "Bad data format in input.";

pub(super) fn pack(lua: &Lua, (table, stack): Varargs) -> Result<LuaString> {
    let mut out = Vec::with_capacity(OUTPUT_CAPACITY);
    varargs::values(table.as_ref(), stack)?.try_for_each(|value| pack_value(lua, &value?, 0, &mut out))?;
    if out.is_empty() { Err(failure("MessagePack pack needs input.")) } else { result_string(lua, &out) }
}

fn pack_value(lua: &Lua, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    match (value, number_of(value)) {
        (_, Some(number)) => pack_number(number, out),
        (Value::Boolean(flag), _) => out.push(0xc2 + u8::from(*flag)),
        (Value::String(text), _) => {
            let text = text.as_bytes();
            charge(text.len() / BYTES_PER_FUEL)?;
            match text.len() {
                len @ ..32 => out.push(0xa0 | len as u8),
                len @ ..256 => out.extend([0xd9, len as u8]),
                len => pack_long_header(0xda, len, out),
            }
            out.extend_from_slice(&text);
        }
        (Value::Table(table), _) if depth < PACK_DEPTH_MAX => pack_table(lua, table, depth + 1, out)?,
        _ => out.push(NIL),
    }
    check_buffer(lua, out.len())
}

fn pack_table(lua: &Lua, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    if has_direct_calls() && table.raw_len() == 0 {
        return pack_uncounted(lua, table, depth, out);
    }
    let census = KeyCensus::of(table)?;
    let is_array = census.highest_index == Some(census.len);
    pack_table_header(is_array, census.len, out);
    if is_array {
        return (1..=census.len).try_for_each(|index| pack_value(lua, &table.raw_get(index)?, depth, out));
    }
    table.for_each(|key: Value, value: Value| {
        [key, value].iter().try_for_each(|item| pack_value(lua, item, depth, out))
    })
}

/// Packs a table without a first element. That is a map unless it is empty, so one pass does: the header follows once its length is known.
fn pack_uncounted(lua: &Lua, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    charge(ELEMENT_FUEL)?;
    let start = out.len();
    let mut len = 0;
    table.for_each(|key: Value, value: Value| {
        charge(ELEMENT_FUEL)?;
        len += 1;
        pack_value(lua, &key, depth, out)?;
        pack_value(lua, &value, depth, out)
    })?;
    let end = out.len();
    pack_table_header(len == 0, len, out);
    let header_len = out.len() - end;
    out[start..].rotate_right(header_len);
    Ok(())
}

fn pack_table_header(is_array: bool, len: usize, out: &mut Vec<u8>) {
    let (short_tag, long_tag) = if is_array { (0x90, 0xdc) } else { (0x80, 0xde) };
    if len < 16 { out.push(short_tag | len as u8) } else { pack_long_header(long_tag, len, out) }
}

/// `tag` is for a 16-bit length; the next tag is for a 32-bit one.
fn pack_long_header(tag: u8, len: usize, out: &mut Vec<u8>) {
    match u16::try_from(len) {
        Ok(len) => tagged(tag, &len.to_be_bytes(), out),
        Err(_) => tagged(tag + 1, &(len as u32).to_be_bytes(), out),
    }
}

fn tagged(tag: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(bytes);
}

fn pack_number(number: f64, out: &mut Vec<u8>) {
    let whole = number as i64;
    if whole as f64 != number || whole == i64::MAX {
        let is_single = f64::from(number as f32) == number;
        return if is_single {
            tagged(0xca, &(number as f32).to_be_bytes(), out)
        } else {
            tagged(0xcb, &number.to_be_bytes(), out)
        };
    }
    if (-32..128).contains(&whole) {
        return out.push(whole as u8);
    }
    let fits =
        |size: &u8| if whole < 0 { whole >= -(1 << ((8 << size) - 1)) } else { whole < 1 << (8 << size) };
    let size = (0..3).find(fits).unwrap_or(3);
    tagged(if whole < 0 { 0xd0 } else { 0xcc } + size, &whole.to_be_bytes()[8 - (1 << size)..], out);
}

/// Reads up to `limit` values (0 is all) from `offset` on. Returns the offset after them, or -1 at the end, and the values.
pub(super) fn unpack(lua: &Lua, (text, limit, offset): (LuaString, usize, usize)) -> Result<(i64, Varargs)> {
    let text = text.as_bytes();
    let rest = text.get(offset..).ok_or_else(|| {
        failure(format_args!("Start offset {offset} greater than input length {}.", text.len()))
    })?;
    let (mut unpacker, mut results) = (Unpacker { lua, rest }, Results::new(lua)?);
    for _ in 0..if limit == 0 { usize::MAX } else { limit } {
        if unpacker.rest.is_empty() {
            break;
        }
        results.push(converting(lua, text.len(), || unpacker.value(0))?)?;
    }
    let next_offset = if unpacker.rest.is_empty() { -1 } else { (text.len() - unpacker.rest.len()) as i64 };
    Ok((next_offset, results.finish()?))
}

struct Unpacker<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..len).ok_or_else(|| failure("Missing bytes in input."))
    }

    fn unsigned(&mut self, len: usize) -> Result<u64> {
        Ok(self.take(len)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        charge(ELEMENT_FUEL)?;
        reserve(self.lua, 0)?;
        let tag = self.take(1)?[0];
        let number = match tag {
            ..0x80 | 0xe0.. => f64::from(tag as i8),
            0xca => f32::from_bits(self.unsigned(4)? as u32).into(),
            0xcb => f64::from_bits(self.unsigned(8)?),
            0xcc..=0xcf => self.unsigned(1 << (tag - 0xcc))? as f64,
            0xd0..=0xd3 => {
                let unused_bits = 64 - (8 << (tag - 0xd0));
                ((self.unsigned(1 << (tag - 0xd0))? << unused_bits) as i64 >> unused_bits) as f64
            }
            NIL => return Ok(Value::Nil),
            0xc2 | 0xc3 => return Ok(Value::Boolean(tag == 0xc3)),
            _ => return self.sized(tag, depth),
        };
        Ok(Value::Number(number))
    }

    /// A string, an array or a map.
    fn sized(&mut self, tag: u8, depth: usize) -> Result<Value> {
        let len = match tag {
            0x80..0xa0 => u64::from(tag & 0x0f),
            0xa0..0xc0 => u64::from(tag & 0x1f),
            0xc4 | 0xd9 => self.unsigned(1)?,
            0xc5 | 0xda | 0xdc | 0xde => self.unsigned(2)?,
            0xc6 | 0xdb | 0xdd | 0xdf => self.unsigned(4)?,
            _ => return Err(failure(BAD_FORMAT)),
        } as usize;
        let is_map = matches!(tag, 0x80..0x90 | 0xde | 0xdf);
        if !is_map && !matches!(tag, 0x90..0xa0 | 0xdc | 0xdd) {
            charge(len.min(self.rest.len()) / BYTES_PER_FUEL)?;
            return reserved_string(self.lua, self.take(len)?).map(Value::String);
        }
        if depth >= DEPTH_MAX {
            return Err(failure(BAD_FORMAT));
        }
        let table = self.lua.create_table()?;
        for index in 1..=len {
            let key = if is_map { self.value(depth + 1)? } else { Value::Number(index as f64) };
            if key.is_table() {
                return Err(failure("a table cannot be a table key in a replicated script"));
            }
            table.raw_set(key, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }
}
