//! One Lua interpreter with the sandbox installed.

use bytes::Bytes;
use mlua::state::{GcIncParams, GcMode};
use mlua::{Function, Lua, LuaOptions, LuaString, StdLib, Table, Value};
use state_machine::Version;
use types::Rng;

use super::convert::raised;
use super::host::Host;
use super::meter::{Abort, LOAD_FUEL, Mode, Run, failure, overshooting, start_counting};
use super::natives::{OUT_OF_MEMORY, message_of};
use super::{legacy, sandbox};
use crate::error::{Error, Result};
use crate::limits::FUNCTION_METADATA_BYTES_MAX;
use crate::output::Output;
use crate::state;

/// A script or a library.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub(crate) sha: &'a str,
    /// Without its `#!` line.
    pub(crate) text: &'a [u8],
    pub(crate) is_library: bool,
}

/// What to run of a [`Source`].
#[derive(Clone, Copy)]
pub(crate) enum Entry<'a> {
    Script,
    Function(&'a str),
}

#[derive(Clone, Copy)]
pub(crate) struct Invocation<'a> {
    pub(crate) source: Source<'a>,
    pub(crate) entry: Entry<'a>,
    pub(crate) keys: &'a [&'a [u8]],
    pub(crate) arguments: &'a [&'a [u8]],
    pub(crate) seed: u64,
    pub(crate) is_resp3: bool,
}

/// Why a run gave no result.
pub(super) enum Failure {
    Compile(String),
    /// The script raised this error reply.
    Raised(Error),
    Aborted(Abort),
}

enum Sandbox {
    Current(sandbox::Sandbox),
    Legacy(legacy::Sandbox),
}

pub(super) struct Vm {
    pub(super) lua: Lua,
    mode: Mode,
    version: Version,
    sandbox: Sandbox,
    memory_limit: usize,
    /// Compiled chunks, by SHA-1.
    chunks: Table,
    /// The size of their source texts.
    pub(super) compiled_bytes: usize,
    pub(super) is_reusable: bool,
    /// The last run has used `math.random`.
    pub(super) has_drawn: bool,
}

