//! `cjson`. Strings are bytes and need not be UTF-8, as in the original, so `serde_json` cannot do this.

use std::io::Write;

use mlua::{Lua, LuaString, Result, Table, Value};

use super::convert::{ELEMENT_FUEL, KeyCensus, OUTPUT_CAPACITY, index_of, number_of};
use super::meter::{
    DEPTH_MAX, JsonSettings, charge, check_buffer, converting, failure, has_direct_calls, reserve,
    reserved_string, result_string, with_run,
};
use crate::number::format_general;

/// An array may have holes if it is no longer than this, or at least half full.
const SPARSE_LEN_MAX: usize = 10;

/// Escapes can make a string six times as long, so the buffer is checked after this many of its bytes.
const ESCAPED_BYTES_MAX: usize = 64 << 10;

const NEEDS_ESCAPE: [bool; 256] = {
    let mut needs_escape = [false; 256];
    let mut byte = 0;
    while byte < 0x80 {
        needs_escape[byte] = matches!(byte as u8, ..0x20 | 0x7f | b'"' | b'\\' | b'/');
        byte += 1;
    }
    needs_escape
};

pub(super) fn library(lua: &Lua) -> Result<Table> {
    type Setter = fn(&mut JsonSettings, Option<usize>, bool);
    let setters: [(&str, Setter); 7] = [
        ("encode_max_depth", |json, depth, _| {
            json.encode_depth_max = depth.unwrap_or(json.encode_depth_max).min(DEPTH_MAX)
        }),
        ("decode_max_depth", |json, depth, _| {
            json.decode_depth_max = depth.unwrap_or(json.decode_depth_max).min(DEPTH_MAX)
        }),
        ("encode_number_precision", |json, digits, _| {
            json.precision = digits.unwrap_or(json.precision).clamp(1, 14)
        }),
        ("encode_invalid_numbers", |json, _, is_on| json.encodes_invalid_numbers = is_on),
        ("encode_sparse_array", |json, _, is_on| json.converts_sparse_arrays = is_on),
        // Neither changes a result here: there is no buffer to keep, and `nan` and `inf` are always read.
        ("encode_keep_buffer", |_, _, _| {}),
        ("decode_invalid_numbers", |_, _, _| {}),
    ];
    let cjson = lua.create_table()?;
    for (name, set) in setters {
        let configure = move |_: &Lua, value: Value| {
            with_run(|run| {
                set(
                    &mut run.json,
                    number_of(&value).map(|number| number as usize),
                    value.as_boolean() == Some(true),
                )
            });
            Ok(())
        };
        cjson.set(name, lua.create_function(configure)?)?;
    }
    cjson.set("null", Value::NULL)?;
    cjson.set("encode", lua.create_function(encode)?)?;
    cjson.set("decode", lua.create_function(decode)?)?;
    Ok(cjson)
}

