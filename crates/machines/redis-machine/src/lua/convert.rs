//! Converts between replies and Lua values.

use mlua::{IntoLua, Lua, Result, Table, Value};

use super::meter::{DEPTH_MAX, charge, check_reply, failure};
use crate::number::{Notation, parse_f64, parse_i64};
use crate::output::Output;

/// The price of converting one element.
pub(super) const ELEMENT_FUEL: usize = 10;

/// Lua 5.1 has only floats, but `mlua` reports whole ones as integers.
pub(super) fn number_of(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// Values for `sandbox.lua` to spread into several results.
pub(super) struct Results {
    table: Table,
    len: usize,
}

impl Results {
    pub(super) fn new(lua: &Lua) -> Result<Results> {
        Ok(Results { table: lua.create_table()?, len: 0 })
    }

    pub(super) fn push(&mut self, value: impl IntoLua) -> Result<()> {
        self.len += 1;
        self.table.raw_seti(self.len, value)
    }

    pub(super) fn finish(self) -> Result<Table> {
        self.table.raw_set("n", self.len)?;
        Ok(self.table)
    }
}

/// The arguments that `sandbox.lua` has gathered into a table.
pub(super) fn gathered(arguments: &Table) -> Result<impl Iterator<Item = Result<Value>>> {
    Ok((1..=arguments.raw_get::<usize>("n")?).map(|index| arguments.raw_get(index)))
}

/// How a table's keys are distributed.
#[derive(Default)]
pub(super) struct KeyCensus {
    pub(super) len: usize,
    /// The highest key, if all keys are positive integers.
    pub(super) highest_index: Option<usize>,
}

impl KeyCensus {
    pub(super) fn of(lua: &Lua, table: &Table) -> Result<KeyCensus> {
        let mut census = KeyCensus { highest_index: Some(0), ..KeyCensus::default() };
        table.for_each(|key: Value, _: bool| {
            let index = number_of(&key).filter(|index| *index >= 1.0 && index.fract() == 0.0);
            census.len += 1;
            census.highest_index =
                census.highest_index.zip(index).map(|(highest, index)| highest.max(index as usize));
            Ok(())
        })?;
        charge(lua, (census.len + 1) * ELEMENT_FUEL)?;
        Ok(census)
    }
}

/// A command's argument; `None` unless the value is a string or a number.
pub(super) fn to_argument(value: &Value, notation: Notation) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        other => number_of(other).map(|number| notation.format(number).into_bytes()),
    }
}

pub(super) fn wrapped(lua: &Lua, field: &str, value: impl IntoLua) -> Result<Value> {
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
            lua.create_string(&input.split_off(..len + 2).ok_or_else(malformed)?[..len]).map(Value::String)
        }
        (b'*', Some(len)) => {
            let table = lua.create_table_with_capacity(len, 0)?;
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
pub(super) struct ReplyWriter<'a> {
    pub(super) lua: &'a Lua,
    pub(super) out: &'a mut Output,
    /// Whether the script asked for RESP3, so that its booleans stay booleans.
    pub(super) has_booleans: bool,
}

impl ReplyWriter<'_> {
    pub(super) fn write(&mut self, value: &Value, depth: usize) -> Result<()> {
        charge(self.lua, ELEMENT_FUEL)?;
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
                    charge(self.lua, text.as_bytes().len())?;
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
        charge(self.lua, text.len())?;
        self.out.line(kind, text);
        Ok(())
    }

    fn write_collection(&mut self, items: &Table, is_map: bool, depth: usize) -> Result<()> {
        let census = KeyCensus::of(self.lua, items)?;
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
