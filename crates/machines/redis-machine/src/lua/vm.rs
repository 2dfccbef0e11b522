//! One Lua interpreter with the sandbox installed.

use bytes::Bytes;
use mlua::state::{GcIncParams, GcMode};
use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};
use scoped_tls_hkt::scoped_thread_local;
use smallvec::SmallVec;
use state_machine::{Feature, Version};

use super::convert::{ELEMENT_FUEL, ReplyWriter, from_reply, to_argument, wrapped};
use super::meter::{
    Abort, BYTES_PER_FUEL, HOOK_INTERVAL, LOAD_FUEL, Mode, Run, abort, charge, converting, failure,
    fuel_left, note_reply, on_hook, overshooting, with_run,
};
use super::natives::{self, CHUNK_NAMES, OUT_OF_MEMORY, compile, message_of};
use crate::error::{Error, Result};
use crate::limits::{COMMAND_BYTES_MAX, FUNCTION_METADATA_BYTES_MAX};
use crate::number::Notation;
use crate::output::Output;
use crate::state;

/// The price of a command, besides its bytes.
const CALL_FUEL: usize = 50;

/// Any pause of the collector but Lua's default turns on the powers of `c/power.c`. The collector is stopped, so it has no other effect.
const PORTABLE_POWERS_PAUSE: i32 = 201;

/// What a command gave.
#[derive(Clone)]
pub(crate) struct HostReply {
    pub(crate) bytes: Vec<u8>,
    /// The price of the work that its reply does not show.
    pub(crate) fuel: u64,
}

/// What scripts call.
pub(crate) trait Host {
    /// Runs a command and returns its reply; `None` if the script has added more data than it may.
    fn call(&mut self, args: &[&[u8]], is_resp3: bool) -> Option<HostReply>;

    /// Whether the user may run a command; `None` if there is no such command.
    fn may_call(&self, args: &[&[u8]]) -> Option<bool>;
}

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