fn encode(lua: &Lua, value: Value) -> Result<LuaString> {
    let settings = with_run(|run| run.json);
    let mut encoder = Encoder { lua, settings, out: Vec::with_capacity(OUTPUT_CAPACITY) };
    encoder.value(&value, 0)?;
    result_string(lua, &encoder.out)
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: JsonSettings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            Value::Integer(number) if i32::try_from(*number).is_ok() => {
                self.out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes())
            }
            Value::Integer(number) => self.number(*number as f64)?,
            Value::Number(number) => self.number(*number)?,
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            Value::Table(table) => self.table(table, depth + 1)?,
            _ if value.is_nil() || value.is_null() => self.out.extend_from_slice(b"null"),
            _ => {
                return Err(failure(format_args!(
                    "Cannot serialise {}: type not supported",
                    value.type_name()
                )));
            }
        }
        Ok(())
    }

    fn number(&mut self, number: f64) -> Result<()> {
        if !number.is_finite() && !self.settings.encodes_invalid_numbers {
            return Err(failure("Cannot serialise number: must not be NaN or Inf"));
        }
        // In this range `%g` has no exponent, so it gives the shortest text if that is within the precision. That is much faster to find.
        if (1e-4..1e14).contains(&number.abs()) {
            let start = self.out.len();
            write!(self.out, "{number}").expect("writing to a vector succeeds");
            if self.out.len() - start <= self.settings.precision {
                return Ok(());
            }
            self.out.truncate(start);
        }
        self.out.extend_from_slice(format_general(number, self.settings.precision).as_bytes());
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        charge(text.len() / 2)?;
        self.out.push(b'"');
        for part in text.chunks(ESCAPED_BYTES_MAX) {
            self.escape(part);
            check_buffer(self.lua, self.out.len())?;
        }
        self.out.push(b'"');
        Ok(())
    }

    fn escape(&mut self, mut text: &[u8]) {
        while let Some(at) = text.iter().position(|byte| NEEDS_ESCAPE[usize::from(*byte)]) {
            self.out.extend_from_slice(&text[..at]);
            match text[at] {
                byte @ (b'"' | b'\\' | b'/') => self.out.extend([b'\\', byte]),
                byte @ (8..=10 | 12 | 13) => self.out.extend([b'\\', b"btn?fr"[usize::from(byte - 8)]]),
                byte => {
                    self.out.extend_from_slice(b"\\u00");
                    self.out
                        .extend([byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
                }
            }
            text = &text[at + 1..];
        }
        self.out.extend_from_slice(text);
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth_max {
            return Err(failure(format_args!("Cannot serialise, excessive nesting ({depth})")));
        }
        if has_direct_calls() {
            // A table that is encoded many times can fill the buffer without any string.
            check_buffer(self.lua, self.out.len())?;
            if table.raw_len() == 0 && self.uncounted_object(table, depth)? {
                return Ok(());
            }
        }
        let census = KeyCensus::of(table)?;
        match census.highest_index {
            Some(len @ 1..) if len <= SPARSE_LEN_MAX.max(2 * census.len) => self.array(table, len, depth),
            Some(1..) if !self.settings.converts_sparse_arrays => {
                Err(failure("Cannot serialise table: excessively sparse array"))
            }
            _ => self.object(table, depth),
        }
    }

    /// Writes an object in one pass. Returns false and writes nothing if the first key is an index, since the table may be an array then.
    fn uncounted_object(&mut self, table: &Table, depth: usize) -> Result<bool> {
        charge(ELEMENT_FUEL)?;
        let start = self.out.len();
        let mut is_object = None;
        self.out.push(b'{');
        table.for_each(|key: Value, value: Value| {
            if *is_object.get_or_insert_with(|| index_of(&key).is_none()) {
                charge(ELEMENT_FUEL)?;
                self.field(&key, &value, depth)?;
            }
            Ok(())
        })?;
        if is_object == Some(false) {
            self.out.truncate(start);
            return Ok(false);
        }
        self.close_object();
        Ok(true)
    }

    fn array(&mut self, table: &Table, len: usize, depth: usize) -> Result<()> {
        for index in 1..=len {
            self.out.push(if index == 1 { b'[' } else { b',' });
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.out.push(b'{');
        table.for_each(|key: Value, value: Value| self.field(&key, &value, depth))?;
        self.close_object();
        Ok(())
    }

    fn field(&mut self, key: &Value, value: &Value, depth: usize) -> Result<()> {
        match (key, number_of(key)) {
            (Value::String(text), _) => self.string(&text.as_bytes())?,
            (_, Some(number)) => self.string(format_general(number, self.settings.precision).as_bytes())?,
            _ => return Err(failure(BAD_KEY)),
        }
        self.out.push(b':');
        self.value(value, depth)?;
        self.out.push(b',');
        Ok(())
    }

    fn close_object(&mut self) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(b'}');
    }
}

const BAD_KEY: &str = "Cannot serialise table: table key must be a number or string";

fn decode(lua: &Lua, text: LuaString) -> Result<Value> {
    let text = text.as_bytes();
    charge(text.len() / 2)?;
    let mut decoder = Decoder { lua, len: text.len(), rest: &text };
    let value = converting(lua, text.len(), || decoder.value(with_run(|run| run.json.decode_depth_max)))?;
    if decoder.rest.trim_ascii_start().is_empty() { Ok(value) } else { Err(decoder.expected("the end")) }
}

struct Decoder<'a> {
    lua: &'a Lua,
    len: usize,
    rest: &'a [u8],
}

