//! Converts between replies and Lua values.

use mlua::{IntoLua, Lua, Result, Table, Value};

use super::meter::{DEPTH_MAX, charge, check_reply, converting, failure, reserve, reserved_string, with_run};
use crate::error::Error;
use crate::number::{Notation, parse_f64, parse_i64};
use crate::output::Output;

/// The price of converting one element.
pub(super) const ELEMENT_FUEL: usize = 10;

/// What an encoder starts with, so that a typical document never moves.
pub(super) const OUTPUT_CAPACITY: usize = 512;

/// Lua 5.1 has only floats, but `mlua` reports whole ones as integers.
pub(super) fn number_of(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// A key that is a positive integer.
pub(super) fn index_of(key: &Value) -> Option<usize> {
    match key {
        Value::Integer(index @ 1..) => Some(*index as usize),
        Value::Number(index) if *index >= 1.0 && index.fract() == 0.0 => Some(*index as usize),
        _ => None,
    }
}

/// How a table's keys are distributed.
#[derive(Default)]
pub(super) struct KeyCensus {
    pub(super) len: usize,
    /// The highest key, if all keys are positive integers.
    pub(super) highest_index: Option<usize>,
}

impl KeyCensus {
    pub(super) fn of(table: &Table) -> Result<KeyCensus> {
        let mut census = KeyCensus { highest_index: Some(0), ..KeyCensus::default() };
        table.for_each(|key: Value, _: bool| {
            census.len += 1;
            census.highest_index =
                census.highest_index.zip(index_of(&key)).map(|(highest, index)| highest.max(index));
            Ok(())
        })?;
        charge((census.len + 1) * ELEMENT_FUEL)?;
        Ok(census)
    }
}

fn notation() -> Notation {
    with_run(|run| Notation::of(run.version))
}

/// `KEYS` or `ARGV`.
pub(super) fn list(lua: &Lua, items: &[&[u8]]) -> Result<Table> {
    converting(lua, items.iter().map(|item| 1 + item.len()).sum(), || {
        let table = reserved_array(lua, items.len())?;
        (1..).zip(items).try_for_each(|(index, item)| table.raw_seti(index, reserved_string(lua, item)?))?;
        Ok(table)
    })
}

fn reserved_array(lua: &Lua, len: usize) -> Result<Table> {
    const SLOT_SIZE: usize = 16;
    reserve(lua, len * SLOT_SIZE)?;
    lua.create_table_with_capacity(len, 0)
}

/// The error reply for a value that a script raised.
pub(super) fn raised(value: &Value) -> Result<Error> {
    Ok(match value {
        Value::Table(table) => match table.raw_get("err")? {
            Value::String(text) => Error(text.to_string_lossy().into()),
            _ => Error::new("unknown error"),
        },
        other => Error::new(
            to_argument(other)
                .map_or("unknown error".into(), |text| String::from_utf8_lossy(&text).into_owned()),
        ),
    })
}

/// A command's argument; `None` unless the value is a string or a number.
pub(super) fn to_argument(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        other => number_of(other).map(|number| notation().format(number).into_bytes()),
    }
}

pub(super) fn wrapped(lua: &Lua, field: &str, value: impl IntoLua) -> Result<Value> {
    reserve(lua, 0)?;
    let table = lua.create_table()?;
    table.raw_set(field, value)?;
    Ok(Value::Table(table))
}

/// Takes one reply from the front of `input`.
pub(super) fn from_reply(lua: &Lua, input: &mut &[u8]) -> Result<Value> {
    let malformed = || failure("a command's reply is malformed");
    let line_len = input.iter().position(|byte| *byte == b'\r').ok_or_else(malformed)?;
    let Some([kind, line @ .., _, _]) = input.split_off(..line_len + 2) else { return Err(malformed()) };
    let len = || parse_i64(line).and_then(|len| usize::try_from(len).ok());
    match (*kind, len()) {
        (b'+', _) => wrapped(lua, "ok", lua.create_string(line)?),
        (b'-', _) => wrapped(lua, "err", lua.create_string(line)?),
        (b':', _) => Ok(Value::Number(parse_i64(line).ok_or_else(malformed)? as f64)),
        (b',', _) => wrapped(lua, "double", parse_f64(line)),
        (b'_', _) => Ok(Value::Nil),
        (_, None) => Ok(Value::Boolean(false)),
        (b'$', Some(len)) => {
            reserved_string(lua, &input.split_off(..len + 2).ok_or_else(malformed)?[..len]).map(Value::String)
        }
        (b'*', Some(len)) => {
            let table = reserved_array(lua, len)?;
            (1..=len).try_for_each(|index| table.raw_seti(index, from_reply(lua, input)?))?;
            Ok(Value::Table(table))
        }
        (kind @ (b'%' | b'~'), Some(len)) => {
            let table = lua.create_table()?;
            for _ in 0..len {
                let key = from_reply(lua, input)?;
                table.raw_set(
                    key,
                    if kind == b'%' { from_reply(lua, input)? } else { Value::Boolean(true) },
                )?;
            }
            wrapped(lua, if kind == b'%' { "map" } else { "set" }, table)
        }
        _ => Err(malformed()),
    }
}

