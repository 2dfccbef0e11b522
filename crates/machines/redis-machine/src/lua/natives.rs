//! The functions in Rust that `sandbox.lua` builds on.

use mlua::chunk::ChunkMode;
use mlua::{Error as LuaError, Function, Lua, LuaString, Result, Table, Value};
use sha1::{Digest, Sha1};
use state_machine::{Feature, Version};

use super::meter::{
    Abort, BYTES_PER_FUEL, FirstAttempt, MEMORY_MAX, abort, charge, check_buffer, failure, is_legacy,
    with_run,
};
use super::{json, keys, math, msgpack, pack, strings};
use crate::limits::redis_version;

/// Lua 5.1's parser does not keep its chunk's name alive, so the interpreter holds on to every name that is used.
pub(super) const CHUNK_NAMES: [&str; 3] = ["@user_script", "@user_function", "=loadstring"];

/// About what an interpreter does in a second.
const FUEL_PER_SECOND: f64 = 1e8;

pub(crate) fn sha1_hex(bytes: &[u8]) -> String {
    let digest: [u8; 20] = Sha1::digest(bytes).into();
    let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
    let digits = digest.map(|byte| [digit(byte >> 4), digit(byte & 15)]);
    str::from_utf8(digits.as_flattened()).expect("hex digits are ASCII").to_owned()
}

/// Compiles source text. Bytecode is refused: it could break the interpreter.
pub(super) fn compile(lua: &Lua, text: &[u8], name: &str, environment: Table) -> Result<Function> {
    if text.starts_with(b"\x1b") {
        return Err(failure("attempt to load a binary chunk"));
    }
    let load = |text: &[u8]| {
        lua.load(text)
            .set_name(name)
            .set_mode(ChunkMode::Text)
            .set_environment(environment.clone())
            .into_function()
    };
    // The original comes first: its syntax errors are the ones to report, and the rewrite is sound only for valid Lua.
    let original = load(text)?;
    keys::guard_assignments(text).map_or(Ok(original), |guarded| load(&guarded))
}

/// An error's own message, without a traceback.
pub(super) fn message_of(error: &LuaError) -> String {
    match error {
        LuaError::CallbackError { cause, .. } => message_of(cause),
        LuaError::MemoryError(_) | LuaError::StackError => OUT_OF_MEMORY.to_owned(),
        LuaError::RuntimeError(message) | LuaError::SyntaxError { message, .. } => {
            message.split("\nstack traceback:").next().unwrap_or_default().to_owned()
        }
        other => other.to_string(),
    }
}

pub(super) const OUT_OF_MEMORY: &str = "not enough memory";

/// Whether a library function could not grow the stack. Lua says the same for too many values and for a lack of memory.
fn is_stack_growth_failure(message: &[u8]) -> bool {
    const ENDINGS: [&str; 5] = [
        "too many results to unpack",
        "too many arguments to resume",
        "too many results to resume",
        "stack overflow (string slice too long)",
        "stack overflow ()",
    ];
    ENDINGS.iter().any(|ending| message.ends_with(ending.as_bytes()))
}

/// Turns a caught error into what a script may see, or raises it again if it ends the script.
fn screen(lua: &Lua, error: Value) -> Result<Value> {
    let error = match error {
        Value::Error(error) => Value::String(lua.create_string(message_of(&error))?),
        other => other,
    };
    if let Value::String(text) = &error {
        let text = text.as_bytes();
        let may_lack_memory = is_stack_growth_failure(&text) && lua.app_data_ref::<FirstAttempt>().is_some();
        if may_lack_memory || *text == *OUT_OF_MEMORY.as_bytes() {
            return abort(lua, Abort::Memory);
        }
        if !is_legacy(lua)? {
            charge(lua, text.len() / 8)?;
        }
        let is_overflow = text.ends_with(b"stack overflow") || *text == *b"error in error handling";
        with_run(lua, |run| run.has_overflowed |= is_overflow)?;
    }
    charge(lua, 100)?;
    Ok(error)
}

fn loadstring(
    lua: &Lua,
    (text, environment): (LuaString, Table),
) -> Result<(Option<Function>, Option<String>)> {
    charge(lua, 100 + text.as_bytes().len() * 4)?;
    match compile(lua, &text.as_bytes(), CHUNK_NAMES[2], environment) {
        Ok(function) => Ok((Some(function), None)),
        Err(error) if message_of(&error) == OUT_OF_MEMORY => Err(error),
        Err(error) => Ok((None, Some(message_of(&error)))),
    }
}