impl Vm {
    pub(super) fn new(mode: Mode, version: Version) -> mlua::Result<Vm> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::default())?;
        lua.gc_stop();
        if !matches!(mode, Mode::Legacy) {
            // Turns on the hashing and metering of `build.rs`. No string exists yet that is long enough for its hash to change.
            lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().step_multiplier(0)));
        }
        let sandbox = if mode.has_direct_calls(version) {
            Sandbox::Current(sandbox::Sandbox::new(&lua, version)?)
        } else {
            Sandbox::Legacy(legacy::Sandbox::new(&lua, &mode, version)?)
        };
        Ok(Vm {
            mode,
            version,
            chunks: lua.create_table()?,
            lua,
            sandbox,
            memory_limit: usize::MAX,
            compiled_bytes: 0,
            is_reusable: true,
            has_drawn: false,
        })
    }

    pub(super) fn limit_memory(&mut self, bytes: usize) {
        self.memory_limit = bytes;
        self.lua.set_memory_limit(bytes).expect("the interpreter uses mlua's allocator");
    }

    /// The memory of the libraries that stay registered until the next collection.
    pub(super) fn library_bytes(&self) -> usize {
        match &self.sandbox {
            Sandbox::Current(sandbox) => sandbox.library_bytes,
            Sandbox::Legacy(_) => 0,
        }
    }

    /// Collects all garbage between two runs. It leaves the interpreter without a memory limit.
    pub(super) fn collect(&mut self) -> mlua::Result<()> {
        self.lua.set_memory_limit(0)?;
        if let Sandbox::Current(sandbox) = &mut self.sandbox {
            sandbox.forget_libraries(&self.lua)?;
        }
        self.lua.gc_collect()?;
        self.lua.gc_stop();
        Ok(())
    }

    pub(super) fn check_syntax(&mut self, source: Source<'_>) -> std::result::Result<(), Failure> {
        self.metered(source, LOAD_FUEL, 0, |_, _| Ok(Ok(())))
    }

    /// Runs a library's top level, and returns the functions that it registers.
    pub(super) fn register(
        &mut self,
        source: Source<'_>,
    ) -> std::result::Result<Vec<state::Function>, Failure> {
        self.metered(source, LOAD_FUEL, 0, |vm, chunk| {
            let outcome = match &vm.sandbox {
                Sandbox::Current(sandbox) => sandbox.describe(chunk)?,
                Sandbox::Legacy(sandbox) => sandbox.describe(chunk)?,
            };
            Ok(match outcome {
                (true, Value::Table(functions)) => Ok(describe_all(&functions)?),
                (_, error) => Err(raised(&error)?),
            })
        })
    }

    pub(super) fn run(
        &mut self,
        call: Invocation<'_>,
        host: &mut dyn Host,
    ) -> std::result::Result<Output, Failure> {
        self.metered(call.source, self.mode.fuel(), call.seed, |vm, chunk| match &mut vm.sandbox {
            Sandbox::Current(sandbox) => sandbox.run(&vm.lua, chunk, call, host),
            Sandbox::Legacy(sandbox) => sandbox.run(&vm.lua, chunk, call, host),
        })
    }

    /// Compiles `source` if need be, and does `work` with it under a new budget.
    fn metered<T>(
        &mut self,
        source: Source<'_>,
        fuel: u64,
        seed: u64,
        work: impl FnOnce(&mut Vm, Function) -> mlua::Result<Result<T>>,
    ) -> std::result::Result<T, Failure> {
        let mut run = Run::new(self.mode.clone(), self.version, self.memory_limit, fuel, seed);
        let result = run.enter(|| {
            let chunk = self.chunk(source)?;
            start_counting(&self.lua)?;
            work(self, chunk)
        });
        let is_out_of_memory = result.as_ref().is_err_and(|error| message_of(error) == OUT_OF_MEMORY);
        let aborted = run.abort.or(is_out_of_memory.then_some(Abort::Memory));
        self.has_drawn = run.rng != Rng::new(seed);
        self.is_reusable &= aborted.is_none() && !run.has_overflowed;
        match (aborted, result) {
            (Some(reason), _) => Err(Failure::Aborted(reason)),
            (None, Ok(result)) => result.map_err(Failure::Raised),
            (None, Err(mlua::Error::SyntaxError { message, .. })) => Err(Failure::Compile(message)),
            (None, Err(error)) => Err(Failure::Raised(Error::new(message_of(&error)))),
        }
    }

    fn chunk(&mut self, source: Source<'_>) -> mlua::Result<Function> {
        let look_up = || self.chunks.raw_get::<Option<Function>>(source.sha);
        let known = match &self.sandbox {
            Sandbox::Current(_) => overshooting(&self.lua, look_up)?,
            Sandbox::Legacy(_) => look_up()?,
        };
        if let Some(chunk) = known {
            return Ok(chunk);
        }
        let chunk = match &self.sandbox {
            Sandbox::Current(sandbox) => sandbox.compile(&self.lua, source)?,
            Sandbox::Legacy(sandbox) => sandbox.compile(&self.lua, source)?,
        };
        self.chunks.raw_set(source.sha, &chunk)?;
        // A short script counts as more, so that an interpreter keeps about a thousand at most.
        self.compiled_bytes += source.text.len().max(4 << 10);
        Ok(chunk)
    }
}

