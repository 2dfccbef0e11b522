//! `string.find`, `match`, `gmatch` and `gsub`, on the metered pattern matcher.

use std::ops::Range;

use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};

use super::pattern::{Capture, Matcher};
use crate::lua::convert::ELEMENT_FUEL;
use crate::lua::meter::{BYTES_PER_FUEL, charge, check_buffer, failure, fuel_left, holding};
use crate::lua::varargs::{Results, Varargs};

pub(super) fn register(lua: &Lua, native: &Table) -> Result<()> {
    native.set("find", lua.create_function(find)?)?;
    native.set("match", lua.create_function(first_match)?)?;
    native.set("match_next", lua.create_function(match_next)?)?;
    native.set("gsub", lua.create_function(gsub)?)
}

#[derive(Clone, Copy)]
enum Search {
    Plain,
    Anywhere,
    Anchored,
}

impl Search {
    /// Takes a leading `^` off a pattern.
    fn of(pattern: &[u8]) -> (Search, &[u8]) {
        pattern.strip_prefix(b"^").map_or((Search::Anywhere, pattern), |rest| (Search::Anchored, rest))
    }
}

struct Match {
    span: Range<usize>,
    captures: Vec<Capture>,
}

fn search(text: &[u8], (how, pattern): (Search, &[u8]), start: usize) -> Result<Option<Match>> {
    let mut matcher = Matcher::new(text, fuel_left());
    let span = match how {
        Search::Plain => matcher.search_plain(pattern, start),
        _ => matcher.search(pattern, start, matches!(how, Search::Anchored)),
    };
    charge(matcher.steps as usize + ELEMENT_FUEL)?;
    Ok(span.map_err(failure)?.map(|span| Match { span, captures: matcher.captures }))
}

impl Match {
    fn captured(&self, lua: &Lua, text: &[u8]) -> Result<Vec<Value>> {
        let value = |capture: &Capture| match capture {
            Capture::Text(range) => lua.create_string(&text[range.clone()]).map(Value::String),
            Capture::Position(at) | Capture::Open(at) => Ok(Value::Number((at + 1) as f64)),
        };
        self.captures.iter().map(value).collect()
    }

    /// The captures, or the whole match if there are none.
    fn values(&self, lua: &Lua, text: &[u8]) -> Result<Vec<Value>> {
        if self.captures.is_empty() {
            Ok(vec![Value::String(lua.create_string(&text[self.span.clone()])?)])
        } else {
            self.captured(lua, text)
        }
    }
}

/// No match gives a single nil.
fn results(lua: &Lua, values: Option<Vec<Value>>) -> Result<Varargs> {
    let mut results = Results::new(lua)?;
    values.unwrap_or(vec![Value::Nil]).into_iter().try_for_each(|value| results.push(value))?;
    results.finish()
}

/// The offset for a position that counts from 1, or from the end if it is negative.
fn start_offset(position: Option<f64>, len: usize) -> usize {
    let position = position.unwrap_or(1.0).trunc();
    ((if position < 0.0 { len as f64 + position } else { position - 1.0 }) as usize).min(len)
}

fn find(
    lua: &Lua,
    (text, pattern, position, is_plain): (LuaString, LuaString, Option<f64>, bool),
) -> Result<Varargs> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    charge(pattern.len())?;
    let is_plain = is_plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte));
    let how = if is_plain { (Search::Plain, &*pattern) } else { Search::of(&pattern) };
    let values = search(&text, how, start_offset(position, text.len()))?.map(|found| {
        let bounds = [found.span.start + 1, found.span.end].map(|bound| Value::Number(bound as f64));
        found.captured(lua, &text).map(|captures| bounds.into_iter().chain(captures).collect())
    });
    results(lua, values.transpose()?)
}

fn first_match(lua: &Lua, (text, pattern, position): (LuaString, LuaString, Option<f64>)) -> Result<Varargs> {
    let text = text.as_bytes();
    let found = search(&text, Search::of(&pattern.as_bytes()), start_offset(position, text.len()))?;
    results(lua, found.map(|found| found.values(lua, &text)).transpose()?)
}

/// One step of `gmatch`: the offset for the next step, and the values.
fn match_next(lua: &Lua, (text, pattern, offset): (LuaString, LuaString, usize)) -> Result<(usize, Varargs)> {
    let text = text.as_bytes();
    let found = search(&text, (Search::Anywhere, &pattern.as_bytes()), offset)?;
    let next =
        found.as_ref().map_or(text.len() + 1, |found| found.span.end + usize::from(found.span.is_empty()));
    Ok((next, results(lua, found.map(|found| found.values(lua, &text)).transpose()?)?))
}

fn gsub(
    lua: &Lua,
    (text, pattern, replacement, limit): (LuaString, LuaString, Value, Option<f64>),
) -> Result<(LuaString, usize)> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let how = Search::of(&pattern);
    let limit = limit.map_or(usize::MAX, |limit| limit as usize).min(if matches!(how.0, Search::Anchored) {
        1
    } else {
        usize::MAX
    });
    let (mut out, mut count, mut copied, mut offset) = (Vec::new(), 0, 0, 0);
    while count < limit
        && let Some(found) = search(&text, how, offset)?
    {
        out.extend_from_slice(&text[copied..found.span.start]);
        replace(lua, &text, &found, &replacement, &mut out)?;
        (count, copied, offset) =
            (count + 1, found.span.end, found.span.end + usize::from(found.span.is_empty()));
    }
    out.extend_from_slice(&text[copied..]);
    charge(text.len() / BYTES_PER_FUEL)?;
    Ok((lua.create_string(out)?, count))
}

fn replace(lua: &Lua, text: &[u8], found: &Match, replacement: &Value, out: &mut Vec<u8>) -> Result<()> {
    let values = found.values(lua, text)?;
    let value = match replacement {
        Value::Function(function) => holding(out.len(), || function.call(MultiValue::from_vec(values)))?,
        other => {
            let template = lua
                .coerce_string(other.clone())?
                .ok_or_else(|| failure("bad argument #3 to 'gsub' (string/function/table expected)"))?;
            return expand(lua, &template.as_bytes(), &text[found.span.clone()], &values, out);
        }
    };
    match value {
        Value::Nil | Value::Boolean(false) => out.extend_from_slice(&text[found.span.clone()]),
        value => append(lua, value, out)?,
    }
    Ok(())
}

fn expand(lua: &Lua, mut template: &[u8], whole: &[u8], values: &[Value], out: &mut Vec<u8>) -> Result<()> {
    charge(template.len())?;
    loop {
        check_buffer(lua, out.len())?;
        template = match template {
            [] => return Ok(()),
            [b'%', b'0', rest @ ..] => {
                charge(whole.len() / BYTES_PER_FUEL)?;
                out.extend_from_slice(whole);
                rest
            }
            [b'%', digit @ b'1'..=b'9', rest @ ..] => {
                append(
                    lua,
                    values
                        .get(usize::from(digit - b'1'))
                        .ok_or_else(|| failure("invalid capture index"))?
                        .clone(),
                    out,
                )?;
                rest
            }
            [b'%', byte, rest @ ..] | [byte, rest @ ..] => {
                out.push(*byte);
                rest
            }
        };
    }
}

fn append(lua: &Lua, value: Value, out: &mut Vec<u8>) -> Result<()> {
    let kind = value.type_name();
    let text = lua
        .coerce_string(value)?
        .ok_or_else(|| failure(format_args!("invalid replacement value (a {kind})")))?
        .as_bytes();
    out.extend_from_slice(&text);
    charge(text.len() / BYTES_PER_FUEL)?;
    check_buffer(lua, out.len())
}
