//! The limits of one run: instructions and memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mlua::debug::DebugEvent;
use mlua::{HookTriggers, Lua, LuaString, VmState};
use scoped_tls_hkt::scoped_thread_local;
use state_machine::{Feature, Version};
use types::Rng;

/// The budget of a script in the log, in Lua instructions. Work in libraries and commands is charged in the same unit.
const INLINE_FUEL: u64 = 500_000;

/// The memory of a script in the log: of its interpreter, and of each buffer outside of that.
const INLINE_MEMORY_MAX: usize = 48 << 20;
const INLINE_BUFFER_MAX: usize = 4 << 20;

/// Outside the log, the budget of a single library call, which cannot be interrupted.
const DETACHED_CALL_FUEL: u64 = 2_000_000_000;

/// The budget of a library's top level, which only registers functions.
pub(super) const LOAD_FUEL: u64 = 5_000_000;

pub(crate) const MEMORY_MAX: usize = 256 << 20;

/// The budget is checked after this many instructions.
pub(super) const HOOK_INTERVAL: u32 = 128;

/// Bytes that are copied or scanned for the price of one instruction.
pub(super) const BYTES_PER_FUEL: usize = 32;

/// Garbage is collected only in full and only at the hook, so that memory runs out at the same instruction on every replica.
const FIRST_COLLECTION_BYTES: usize = 64 << 20;
const COLLECTION_STEP_BYTES: usize = 32 << 20;

/// The most replies that a first attempt records, and what each takes besides its bytes.
const RECORDING_BYTES_MAX: usize = 8 << 20;
const RECORD_SIZE: usize = 64;

/// The legacy sandbox lifts the memory limit only for conversions up to this size.
const SMALL_CONVERSION_BYTES: usize = 64 << 10;

/// While the memory limit is lifted, it is checked after about this many bytes, with a guess for what a value takes besides its text.
const UNCHECKED_BYTES_MAX: usize = 256 << 10;
const VALUE_SIZE: usize = 64;

// Library functions ask for it at every element, and `mlua`'s application data would cost a hash lookup each time.
scoped_thread_local!(static mut RUN: Run);

/// Where scripts run, which decides their limits.
#[derive(Clone, Debug, Default)]
pub(crate) enum Mode {
    /// In the log, without `Feature::LongScripts`.
    #[default]
    Legacy,
    /// In the log, on every replica.
    Inline,
    /// On one replica's copy of the state, until the flag is set.
    Detached(Arc<AtomicBool>),
}

impl Mode {
    pub(super) fn fuel(&self) -> u64 {
        match self {
            Mode::Legacy => crate::legacy::SCRIPT_FUEL,
            Mode::Inline => INLINE_FUEL,
            Mode::Detached(_) => DETACHED_CALL_FUEL,
        }
    }

    /// Whether scripts run in the current sandbox, and not in the legacy one.
    pub(super) fn has_direct_calls(&self, version: Version) -> bool {
        version.has(Feature::DirectLuaCalls) && !matches!(self, Mode::Legacy)
    }

    pub(super) fn memory_max(&self) -> usize {
        if matches!(self, Mode::Inline) { INLINE_MEMORY_MAX } else { MEMORY_MAX }
    }
}

/// Why a script was ended. It cannot catch this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Abort {
    Instructions,
    Memory,
    DataGrowth,
}

/// Marks the used interpreter, where running out of memory means starting again in a new one.
pub(super) struct FirstAttempt;

/// The state of one run. Nothing in it outlives the run.
pub(super) struct Run {
    mode: Mode,
    pub(super) version: Version,
    /// False in the legacy sandbox.
    has_direct_calls: bool,
    memory_limit: usize,
    /// What conversions have allocated since [`reserve`] last checked the limit.
    unchecked_bytes: usize,
    fuel: u64,
    pub(super) fuel_spent: u64,
    next_collection: usize,
    /// The buffers of the library calls that are waiting for a callback.
    suspended_bytes: usize,
    pub(super) abort: Option<Abort>,
    /// After a stack overflow Lua's recursion limit differs, so the interpreter must not be used again.
    pub(super) has_overflowed: bool,
    /// The memory that a recording of the commands' replies takes.
    recorded_bytes: usize,
    pub(super) rng: Rng,
    pub(super) json: JsonSettings,
}

