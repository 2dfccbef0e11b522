//! The sandbox of the versions before `Feature::DirectLuaCalls`. Their logs must replay alike, so nothing here may change: not the
//! instructions that it runs, the line numbers of its Lua files, or what it allocates in the interpreter.
//!
//! It wraps Lua's libraries in Lua, passes variable arguments and results in tables, and runs a library's top level for every call.

mod keys;
mod pattern;
mod strings;

use mlua::state::{GcIncParams, GcMode};
use mlua::{Function, Lua, Table, Value};
use state_machine::{Feature, Version};

use super::convert::{list, raised, write_reply};
use super::host::{Host, call_host};
use super::meter::{Mode, charge, converting};
use super::natives::{self, CHUNK_NAMES};
use super::vm::{Entry, Invocation, Source};
use super::{bit, json, math, msgpack, pack};
use crate::error::Result;
use crate::output::Output;

/// Any pause of the collector but Lua's default turns on the powers of `c/power.c`. The collector is stopped, so it has no other effect.
const PORTABLE_POWERS_PAUSE: i32 = 201;

pub(super) struct Sandbox {
    entry_points: Table,
}

impl Sandbox {
    pub(super) fn new(lua: &Lua, mode: &Mode, version: Version) -> mlua::Result<Sandbox> {
        if version.has(Feature::PortablePowers) {
            lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().pause(PORTABLE_POWERS_PAUSE)));
        }
        let native = create_natives(lua, version)?;
        if matches!(mode, Mode::Detached(_)) {
            native.set("is_detached", true)?;
        }
        let additions = if matches!(mode, Mode::Legacy) { "" } else { include_str!("long_scripts.lua") };
        let mut text = [include_str!("sandbox.lua"), additions].concat();
        if version.has(Feature::Redis74Results) {
            natives::add_7_4(lua, &native)?;
            text += include_str!("redis_7_4.lua");
        }
        text += include_str!("entry_points.lua");
        Ok(Sandbox { entry_points: lua.load(text).set_name("=sandbox").call(native)? })
    }

    pub(super) fn compile(&self, lua: &Lua, source: Source<'_>) -> mlua::Result<Function> {
        let name = CHUNK_NAMES[usize::from(source.is_library)];
        compile_guarded(lua, source.text, name, self.entry_points.raw_get("environment")?)
    }

    /// Runs a library's top level. Returns whether it succeeded, and the descriptions of its functions or its error.
    pub(super) fn describe(&self, chunk: Function) -> mlua::Result<(bool, Value)> {
        self.entry_points.raw_get::<Function>("register")?.call(chunk)
    }

    pub(super) fn run(
        &self,
        lua: &Lua,
        chunk: Function,
        call: Invocation<'_>,
        host: &mut dyn Host,
    ) -> mlua::Result<Result<Output>> {
        let (is_ok, value) = self.enter(lua, chunk, call, host)?;
        if !is_ok {
            return Ok(Err(raised(&value)?));
        }
        // Reading the result allocates only the names of a few fields.
        converting(lua, 0, || {
            let protocol: u8 = self.entry_points.raw_get::<Function>("protocol")?.call(())?;
            write_reply(lua, &value, call.is_resp3, protocol == 3).map(Ok)
        })
    }

    /// Calls a script or function. Returns whether it succeeded, and its result or error.
    fn enter(
        &self,
        lua: &Lua,
        chunk: Function,
        call: Invocation<'_>,
        host: &mut dyn Host,
    ) -> mlua::Result<(bool, Value)> {
        let (entry_point, name) = match call.entry {
            Entry::Script => ("evaluate", None),
            Entry::Function(name) => ("call", Some(name)),
        };
        let (keys, arguments) = (list(lua, call.keys)?, list(lua, call.arguments)?);
        lua.scope(|scope| {
            let (host, entry_point) = converting(lua, 0, || {
                let host = scope.create_function_mut(move |lua, (args, protocol): (Table, _)| {
                    let count: usize = converting(lua, 0, || args.raw_get("n"))?;
                    call_host(lua, host, (1..=count).map(|index| args.raw_get(index)), protocol)
                })?;
                Ok((host, self.entry_points.raw_get::<Function>(entry_point)?))
            })?;
            entry_point.call((chunk, host, keys, arguments, name))
        })
    }
}

fn compile_guarded(lua: &Lua, text: &[u8], name: &str, environment: Table) -> mlua::Result<Function> {
    // The original comes first: its syntax errors are the ones to report, and the rewrite is sound only for valid Lua.
    let original = natives::compile(lua, text, name, environment.clone())?;
    keys::guard_assignments(text)
        .map_or(Ok(original), |guarded| natives::compile(lua, &guarded, name, environment))
}

fn create_natives(lua: &Lua, version: Version) -> mlua::Result<Table> {
    let native = natives::create(lua, version, compile_guarded)?;
    native.set("charge", lua.create_function(|_, fuel: f64| charge(fuel as usize))?)?;
    native.set("math", math::library(lua, version)?)?;
    native.set("bit", bit::binary_library(lua)?)?;
    native.set("cjson", json::library(lua)?)?;
    native.set("msgpack_pack", lua.create_function(msgpack::pack)?)?;
    let unpack = |lua: &Lua, args| msgpack::unpack(lua, args).map(|(offset, (values, _))| (values, offset));
    native.set("msgpack_unpack", lua.create_function(unpack)?)?;
    pack::register(lua, &native)?;
    strings::register(lua, &native)?;
    Ok(native)
}
