//! `cjson`. Strings are bytes and need not be UTF-8, as in the original, so `serde_json` cannot do this.

use mlua::{Lua, LuaString, Result, Table, Value};

use super::convert::{ELEMENT_FUEL, KeyCensus, number_of};
use super::meter::{DEPTH_MAX, JsonSettings, charge, check_buffer, converting, failure, with_run};
use crate::number::format_general;

/// An array may have holes if it is no longer than this, or at least half full.
const SPARSE_LEN_MAX: usize = 10;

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
        let configure = move |lua: &Lua, value: Value| {
            with_run(lua, |run| {
                set(
                    &mut run.json,
                    number_of(&value).map(|number| number as usize),
                    value.as_boolean() == Some(true),
                )
            })
        };
        cjson.set(name, lua.create_function(configure)?)?;
    }
    cjson.set("null", Value::NULL)?;
    cjson.set("encode", lua.create_function(encode)?)?;
    cjson.set("decode", lua.create_function(decode)?)?;
    Ok(cjson)
}

fn encode(lua: &Lua, value: Value) -> Result<LuaString> {
    let mut encoder = Encoder { lua, settings: with_run(lua, |run| run.json)?, out: Vec::new() };
    encoder.value(&value, 0)?;
    lua.create_string(encoder.out)
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: JsonSettings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match (value, number_of(value)) {
            (_, Some(number)) if number.is_finite() || self.settings.encodes_invalid_numbers => {
                self.out.extend(format_general(number, self.settings.precision).bytes());
            }
            (_, Some(_)) => return Err(failure("Cannot serialise number: must not be NaN or Inf")),
            (Value::String(text), _) => self.string(&text.as_bytes())?,
            (Value::Boolean(flag), _) => self.out.extend(flag.to_string().bytes()),
            (Value::Table(table), _) => self.table(table, depth + 1)?,
            _ if value.is_nil() || value.is_null() => self.out.extend(b"null"),
            _ => {
                return Err(failure(format_args!(
                    "Cannot serialise {}: type not supported",
                    value.type_name()
                )));
            }
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        charge(self.lua, text.len() / 2)?;
        self.out.push(b'"');
        for byte in text {
            match byte {
                b'"' | b'\\' | b'/' => self.out.extend([b'\\', *byte]),
                8..=10 | 12 | 13 => self.out.extend([b'\\', b"btn?fr"[usize::from(byte - 8)]]),
                ..0x20 | 0x7f => self.out.extend(format!("\\u{byte:04x}").bytes()),
                _ => self.out.push(*byte),
            }
            check_buffer(self.lua, self.out.len())?;
        }
        self.out.push(b'"');
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth_max {
            return Err(failure(format_args!("Cannot serialise, excessive nesting ({depth})")));
        }
        let census = KeyCensus::of(self.lua, table)?;
        match census.highest_index {
            Some(len @ 1..) if len <= SPARSE_LEN_MAX.max(2 * census.len) => self.array(table, len, depth),
            Some(1..) if !self.settings.converts_sparse_arrays => {
                Err(failure("Cannot serialise table: excessively sparse array"))
            }
            _ => self.object(table, depth),
        }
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
        table.for_each(|key: Value, value: Value| {
            match (&key, number_of(&key)) {
                (Value::String(text), _) => self.string(&text.as_bytes())?,
                (_, Some(number)) => {
                    self.string(format_general(number, self.settings.precision).as_bytes())?
                }
                _ => return Err(failure(BAD_KEY)),
            }
            self.out.push(b':');
            self.value(&value, depth)?;
            self.out.push(b',');
            Ok(())
        })?;
        self.out.pop_if(|last| *last == b',');
        self.out.push(b'}');
        Ok(())
    }
}

const BAD_KEY: &str = "Cannot serialise table: table key must be a number or string";

fn decode(lua: &Lua, text: LuaString) -> Result<Value> {
    let text = text.as_bytes();
    charge(lua, text.len() / 2)?;
    let mut decoder = Decoder { lua, len: text.len(), rest: &text };
    let value =
        converting(lua, text.len(), || decoder.value(with_run(lua, |run| run.json.decode_depth_max)?))?;
    if decoder.rest.trim_ascii_start().is_empty() { Ok(value) } else { Err(decoder.expected("the end")) }
}

struct Decoder<'a> {
    lua: &'a Lua,
    len: usize,
    rest: &'a [u8],
}

impl Decoder<'_> {
    fn expected(&self, what: &str) -> mlua::Error {
        failure(format_args!(
            "Expected {what} but found invalid token at character {}",
            self.len - self.rest.len() + 1
        ))
    }

    /// Skips white space, and `token` if it is next.
    fn accept(&mut self, token: &[u8]) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, token: &[u8], what: &str) -> Result<()> {
        if self.accept(token) { Ok(()) } else { Err(self.expected(what)) }
    }

    fn value(&mut self, depth_left: usize) -> Result<Value> {
        charge(self.lua, ELEMENT_FUEL)?;
        for (word, value) in
            [(&b"true"[..], Value::Boolean(true)), (b"false", Value::Boolean(false)), (b"null", Value::NULL)]
        {
            if self.accept(word) {
                return Ok(value);
            }
        }
        match self.rest.first() {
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
        let mut text = Vec::new();
        loop {
            match self.rest.split_off_first() {
                Some(b'"') => return self.lua.create_string(text),
                Some(b'\\') => text.extend(
                    self.escape()
                        .ok_or_else(|| self.expected("an escape code"))?
                        .encode_utf8(&mut [0; 4])
                        .bytes(),
                ),
                Some(byte) => text.push(*byte),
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