fn sha1hex(lua: &Lua, text: LuaString) -> Result<String> {
    charge(lua, text.as_bytes().len() * 8 / BYTES_PER_FUEL)?;
    Ok(sha1_hex(&text.as_bytes()))
}

pub(super) fn create(lua: &Lua, version: Version) -> Result<Table> {
    let redis_version = redis_version(version.has(Feature::Redis74));
    let native = lua.create_table()?;
    native.set("chunk_names", CHUNK_NAMES)?;
    native.set("version", redis_version)?;
    native.set(
        "version_number",
        redis_version.split('.').fold(0, |number, part| number << 8 | part.parse().unwrap_or(0)),
    )?;
    native.set("charge", lua.create_function(|lua, fuel: f64| charge(lua, fuel as usize))?)?;
    native.set("screen", lua.create_function(screen)?)?;
    native.set("loadstring", lua.create_function(loadstring)?)?;
    native.set("sha1hex", lua.create_function(sha1hex)?)?;
    native.set("math", math::library(lua, version)?)?;
    native.set("bit", bit(lua)?)?;
    native.set("cjson", json::library(lua)?)?;
    msgpack::register(lua, &native)?;
    pack::register(lua, &native)?;
    strings::register(lua, &native)?;
    Ok(native)
}

/// What `redis_7_4.lua` builds on. Earlier versions go without, since every allocation moves the place where memory runs out.
pub(super) fn add_7_4(lua: &Lua, native: &Table) -> Result<()> {
    native.set("clock", lua.create_function(clock)?)?;
    native.set("rep", lua.create_function(repeat)?)
}

/// `os.clock`: the seconds of work in this run, estimated from its fuel so that all replicas agree.
fn clock(lua: &Lua, (): ()) -> Result<f64> {
    charge(lua, 20)?;
    with_run(lua, |run| run.fuel_spent as f64 / FUEL_PER_SECOND)
}

fn repeat(lua: &Lua, (text, count): (LuaString, f64)) -> Result<LuaString> {
    let (text, count) = (text.as_bytes(), count as usize);
    let len = text.len().saturating_mul(count).min(MEMORY_MAX + 1);
    charge(lua, len / 8)?;
    check_buffer(lua, len)?;
    lua.create_string(text.repeat(count))
}

fn to_bits(number: f64) -> i32 {
    number.round_ties_even() as i64 as i32
}

/// Lua BitOp. `sandbox.lua` extends `band`, `bor` and `bxor` to any number of arguments.
fn bit(lua: &Lua) -> Result<Table> {
    type Binary = fn(i32, i32) -> i32;
    let binary: [(&str, Binary); 8] = [
        ("band", |x, y| x & y),
        ("bor", |x, y| x | y),
        ("bxor", |x, y| x ^ y),
        ("lshift", |x, by| x.wrapping_shl(by as u32)),
        ("rshift", |x, by| (x as u32).wrapping_shr(by as u32) as i32),
        ("arshift", |x, by| x.wrapping_shr(by as u32)),
        ("rol", |x, by| x.rotate_left(by as u32)),
        ("ror", |x, by| x.rotate_right(by as u32)),
    ];
    let bit = lua.create_table()?;
    for (name, function) in binary {
        bit.set(
            name,
            lua.create_function(move |_, (x, y): (f64, f64)| Ok(function(to_bits(x), to_bits(y))))?,
        )?;
    }
    bit.set("tobit", lua.create_function(|_, x: f64| Ok(to_bits(x)))?)?;
    bit.set("bnot", lua.create_function(|_, x: f64| Ok(!to_bits(x)))?)?;
    bit.set("bswap", lua.create_function(|_, x: f64| Ok(to_bits(x).swap_bytes()))?)?;
    bit.set(
        "tohex",
        lua.create_function(|_, (x, digits): (f64, Option<f64>)| {
            Ok(to_hex(to_bits(x), digits.map_or(8, to_bits)))
        })?,
    )?;
    Ok(bit)
}

/// The last `digits` hex digits; in upper case if that is negative.
fn to_hex(bits: i32, digits: i32) -> String {
    let all = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    all[8 - digits.unsigned_abs().min(8) as usize..].to_owned()
}