impl Decoder<'_> {
    #[cold]
    fn expected(&self, what: &str) -> mlua::Error {
        failure(format_args!(
            "Expected {what} but found invalid token at character {}",
            self.len - self.rest.len() + 1
        ))
    }

    /// Skips white space, and `token` if it is next.
    #[inline]
    fn accept(&mut self, token: &[u8]) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    #[inline]
    fn expect(&mut self, token: &[u8], what: &str) -> Result<()> {
        if self.accept(token) { Ok(()) } else { Err(self.expected(what)) }
    }

    fn value(&mut self, depth_left: usize) -> Result<Value> {
        charge(ELEMENT_FUEL)?;
        reserve(self.lua, 0)?;
        self.rest = self.rest.trim_ascii_start();
        match self.rest.first().copied() {
            Some(b't') if self.accept(b"true") => Ok(Value::Boolean(true)),
            Some(b'f') if self.accept(b"false") => Ok(Value::Boolean(false)),
            Some(b'n') if self.accept(b"null") => Ok(Value::NULL),
            Some(b'"') => self.string().map(Value::String),
            Some(b'[' | b'{') if depth_left == 0 => Err(failure("Found too many nested data structures")),
            Some(b'[' | b'{') => self.collection(depth_left - 1).map(Value::Table),
            _ => self.number().map(Value::Number),
        }
    }

    fn collection(&mut self, depth_left: usize) -> Result<Table> {
        let is_array = self.rest.split_off_first() == Some(&b'[');
        let (table, end) = (self.lua.create_table()?, if is_array { b"]" } else { b"}" });
        let mut len = 0;
        while !self.accept(end) {
            if len > 0 {
                self.expect(b",", if is_array { "comma or array end" } else { "comma or object end" })?;
            }
            len += 1;
            if is_array {
                table.raw_seti(len, self.value(depth_left)?)?;
            } else {
                let key = self.string()?;
                self.expect(b":", "colon")?;
                table.raw_set(key, self.value(depth_left)?)?;
            }
        }
        Ok(table)
    }

    fn number(&mut self) -> Result<f64> {
        let len =
            self.rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
        let number = std::str::from_utf8(&self.rest[..len])
            .ok()
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| self.expected("value"))?;
        self.rest = &self.rest[len..];
        Ok(number)
    }

    fn string(&mut self) -> Result<LuaString> {
        self.expect(b"\"", "object key string")?;
        // It stays empty unless there are escapes.
        let mut text = Vec::new();
        loop {
            let len = memchr::memchr2(b'"', b'\\', self.rest).unwrap_or(self.rest.len());
            let (plain, rest) = self.rest.split_at(len);
            self.rest = rest;
            match self.rest.split_off_first() {
                Some(b'"') if text.is_empty() => return reserved_string(self.lua, plain),
                Some(b'"') => {
                    text.extend_from_slice(plain);
                    return reserved_string(self.lua, &text);
                }
                Some(_) => {
                    let escaped = self.escape().ok_or_else(|| self.expected("an escape code"))?;
                    text.extend_from_slice(plain);
                    text.extend_from_slice(escaped.encode_utf8(&mut [0; 4]).as_bytes());
                }
                None => return Err(self.expected("the end of a string")),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        match *self.rest.split_off_first()? {
            byte @ (b'"' | b'\\' | b'/') => Some(byte.into()),
            b'b' => Some('\u{8}'),
            b'f' => Some('\u{c}'),
            b'n' => Some('\n'),
            b'r' => Some('\r'),
            b't' => Some('\t'),
            b'u' => {
                let first = self.code_unit()?;
                char::from_u32(first.into()).or_else(|| {
                    self.rest = self.rest.strip_prefix(b"\\u")?;
                    char::decode_utf16([first, self.code_unit()?]).next()?.ok()
                })
            }
            _ => None,
        }
    }

    fn code_unit(&mut self) -> Option<u16> {
        u16::from_str_radix(std::str::from_utf8(self.rest.split_off(..4)?).ok()?, 16).ok()
    }
}