/// Writes what a script returned as a reply.
pub(super) fn write_reply(lua: &Lua, value: &Value, is_resp3: bool, has_booleans: bool) -> Result<Output> {
    let mut out = Output::new(is_resp3);
    out.notation = notation();
    ReplyWriter { lua, out: &mut out, has_booleans }.write(value, 0)?;
    Ok(out)
}

struct ReplyWriter<'a> {
    lua: &'a Lua,
    out: &'a mut Output,
    /// Whether the script asked for RESP3, so that its booleans stay booleans.
    has_booleans: bool,
}

impl ReplyWriter<'_> {
    fn write(&mut self, value: &Value, depth: usize) -> Result<()> {
        charge(ELEMENT_FUEL)?;
        check_reply(self.lua, self.out.bytes.len())?;
        match value {
            Value::String(text) => self.out.bulk(&text.as_bytes()),
            Value::Integer(number) => self.out.integer(*number),
            Value::Number(number) => self.out.integer(*number as i64),
            Value::Boolean(flag) if self.has_booleans && self.out.is_resp3 => {
                self.out.line(b'#', if *flag { b"t" } else { b"f" })
            }
            Value::Boolean(flag) if self.has_booleans || *flag => self.out.flag(*flag),
            Value::Table(_) if depth > DEPTH_MAX => self.out.line(b'-', b"ERR reached lua stack limit"),
            Value::Table(table) if !self.write_tagged(table, depth)? => {
                self.out.array(table.sequence_values::<bool>().count());
                table.sequence_values().try_for_each(|item| self.write(&item?, depth + 1))?;
            }
            Value::Table(_) => {}
            _ => self.out.null(),
        }
        Ok(())
    }

    /// Writes a table such as `{ok = "OK"}`, and returns whether it was one.
    fn write_tagged(&mut self, table: &Table, depth: usize) -> Result<bool> {
        for field in ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"] {
            match (field, table.raw_get::<Value>(field)?) {
                ("err", Value::String(text)) => self.write_line(b'-', &text.as_bytes())?,
                ("ok", Value::String(text)) => self.write_line(b'+', &text.as_bytes())?,
                ("double", value @ (Value::Integer(_) | Value::Number(_))) => {
                    self.out.optional_double(number_of(&value))
                }
                ("big_number", Value::String(digits)) if self.out.is_resp3 => {
                    self.write_line(b'(', &digits.as_bytes())?
                }
                ("big_number", Value::String(digits)) => self.out.bulk(&digits.as_bytes()),
                ("verbatim_string", Value::Table(parts)) => {
                    let text = parts.raw_get::<mlua::LuaString>("string")?;
                    charge(text.as_bytes().len())?;
                    self.out.verbatim(&text.to_string_lossy())
                }
                ("map" | "set", Value::Table(items)) => {
                    self.write_collection(&items, field == "map", depth)?
                }
                _ => continue,
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn write_line(&mut self, kind: u8, text: &[u8]) -> Result<()> {
        charge(text.len())?;
        self.out.line(kind, text);
        Ok(())
    }

    fn write_collection(&mut self, items: &Table, is_map: bool, depth: usize) -> Result<()> {
        let census = KeyCensus::of(items)?;
        if is_map {
            self.out.map(census.len)
        } else {
            self.out.set(census.len)
        }
        items.for_each(|key: Value, value: Value| {
            self.write(&key, depth + 1)?;
            if is_map { self.write(&value, depth + 1) } else { Ok(()) }
        })
    }
}
