//! The functions in Rust that every sandbox builds on.

use mlua::chunk::ChunkMode;
use mlua::{Error as LuaError, Function, Lua, LuaString, Result, Table, Value};
use sha1::{Digest, Sha1};
use state_machine::{Feature, Version};

use super::meter::{
    Abort, BYTES_PER_FUEL, FirstAttempt, MEMORY_MAX, abort, charge, check_buffer, failure, is_legacy,
    with_run,
};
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

/// Takes the text, the name and the environment of a chunk.
type Compile = fn(&Lua, &[u8], &str, Table) -> Result<Function>;

/// Compiles source text. Bytecode is refused: it could break the interpreter.
pub(super) fn compile(lua: &Lua, text: &[u8], name: &str, environment: Table) -> Result<Function> {
    if text.starts_with(b"\x1b") {
        return Err(failure("attempt to load a binary chunk"));
    }
    lua.load(text).set_name(name).set_mode(ChunkMode::Text).set_environment(environment).into_function()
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
    const ENDINGS: [&str; 6] = [
        "too many results to unpack",
        "too many arguments to resume",
        "too many results to resume",
        "stack overflow (string slice too long)",
        "stack overflow (too many captures)",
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
            return abort(Abort::Memory);
        }
        if !is_legacy() {
            charge(text.len() / 8)?;
        }
        let is_overflow = text.ends_with(b"stack overflow") || *text == *b"error in error handling";
        with_run(|run| run.has_overflowed |= is_overflow);
    }
    charge(100)?;
    Ok(error)
}

fn loadstring(
    lua: &Lua,
    (text, environment): (LuaString, Table),
    compile: Compile,
) -> Result<(Option<Function>, Option<String>)> {
    charge(100 + text.as_bytes().len() * 4)?;
    match compile(lua, &text.as_bytes(), CHUNK_NAMES[2], environment) {
        Ok(function) => Ok((Some(function), None)),
        Err(error) if message_of(&error) == OUT_OF_MEMORY => Err(error),
        Err(error) => Ok((None, Some(message_of(&error)))),
    }
}

fn sha1hex(_: &Lua, text: LuaString) -> Result<String> {
    charge(text.as_bytes().len() * 8 / BYTES_PER_FUEL)?;
    Ok(sha1_hex(&text.as_bytes()))
}

pub(super) fn create(lua: &Lua, version: Version, compile: Compile) -> Result<Table> {
    let redis_version = redis_version(version.has(Feature::Redis74));
    let native = lua.create_table()?;
    native.set("chunk_names", CHUNK_NAMES)?;
    native.set("version", redis_version)?;
    native.set(
        "version_number",
        redis_version.split('.').fold(0, |number, part| number << 8 | part.parse().unwrap_or(0)),
    )?;
    native.set("screen", lua.create_function(screen)?)?;
    native.set("loadstring", lua.create_function(move |lua, args| loadstring(lua, args, compile))?)?;
    native.set("sha1hex", lua.create_function(sha1hex)?)?;
    Ok(native)
}

/// For `os.clock` and long repetitions, from `Feature::Redis74Results` on. Earlier versions go without, since every allocation moves the place where memory runs out.
pub(super) fn add_7_4(lua: &Lua, native: &Table) -> Result<()> {
    native.set("clock", lua.create_function(clock)?)?;
    native.set("rep", lua.create_function(repeat)?)
}

/// `os.clock`: the seconds of work in this run, estimated from its fuel so that all replicas agree.
fn clock(_: &Lua, (): ()) -> Result<f64> {
    charge(20)?;
    Ok(with_run(|run| run.fuel_spent as f64 / FUEL_PER_SECOND))
}

fn repeat(lua: &Lua, (text, count): (LuaString, f64)) -> Result<LuaString> {
    let (text, count) = (text.as_bytes(), count as usize);
    let len = text.len().saturating_mul(count).min(MEMORY_MAX + 1);
    charge(len / 8)?;
    check_buffer(lua, len)?;
    lua.create_string(text.repeat(count))
}