/// What `cjson`'s functions configure.
#[derive(Clone, Copy)]
pub(super) struct JsonSettings {
    pub(super) encode_depth_max: usize,
    pub(super) decode_depth_max: usize,
    pub(super) precision: usize,
    pub(super) encodes_invalid_numbers: bool,
    pub(super) converts_sparse_arrays: bool,
}

/// How deep tables may be nested when they are converted. It keeps the recursion well within a thread's stack.
pub(super) const DEPTH_MAX: usize = 128;

impl Run {
    pub(super) fn new(mode: Mode, version: Version, memory_limit: usize, fuel: u64, seed: u64) -> Run {
        let json = JsonSettings {
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            precision: 14,
            encodes_invalid_numbers: false,
            converts_sparse_arrays: false,
        };
        Run {
            has_direct_calls: mode.has_direct_calls(version),
            mode,
            version,
            memory_limit,
            unchecked_bytes: 0,
            suspended_bytes: 0,
            fuel,
            fuel_spent: 0,
            next_collection: FIRST_COLLECTION_BYTES,
            abort: None,
            has_overflowed: false,
            recorded_bytes: 0,
            rng: Rng::new(seed),
            json,
        }
    }

    /// Makes this the current run while `work` is done. Lua code runs at no other time, once the sandbox is built.
    pub(super) fn enter<T>(&mut self, work: impl FnOnce() -> T) -> T {
        RUN.set(self, work)
    }
}

#[inline]
pub(super) fn with_run<T>(work: impl FnOnce(&mut Run) -> T) -> T {
    RUN.with(work)
}

pub(super) fn failure(message: impl std::fmt::Display) -> mlua::Error {
    mlua::Error::runtime(message)
}

#[cold]
pub(super) fn abort<T>(reason: Abort) -> mlua::Result<T> {
    with_run(|run| run.abort = run.abort.or(Some(reason)));
    Err(failure("the script was ended"))
}

pub(super) fn fuel_left() -> u64 {
    with_run(|run| run.fuel)
}

/// Takes `fuel` from the budget. Fails if it is used up, or the script has been ended.
#[inline]
pub(super) fn charge(fuel: usize) -> mlua::Result<()> {
    let may_go_on = with_run(|run| {
        run.fuel_spent = run.fuel_spent.saturating_add(fuel as u64);
        if let Mode::Detached(is_stopped) = &run.mode {
            return (fuel as u64) < run.fuel && run.abort.is_none() && !is_stopped.load(Ordering::Relaxed);
        }
        run.fuel = run.fuel.saturating_sub(fuel as u64);
        run.fuel > 0 && run.abort.is_none()
    });
    if may_go_on { Ok(()) } else { abort(Abort::Instructions) }
}

/// Fails if there is no room for a buffer outside of Lua.
#[inline]
pub(super) fn check_buffer(lua: &Lua, len: usize) -> mlua::Result<()> {
    let fits = with_run(|run| match run.mode {
        Mode::Legacy => len <= MEMORY_MAX,
        Mode::Inline => len <= INLINE_BUFFER_MAX,
        Mode::Detached(_) => len + run.suspended_bytes + lua.used_memory() <= MEMORY_MAX,
    });
    if fits { Ok(()) } else { abort(Abort::Memory) }
}

/// Converts `len` bytes to or from Lua values, with the memory limit lifted. `convert` calls [`reserve`] for each value that it creates.
pub(super) fn converting<T>(
    lua: &Lua,
    len: usize,
    convert: impl FnOnce() -> mlua::Result<T>,
) -> mlua::Result<T> {
    if has_direct_calls() || (len <= SMALL_CONVERSION_BYTES && !is_legacy()) {
        return overshooting(lua, convert);
    }
    convert()
}