scoped_thread_local!(static mut HOST: for<'a> &'a mut (dyn Host + 'a));

/// What the used interpreter sets up once instead of for each run. A new interpreter goes without, because its allocations decide where
/// memory runs out. Both run the same Lua instructions, and charge the same.
struct Prepared {
    evaluate: Function,
    call: Function,
    /// Calls the current `HOST`.
    host: Function,
    /// The chunk that ran last, and its SHA-1.
    last_chunk: Option<(String, Function)>,
}

pub(super) struct Vm {
    pub(super) lua: Lua,
    mode: Mode,
    version: Version,
    sandbox: Table,
    prepared: Option<Prepared>,
    /// Compiled chunks, by SHA-1.
    chunks: Table,
    /// The size of their source texts.
    pub(super) compiled_bytes: usize,
    pub(super) is_reusable: bool,
}

impl Vm {
    pub(super) fn new(mode: Mode, version: Version) -> mlua::Result<Vm> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::default())?;
        lua.gc_stop();
        if !matches!(mode, Mode::Legacy) {
            // Turns on the hashing and metering of `build.rs`. No string exists yet that is long enough for its hash to change.
            lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().step_multiplier(0)));
        }
        if version.has(Feature::PortablePowers) {
            lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().pause(PORTABLE_POWERS_PAUSE)));
        }
        let native = natives::create(&lua, version)?;
        if matches!(mode, Mode::Detached(_)) {
            native.set("is_detached", true)?;
        }
        let additions = if matches!(mode, Mode::Legacy) { "" } else { include_str!("long_scripts.lua") };
        let mut text = [include_str!("sandbox.lua"), additions].concat();
        if version.has(Feature::Redis74Results) {
            natives::add_7_4(&lua, &native)?;
            text += include_str!("redis_7_4.lua");
        }
        text += include_str!("entry_points.lua");
        let sandbox = lua.load(text).set_name("=sandbox").call(native)?;
        Ok(Vm {
            mode,
            version,
            chunks: lua.create_table()?,
            lua,
            sandbox,
            prepared: None,
            compiled_bytes: 0,
            is_reusable: true,
        })
    }

    /// Makes it faster for many runs.
    pub(super) fn prepare(&mut self) -> mlua::Result<()> {
        let count_field = self.lua.create_string("n")?;
        let host = self.lua.create_function(move |lua, (args, protocol): (Table, _)| {
            HOST.with(|host| call_host(lua, host, &args, args.raw_get(&count_field)?, protocol))
        })?;
        let (evaluate, call) = (self.sandbox.raw_get("evaluate")?, self.sandbox.raw_get("call")?);
        self.prepared = Some(Prepared { evaluate, call, host, last_chunk: None });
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
            Ok(match vm.sandbox.raw_get::<Function>("register")?.call(chunk)? {
                (true, Value::Table(functions)) => Ok(describe_all(&functions)?),
                (_, error) => Err(raised(&error, vm.version)?),
            })
        })
    }

    pub(super) fn run(
        &mut self,
        call: Invocation<'_>,
        host: &mut dyn Host,
    ) -> std::result::Result<Output, Failure> {
        self.metered(call.source, self.mode.fuel(), call.seed, |vm, chunk| {
            let lua = &vm.lua;
            let (is_ok, value) = match &vm.prepared {
                Some(prepared) => prepared.enter(lua, chunk, call, host)?,
                None => vm.enter(chunk, call, host)?,
            };
            if !is_ok {
                return Ok(Err(raised(&value, vm.version)?));
            }
            let write = |has_booleans| {
                let mut out = Output::new(call.is_resp3);
                out.notation = Notation::of(vm.version);
                ReplyWriter { lua, out: &mut out, has_booleans }.write(&value, 0)?;
                Ok(Ok(out))
            };
            // Asking for the protocol may run the hook once, so it is skipped only where that charge could not end the script.
            if vm.prepared.is_some()
                && !value.is_table()
                && !value.is_boolean()
                && fuel_left(lua)? > u64::from(HOOK_INTERVAL) + ELEMENT_FUEL as u64
            {
                return write(false);
            }
            // Reading the result allocates only the names of a few fields.
            converting(lua, 0, || write(vm.sandbox.raw_get::<Function>("protocol")?.call::<u8>(())? == 3))
        })
    }

    /// Calls a script or function. Returns whether it succeeded, and its result or error.
    fn enter(
        &self,
        chunk: Function,
        call: Invocation<'_>,
        host: &mut dyn Host,
    ) -> mlua::Result<(bool, Value)> {
        let lua = &self.lua;
        let (entry_point, name) = match call.entry {
            Entry::Script => ("evaluate", None),
            Entry::Function(name) => ("call", Some(name)),
        };
        let (keys, arguments) = (list(lua, call.keys)?, list(lua, call.arguments)?);
        lua.scope(|scope| {
            let (host, entry_point) = converting(lua, 0, || {
                let host = scope.create_function_mut(move |lua, (args, protocol): (Table, _)| {
                    call_host(lua, host, &args, converting(lua, 0, || args.raw_get("n"))?, protocol)
                })?;
                Ok((host, self.sandbox.raw_get::<Function>(entry_point)?))
            })?;
            entry_point.call((chunk, host, keys, arguments, name))
        })
    }

    /// Compiles `source` if need be, and does `work` with it under a new budget.
    fn metered<T>(
        &mut self,
        source: Source<'_>,
        fuel: u64,
        seed: u64,
        work: impl FnOnce(&Vm, Function) -> mlua::Result<Result<T>>,
    ) -> std::result::Result<T, Failure> {
        self.lua.set_app_data(Run::new(self.mode.clone(), self.version, fuel, seed));
        let result = self.chunk(source).and_then(|chunk| {
            // Setting the hook also restarts its count.
            let triggers = HookTriggers::new().every_nth_instruction(HOOK_INTERVAL);
            self.lua.set_global_hook(triggers, |lua, _| on_hook(lua).map(|()| VmState::Continue))?;
            work(self, chunk)
        });
        let run = self.lua.remove_app_data::<Run>();
        let is_out_of_memory = result.as_ref().is_err_and(|error| message_of(error) == OUT_OF_MEMORY);
        let aborted = run.as_ref().and_then(|run| run.abort).or(is_out_of_memory.then_some(Abort::Memory));
        self.is_reusable &= aborted.is_none() && !run.is_some_and(|run| run.has_overflowed);
        match (aborted, result) {
            (Some(reason), _) => Err(Failure::Aborted(reason)),
            (None, Ok(result)) => result.map_err(Failure::Raised),
            (None, Err(mlua::Error::SyntaxError { message, .. })) => Err(Failure::Compile(message)),
            (None, Err(error)) => Err(Failure::Raised(Error::new(message_of(&error)))),
        }
    }

    fn chunk(&mut self, source: Source<'_>) -> mlua::Result<Function> {
        if let Some(Prepared { last_chunk, .. }) = &mut self.prepared {
            if last_chunk.as_ref().is_none_or(|(sha, _)| sha != source.sha) {
                let chunk: Option<Function> = overshooting(&self.lua, || self.chunks.raw_get(source.sha))?;
                *last_chunk = chunk.map(|chunk| (source.sha.to_owned(), chunk));
            }
            if let Some((_, chunk)) = last_chunk {
                return Ok(chunk.clone());
            }
        } else if let Some(chunk) = self.chunks.raw_get(source.sha)? {
            return Ok(chunk);
        }
        let name = CHUNK_NAMES[usize::from(source.is_library)];
        let chunk = compile(&self.lua, source.text, name, self.sandbox.raw_get("environment")?)?;
        self.chunks.raw_set(source.sha, &chunk)?;
        // A short script counts as more, so that an interpreter keeps about a thousand at most.
        self.compiled_bytes += source.text.len().max(4 << 10);
        Ok(chunk)
    }
}

