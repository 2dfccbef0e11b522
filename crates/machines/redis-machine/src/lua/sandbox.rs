//! The environment in which scripts run, and the function libraries that have been registered in it.
//!
//! **Invariant:** a call does the same and is charged the same whether or not its library was already registered. So each call pays for the
//! library's top level, and a library is forgotten as soon as a function changes anything that the top level created (`c/sandbox.h`).

use mlua::state::{GcIncParams, GcMode};
use mlua::{Function, Lua, MultiValue, Table, Value};
use scoped_tls_hkt::scoped_thread_local;
use state_machine::Version;

use super::convert::{list, raised, write_reply};
use super::host::{Host, call_host};
use super::meter::{charge, overshooting, start_counting, with_run};
use super::natives::{self, CHUNK_NAMES};
use super::varargs::{self, STACK_VALUES_MAX};
use super::vm::{Entry, Invocation, Source};
use super::{bit, json, math, msgpack, pack};
use crate::error::{Error, Result};
use crate::output::Output;

/// The phase `RUNNING` of `c/sandbox.h`, which turns on all of that file, and the powers of `c/power.c`.
const RUNNING_PHASE: i32 = 202;

/// Beside its callbacks, whose keys are names, a registered library has the fuel and the memory that its top level took.
const FUEL_KEY: usize = 1;
const BYTES_KEY: usize = 2;

scoped_thread_local!(static mut HOST: for<'a> &'a mut (dyn Host + 'a));

pub(super) struct Sandbox {
    environment: Table,
    library_environment: Table,
    register: Function,
    evaluate: Function,
    call: Function,
    /// The callbacks of the registered libraries, by SHA-1.
    libraries: Table,
    /// What their top levels have allocated.
    pub(super) library_bytes: usize,
}

impl Sandbox {
    pub(super) fn new(lua: &Lua, version: Version) -> mlua::Result<Sandbox> {
        lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().pause(RUNNING_PHASE)));
        let code = lua.load(include_str!("sandbox.lua")).set_name("=sandbox");
        let entry_points: Table = code.call(create_natives(lua, version)?)?;
        Ok(Sandbox {
            environment: entry_points.raw_get("environment")?,
            library_environment: entry_points.raw_get("library_environment")?,
            register: entry_points.raw_get("register")?,
            evaluate: entry_points.raw_get("evaluate")?,
            call: entry_points.raw_get("call")?,
            libraries: lua.create_table()?,
            library_bytes: 0,
        })
    }

    pub(super) fn compile(&self, lua: &Lua, source: Source<'_>) -> mlua::Result<Function> {
        let environment = if source.is_library { &self.library_environment } else { &self.environment };
        natives::compile(lua, source.text, CHUNK_NAMES[usize::from(source.is_library)], environment.clone())
    }

    /// Runs a library's top level. Returns whether it succeeded, and the descriptions of its functions or its error.
    pub(super) fn describe(&self, chunk: Function) -> mlua::Result<(bool, Value)> {
        self.register.call(chunk)
    }

    pub(super) fn run(
        &mut self,
        lua: &Lua,
        chunk: Function,
        call: Invocation<'_>,
        host: &mut dyn Host,
    ) -> mlua::Result<Result<Output>> {
        let (entry_point, body) = match call.entry {
            Entry::Script => (&self.evaluate, chunk),
            Entry::Function(name) => match self.find_callback(lua, chunk, call.source.sha, name)? {
                Ok(callback) => (&self.call, callback),
                Err(error) => return Ok(Err(error)),
            },
        };
        let inputs = (body, list(lua, call.keys)?, list(lua, call.arguments)?);
        let result: mlua::Result<(bool, Value, u8, bool)> = HOST.set(host, || entry_point.call(inputs));
        let may_have_changed_library = !matches!(result, Ok((_, _, _, false)));
        if call.source.is_library && may_have_changed_library {
            self.forget_library(lua, call.source.sha)?;
        }
        let (is_ok, value, protocol, _) = result?;
        if !is_ok {
            return Ok(Err(raised(&value)?));
        }
        overshooting(lua, || write_reply(lua, &value, call.is_resp3, protocol == 3)).map(Ok)
    }

    /// Registers the library if need be, and charges for its top level in any case.
    fn find_callback(
        &mut self,
        lua: &Lua,
        chunk: Function,
        sha: &str,
        name: &str,
    ) -> mlua::Result<Result<Function>> {
        let callbacks = match overshooting(lua, || self.libraries.raw_get::<Option<Table>>(sha))? {
            Some(callbacks) => {
                charge(callbacks.raw_get(FUEL_KEY)?)?;
                callbacks
            }
            None => match self.register_library(lua, chunk, sha)? {
                Ok(callbacks) => callbacks,
                Err(error) => return Ok(Err(error)),
            },
        };
        let callback = overshooting(lua, || callbacks.raw_get::<Option<Function>>(name))?;
        Ok(callback.ok_or(Error::fixed("ERR Function not found")))
    }

    fn register_library(&mut self, lua: &Lua, chunk: Function, sha: &str) -> mlua::Result<Result<Table>> {
        let fuel_before = with_run(|run| run.fuel_spent);
        let bytes_before = lua.used_memory();
        let (_, error, callbacks): (bool, Value, Option<Table>) = self.register.call(chunk)?;
        let Some(callbacks) = callbacks else { return Ok(Err(raised(&error)?)) };
        // The function must meet the hook at the same instructions as it does when the top level has not just run.
        start_counting(lua)?;
        let bytes = lua.used_memory().saturating_sub(bytes_before);
        overshooting(lua, || {
            callbacks.raw_set(FUEL_KEY, with_run(|run| run.fuel_spent) - fuel_before)?;
            callbacks.raw_set(BYTES_KEY, bytes)?;
            self.libraries.raw_set(sha, &callbacks)
        })?;
        self.library_bytes += bytes;
        Ok(Ok(callbacks))
    }

    fn forget_library(&mut self, lua: &Lua, sha: &str) -> mlua::Result<()> {
        overshooting(lua, || {
            let callbacks: Table = self.libraries.raw_get(sha)?;
            self.libraries.raw_set(sha, Value::Nil)?;
            self.library_bytes -= callbacks.raw_get::<usize>(BYTES_KEY)?;
            Ok(())
        })
    }

    /// Comes before each collection. That removes the keys of nil values from a library's tables, which would show in their order later.
    pub(super) fn forget_libraries(&mut self, lua: &Lua) -> mlua::Result<()> {
        self.libraries = lua.create_table()?;
        self.library_bytes = 0;
        Ok(())
    }
}

/// The functions in Rust that `sandbox.lua` builds on.
fn create_natives(lua: &Lua, version: Version) -> mlua::Result<Table> {
    let native = natives::create(lua, version, natives::compile)?;
    natives::add_7_4(lua, &native)?;
    native.set("stack_values_max", STACK_VALUES_MAX)?;
    native.set("math", math::library(lua, version)?)?;
    native.set("bit", bit::variadic_library(lua)?)?;
    native.set("cjson", json::library(lua)?)?;
    native.set("msgpack_pack", lua.create_function(msgpack::pack)?)?;
    native.set("msgpack_unpack", lua.create_function(msgpack::unpack)?)?;
    pack::register(lua, &native)?;
    let host = |lua: &Lua, (protocol, table, stack): (Option<u8>, Option<Table>, MultiValue)| {
        let args = varargs::values(table.as_ref(), stack)?;
        HOST.with(|host| call_host(lua, host, args, protocol))
    };
    native.set("host", lua.create_function(host)?)?;
    Ok(native)
}