/// Checks the memory limit only after `convert`. Under a limit, `mlua` wraps each of its steps in a protected call, which takes several
/// times as long and leaves garbage.
pub(super) fn overshooting<T>(lua: &Lua, convert: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    let limit = lua.set_memory_limit(0)?;
    let result = convert();
    lua.set_memory_limit(limit)?;
    if limit > 0 && lua.used_memory() > limit { abort(Abort::Memory) } else { result }
}

/// Comes before a conversion creates a value with `len` bytes of its own. It keeps the conversion near the lifted memory limit.
#[inline]
pub(super) fn reserve(lua: &Lua, len: usize) -> mlua::Result<()> {
    let fits = with_run(|run| {
        run.unchecked_bytes += VALUE_SIZE + len;
        if run.unchecked_bytes < UNCHECKED_BYTES_MAX || !run.has_direct_calls {
            return true;
        }
        run.unchecked_bytes = 0;
        lua.used_memory() + len <= run.memory_limit
    });
    if fits { Ok(()) } else { abort(Abort::Memory) }
}

/// Creates a string in a conversion.
#[inline]
pub(super) fn reserved_string(lua: &Lua, text: &[u8]) -> mlua::Result<LuaString> {
    reserve(lua, text.len())?;
    lua.create_string(text)
}

/// Creates a string that a library function returns.
pub(super) fn result_string(lua: &Lua, text: &[u8]) -> mlua::Result<LuaString> {
    if has_direct_calls() {
        overshooting(lua, || reserved_string(lua, text))
    } else {
        lua.create_string(text)
    }
}

pub(super) fn is_legacy() -> bool {
    with_run(|run| matches!(run.mode, Mode::Legacy))
}

pub(super) fn has_direct_calls() -> bool {
    with_run(|run| run.has_direct_calls)
}

/// Counts a buffer of `len` bytes while `callback` runs.
pub(super) fn holding<T>(len: usize, callback: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    with_run(|run| run.suspended_bytes += len);
    let result = callback();
    with_run(|run| run.suspended_bytes -= len);
    result
}

/// Fails if the reply that a script is building has no room to grow beyond `len`.
pub(super) fn check_reply(lua: &Lua, len: usize) -> mlua::Result<()> {
    if len <= INLINE_BUFFER_MAX || is_legacy() {
        return Ok(());
    }
    check_buffer(lua, len)
}

/// Accounts for a command's reply. A first attempt is recorded, so it ends when the recording gets long.
pub(super) fn note_reply(lua: &Lua, len: usize) -> mlua::Result<()> {
    let recorded_bytes = with_run(|run| {
        run.recorded_bytes += RECORD_SIZE + len;
        run.recorded_bytes
    });
    if recorded_bytes > RECORDING_BYTES_MAX && lua.app_data_ref::<FirstAttempt>().is_some() {
        return abort(Abort::Memory);
    }
    Ok(())
}

/// Sets the hook, which also restarts its count of instructions.
pub(super) fn start_counting(lua: &Lua) -> mlua::Result<()> {
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(HOOK_INTERVAL), |lua, debug| {
        match debug.event() {
            DebugEvent::Line => on_address_key()?,
            _ => on_count(lua)?,
        }
        Ok(VmState::Continue)
    })
}

/// A table, function or coroutine is about to become a table's key (`c/sandbox.h`).
///
/// Lua hashes it by its address. That decides where the table's other keys go and when it is resized, which would show in the order of
/// `next`, in `#` and in the memory used. So the script must leave the log, and run on only one replica.
fn on_address_key() -> mlua::Result<()> {
    if with_run(|run| matches!(run.mode, Mode::Detached(_))) { Ok(()) } else { abort(Abort::Instructions) }
}

fn on_count(lua: &Lua) -> mlua::Result<()> {
    let used = lua.used_memory();
    if used >= FIRST_COLLECTION_BYTES / 2 && used >= with_run(|run| run.next_collection) {
        lua.gc_collect()?;
        lua.gc_stop();
        let next_collection = lua.used_memory() + COLLECTION_STEP_BYTES;
        with_run(|run| run.next_collection = next_collection);
        charge(used / BYTES_PER_FUEL)?;
    }
    charge(HOOK_INTERVAL as usize)
}