impl Prepared {
    /// As [`Vm::enter`].
    fn enter(
        &self,
        lua: &Lua,
        chunk: Function,
        call: Invocation<'_>,
        host: &mut dyn Host,
    ) -> mlua::Result<(bool, Value)> {
        let (entry_point, name) = match call.entry {
            Entry::Script => (&self.evaluate, None),
            Entry::Function(name) => (&self.call, Some(name)),
        };
        let list = |items: &[&[u8]]| lua.create_sequence_from(items.iter().map(LuaString::wrap));
        let len = call.keys.iter().chain(call.arguments).map(|item| 1 + item.len()).sum();
        let (keys, arguments) = converting(lua, len, || Ok((list(call.keys)?, list(call.arguments)?)))?;
        HOST.set(host, || entry_point.call((chunk, &self.host, keys, arguments, name)))
    }
}

fn list(lua: &Lua, items: &[&[u8]]) -> mlua::Result<Table> {
    converting(lua, items.iter().map(|item| 1 + item.len()).sum(), || {
        let table = lua.create_table_with_capacity(items.len(), 0)?;
        (1..).zip(items).try_for_each(|(index, item)| table.raw_seti(index, lua.create_string(item)?))?;
        Ok(table)
    })
}

/// The error reply for a value that a script raised.
fn raised(value: &Value, version: Version) -> mlua::Result<Error> {
    Ok(match value {
        Value::Table(table) => match table.raw_get("err")? {
            Value::String(text) => Error(text.to_string_lossy().into()),
            _ => Error::new("unknown error"),
        },
        other => Error::new(
            to_argument(other, Notation::of(version))
                .map_or("unknown error".into(), |text| String::from_utf8_lossy(&text).into_owned()),
        ),
    })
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

/// Runs a command, and returns its reply and whether that is an error. Without a protocol, it only checks the user's rights.
fn call_host(
    lua: &Lua,
    host: &mut dyn Host,
    args: &Table,
    count: usize,
    protocol: Option<u8>,
) -> mlua::Result<(Value, bool)> {
    let refuse = |message: &str| Ok((wrapped(lua, "err", message)?, true));
    let (mut buffer, mut spans) = (SmallVec::<u8, 256>::new(), SmallVec::<_, 16>::new());
    // The arguments are paid for together, before anything else happens. That ends a script exactly where paying for each would.
    let mut fuel = 0;
    for index in 1..=count {
        let start = buffer.len();
        match args.raw_get(index)? {
            Value::String(text) => buffer.extend_from_slice_copy(&text.as_bytes()),
            other => match to_argument(&other, with_run(lua, |run| Notation::of(run.version))?) {
                Some(number) => buffer.extend_from_slice_copy(&number),
                None => {
                    if fuel > 0 {
                        charge(lua, fuel)?;
                    }
                    return refuse("ERR Lua redis lib command arguments must be strings or integers");
                }
            },
        }
        fuel += 1 + (buffer.len() - start) / BYTES_PER_FUEL;
        if buffer.len() > COMMAND_BYTES_MAX {
            charge(lua, fuel)?;
            return refuse("ERR the command exceeds proto-max-bulk-len");
        }
        spans.push(start..buffer.len());
    }
    let args: SmallVec<&[u8], 16> = spans.iter().map(|span| &buffer[span.clone()]).collect();
    if args.is_empty() {
        return refuse("ERR Please specify at least one argument for this redis lib call");
    }
    let Some(protocol) = protocol else {
        charge(lua, fuel)?;
        let is_allowed =
            host.may_call(&args).ok_or_else(|| failure("Invalid command passed to redis.acl_check_cmd()"))?;
        return Ok((Value::Boolean(is_allowed), false));
    };
    charge(lua, fuel + CALL_FUEL)?;
    let Some(reply) = host.call(&args, protocol == 3) else { return abort(lua, Abort::DataGrowth) };
    let HostReply { bytes, fuel } = reply;
    note_reply(lua, bytes.len())?;
    charge(lua, bytes.len() * 4 / BYTES_PER_FUEL + fuel as usize)?;
    let convert = || from_reply(lua, &mut &bytes[..]);
    // An integer takes none of the interpreter's memory.
    let value = if bytes.starts_with(b":") { convert() } else { converting(lua, bytes.len(), convert) };
    Ok((value?, bytes.starts_with(b"-")))
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn a_prepared_interpreter_runs_out_of_fuel_exactly_where_a_new_one_does() {
        let mut vms = [(); 2].map(|()| Vm::new(Mode::Inline, Version::SUPPORTED).unwrap());
        vms[0].prepare().unwrap();
        let source = Source {
            sha: "a",
            text: b"for _ = 1, ARGV[1] do end return redis.call('incr', KEYS[1])",
            is_library: false,
        };
        let spare_fuel: Vec<u64> = (0..512).collect();
        // The loop moves the hook over every instruction after it.
        for turns in (0..HOOK_INTERVAL).map(|turns| turns.to_string()) {
            let call = Invocation {
                source,
                entry: Entry::Script,
                keys: &[b"k"],
                arguments: &[turns.as_bytes()],
                seed: 0,
                is_resp3: false,
            };
            let [prepared, new] = vms.each_mut().map(|vm| {
                spare_fuel
                    .partition_point(|spare| vm.run(call, &mut Priced(Mode::Inline.fuel() - spare)).is_err())
            });
            assert_eq!(prepared, new, "{turns} turns");
            assert!((CALL_FUEL..spare_fuel.len()).contains(&new));
        }
    }
}