/// Copies the registered functions' metadata. One long Lua string can stand for all of it, so the copies are counted as they are made.
fn describe_all(entries: &Table) -> mlua::Result<Vec<state::Function>> {
    let mut bytes_left = FUNCTION_METADATA_BYTES_MAX;
    let mut copy = |text: Option<&LuaString>| {
        let text = text.map(LuaString::as_bytes);
        let text = text.as_deref().unwrap_or_default();
        let too_much = || failure("the names, descriptions and flags of a library's functions exceed 1 MiB");
        bytes_left = bytes_left.checked_sub(size_of::<u64>() + text.len()).ok_or_else(too_much)?;
        mlua::Result::Ok(String::from_utf8_lossy(text).into_owned())
    };
    let mut functions = Vec::new();
    for entry in entries.sequence_values::<Table>() {
        let entry = entry?;
        let (description, flags) =
            (entry.raw_get::<Option<LuaString>>("description")?, entry.raw_get::<Option<Table>>("flags")?);
        let flags = flags.iter().flat_map(Table::sequence_values::<Value>);
        functions.push(state::Function {
            name: copy(Some(&entry.raw_get("name")?))?,
            description: description.map(|text| copy(Some(&text)).map(Bytes::from)).transpose()?,
            flags: flags.map(|flag| copy(flag?.as_string())).collect::<mlua::Result<_>>()?,
        });
    }
    Ok(functions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lua::host::{CALL_FUEL, HostReply};
    use crate::lua::meter::HOOK_INTERVAL;

    #[test]
    fn a_registered_library_runs_out_of_fuel_exactly_where_a_new_one_does() {
        const LIBRARY: &str = "for _ = 1, 400 do end
            redis.register_function('f', function(_, args) for _ = 1, args[1] do end return redis.call('incr', 'k') end)";
        let mut vm = new_vm();
        let spare_fuel: Vec<u64> = (0..1024).collect();
        // The loop moves the hook over every instruction after it.
        for turns in (0..HOOK_INTERVAL).step_by(5).map(|turns| turns.to_string()) {
            let arguments = [turns.as_bytes()];
            let call = function_call(LIBRARY, &arguments);
            let [registered, new] = [true, false].map(|is_registered| {
                spare_fuel.partition_point(|spare| {
                    vm.collect().unwrap();
                    if is_registered {
                        assert!(vm.run(call, &mut Priced(0)).is_ok());
                    }
                    vm.run(call, &mut Priced(Mode::Inline.fuel() - spare)).is_err()
                })
            });
            assert_eq!(registered, new, "{turns} turns");
            assert!((CALL_FUEL + 300..spare_fuel.len()).contains(&new));
        }
    }

    #[test]
    fn a_call_allocates_nothing_for_the_other_functions_of_its_library() {
        let [small, large] = [1, 300].map(|count| {
            let library = format!(
                "local limits = {{5}} for i = 2, {count} do redis.register_function('f' .. i, function() end) end
                redis.register_function('f', function() local own = {{}} own.limit = limits[1] return own.limit end)"
            );
            allocated_by_second_run(function_call(&library, &[]))
        });
        assert_eq!(small, large);
    }

    #[test]
    fn library_functions_leave_no_garbage_but_their_results() {
        for call in [
            "text:find('b:', 1, true)",
            "text:match('^(%a+):')",
            "text:gsub('%d', '')",
            "bit.bxor(bit.band(1, 2, 3), 4)",
            "redis.call('incrby', text, 1)",
            "redis.pcall('incr', text)",
            "struct.unpack('>Hs', struct.pack('>Hs', 1, text))",
            "cmsgpack.unpack(cmsgpack.pack(1, text))",
            "cjson.decode(cjson.encode(text))",
        ] {
            let [once, often] = [1, 100].map(|count| {
                let script = format!("local text = 'job:1' for _ = 1, {count} do {call} end");
                let source = Source { sha: "a", text: script.as_bytes(), is_library: false };
                allocated_by_second_run(Invocation { source, entry: Entry::Script, ..function_call("", &[]) })
            });
            assert_eq!(once, often, "{call}");
        }
    }

    /// Answers every command with 1, at this price.
    struct Priced(u64);

    impl Host for Priced {
        fn call(&mut self, _: &[&[u8]], _: bool) -> Option<HostReply> {
            Some(HostReply { bytes: b":1\r\n".to_vec(), fuel: self.0 })
        }

        fn may_call(&self, _: &[&[u8]]) -> Option<bool> {
            None
        }
    }

    fn new_vm() -> Vm {
        let mut vm = Vm::new(Mode::Inline, Version::SUPPORTED).unwrap();
        vm.limit_memory(Mode::Inline.memory_max());
        vm
    }

    /// A call of the function `f`.
    fn function_call<'a>(library: &'a str, arguments: &'a [&'a [u8]]) -> Invocation<'a> {
        let source = Source { sha: "a", text: library.as_bytes(), is_library: true };
        Invocation { source, entry: Entry::Function("f"), keys: &[], arguments, seed: 0, is_resp3: false }
    }

    fn allocated_by_second_run(call: Invocation<'_>) -> usize {
        let mut vm = new_vm();
        let [first, second] = [(); 2].map(|()| {
            assert!(vm.run(call, &mut Priced(0)).is_ok());
            vm.lua.used_memory()
        });
        second - first
    }
}
