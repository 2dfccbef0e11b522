//! `struct`: packs numbers and strings into binary records. "Native" means little-endian with 64-bit longs on every replica.

use mlua::{FromLua, Lua, LuaString, MultiValue, Result, Table, Value};
use smallvec::SmallVec;

use super::convert::ELEMENT_FUEL;
use super::meter::{BYTES_PER_FUEL, charge, check_buffer, failure, result_string};
use super::varargs::{self, Results, Varargs};

const INTEGER_BYTES_MAX: usize = 8;

pub(super) fn register(lua: &Lua, native: &Table) -> Result<()> {
    native.set("struct_pack", lua.create_function(pack)?)?;
    native.set("struct_unpack", lua.create_function(unpack)?)?;
    native.set("struct_size", lua.create_function(size)?)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// A size of 0 is the whole string when packing, and the number before it when unpacking.
    Chars,
    /// Ends with a zero byte.
    Terminated,
}

#[derive(Clone, Copy)]
struct Item {
    kind: Kind,
    size: usize,
    is_big_endian: bool,
    alignment: usize,
}

impl Item {
    fn align(self, offset: usize) -> usize {
        if matches!(self.kind, Kind::Chars | Kind::Terminated) {
            offset
        } else {
            offset.next_multiple_of(self.size.min(self.alignment))
        }
    }

    /// Converts between little-endian and the item's byte order.
    fn ordered(self, bytes: &[u8]) -> SmallVec<u8, INTEGER_BYTES_MAX> {
        if self.is_big_endian {
            bytes.iter().rev().copied().collect()
        } else {
            bytes.iter().copied().collect()
        }
    }
}

fn parse(mut format: &[u8]) -> Result<SmallVec<Item, 8>> {
    charge(format.len() * ELEMENT_FUEL * 4)?;
    let (mut items, mut is_big_endian, mut alignment) = (SmallVec::new(), false, 1);
    while let Some(option) = format.split_off_first() {
        let digits = format
            .split_off(..format.iter().take_while(|byte| byte.is_ascii_digit()).count())
            .unwrap_or_default();
        let count = |default: usize| match digits {
            [] => Ok(default),
            _ => String::from_utf8_lossy(digits)
                .parse::<u32>()
                .map(|count| count as usize)
                .map_err(|_| failure("integral size overflow")),
        };
        let integer = if option.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
        let (kind, size) = match option {
            b'b' | b'B' => (integer, 1),
            b'h' | b'H' => (integer, 2),
            b'l' | b'L' | b'T' => (integer, 8),
            b'i' | b'I' if (1..=INTEGER_BYTES_MAX).contains(&count(4)?) => (integer, count(4)?),
            b'f' => (Kind::Float, 4),
            b'd' => (Kind::Float, 8),
            b'x' => (Kind::Padding, 1),
            b'c' => (Kind::Chars, count(1)?),
            b's' => (Kind::Terminated, 0),
            b'<' | b'>' | b'=' => {
                is_big_endian = *option == b'>';
                continue;
            }
            b'!' if count(8)?.is_power_of_two() => {
                alignment = count(8)?;
                continue;
            }
            b' ' => continue,
            _ => return Err(failure(format_args!("invalid format option '{}'", char::from(*option)))),
        };
        items.push(Item { kind, size, is_big_endian, alignment });
    }
    Ok(items)
}

fn pack(lua: &Lua, (format, table, stack): (LuaString, Option<Table>, MultiValue)) -> Result<LuaString> {
    let (mut values, mut out) = (varargs::values(table.as_ref(), stack)?, Vec::new());
    let mut next = || values.next().unwrap_or(Ok(Value::Nil));
    for item in parse(&format.as_bytes())? {
        out.resize(item.align(out.len()), 0);
        match item.kind {
            Kind::Padding => out.push(0),
            Kind::Float if item.size == 4 => {
                out.extend(item.ordered(&(f64::from_lua(next()?, lua)? as f32).to_le_bytes()))
            }
            Kind::Float => out.extend(item.ordered(&f64::from_lua(next()?, lua)?.to_le_bytes())),
            Kind::Signed | Kind::Unsigned => {
                out.extend(item.ordered(&(f64::from_lua(next()?, lua)? as i128).to_le_bytes()[..item.size]))
            }
            Kind::Chars | Kind::Terminated => {
                let text = LuaString::from_lua(next()?, lua)?.as_bytes();
                charge(text.len() / BYTES_PER_FUEL)?;
                out.extend_from_slice(if item.size == 0 {
                    &text
                } else {
                    text.get(..item.size).ok_or_else(|| failure("string too short"))?
                });
                out.extend((item.kind == Kind::Terminated).then_some(0));
            }
        }
        check_buffer(lua, out.len())?;
    }
    result_string(lua, &out)
}

fn unpack(lua: &Lua, (format, data, position): (LuaString, LuaString, Option<usize>)) -> Result<Varargs> {
    let (data, too_short) = (data.as_bytes(), || failure("data string too short"));
    let mut offset = position
        .unwrap_or(1)
        .checked_sub(1)
        .filter(|offset| *offset <= data.len())
        .ok_or_else(|| failure("offset is out of range"))?;
    // A number is held back, in case it is the length of a `c0` that follows.
    let (mut results, mut number) = (Results::new(lua)?, None::<f64>);
    for item in parse(&format.as_bytes())? {
        offset = item.align(offset);
        let rest = data.get(offset..).ok_or_else(too_short)?;
        let size = match item.kind {
            Kind::Chars if item.size == 0 => {
                number.take().ok_or_else(|| failure("format 'c0' needs a previous size"))? as usize
            }
            Kind::Terminated => {
                rest.iter().position(|byte| *byte == 0).ok_or_else(|| failure("unfinished string in data"))?
            }
            _ => item.size,
        };
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        charge(size / BYTES_PER_FUEL)?;
        offset += size + usize::from(item.kind == Kind::Terminated);
        number.take().map_or(Ok(()), |number| results.push(number))?;
        match item.kind {
            Kind::Padding => {}
            Kind::Chars | Kind::Terminated => results.push(result_string(lua, bytes)?)?,
            _ => number = Some(read_number(item, bytes)),
        }
    }
    number.map_or(Ok(()), |number| results.push(number))?;
    results.push(offset + 1)?;
    results.finish()
}

fn read_number(item: Item, bytes: &[u8]) -> f64 {
    let bits = item.ordered(bytes).iter().rev().fold(0, |bits, byte| bits << 8 | u64::from(*byte));
    let unused_bits = 64 - 8 * item.size;
    match item.kind {
        Kind::Float if item.size == 4 => f32::from_bits(bits as u32).into(),
        Kind::Float => f64::from_bits(bits),
        Kind::Signed => ((bits << unused_bits) as i64 >> unused_bits) as f64,
        _ => bits as f64,
    }
}

fn size(_: &Lua, format: LuaString) -> Result<usize> {
    let add = |offset, item: Item| {
        if item.size == 0 {
            Err(failure("options 'c0' - 's' have undefined sizes"))
        } else {
            Ok(item.align(offset) + item.size)
        }
    };
    parse(&format.as_bytes())?.into_iter().try_fold(0, add)
}
