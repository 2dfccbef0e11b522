//! The limits of one run: instructions and memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mlua::Lua;
use state_machine::Version;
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

const SMALL_CONVERSION_BYTES: usize = 64 << 10;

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
    pub(super) fn new(mode: Mode, version: Version, fuel: u64, seed: u64) -> Run {
        let json = JsonSettings {
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            precision: 14,
            encodes_invalid_numbers: false,
            converts_sparse_arrays: false,
        };
        Run {
            mode,
            version,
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
}

pub(super) fn with_run<T>(lua: &Lua, work: impl FnOnce(&mut Run) -> T) -> mlua::Result<T> {
    lua.app_data_mut::<Run>().map(|mut run| work(&mut run)).ok_or_else(|| failure("no script is running"))
}

pub(super) fn failure(message: impl std::fmt::Display) -> mlua::Error {
    mlua::Error::runtime(message)
}

pub(super) fn abort<T>(lua: &Lua, reason: Abort) -> mlua::Result<T> {
    with_run(lua, |run| run.abort = run.abort.or(Some(reason)))?;
    Err(failure("the script was ended"))
}

pub(super) fn fuel_left(lua: &Lua) -> mlua::Result<u64> {
    with_run(lua, |run| run.fuel)
}

/// Takes `fuel` from the budget. Fails if it is used up, or the script has been ended.
pub(super) fn charge(lua: &Lua, fuel: usize) -> mlua::Result<()> {
    let may_go_on = with_run(lua, |run| {
        run.fuel_spent = run.fuel_spent.saturating_add(fuel as u64);
        if let Mode::Detached(is_stopped) = &run.mode {
            return (fuel as u64) < run.fuel && run.abort.is_none() && !is_stopped.load(Ordering::Relaxed);
        }
        run.fuel = run.fuel.saturating_sub(fuel as u64);
        run.fuel > 0 && run.abort.is_none()
    })?;
    if may_go_on { Ok(()) } else { abort(lua, Abort::Instructions) }
}

/// Fails if there is no room for a buffer outside of Lua.
pub(super) fn check_buffer(lua: &Lua, len: usize) -> mlua::Result<()> {
    let fits = with_run(lua, |run| match run.mode {
        Mode::Legacy => len <= MEMORY_MAX,
        Mode::Inline => len <= INLINE_BUFFER_MAX,
        Mode::Detached(_) => len + run.suspended_bytes + lua.used_memory() <= MEMORY_MAX,
    })?;
    if fits { Ok(()) } else { abort(lua, Abort::Memory) }
}

/// Converts `len` bytes to or from Lua values. A small conversion may overshoot the memory limit: under a limit, `mlua` wraps each of its
/// steps in a protected call, which makes most of a short script's garbage.
pub(super) fn converting<T>(
    lua: &Lua,
    len: usize,
    convert: impl FnOnce() -> mlua::Result<T>,
) -> mlua::Result<T> {
    if len > SMALL_CONVERSION_BYTES || is_legacy(lua)? {
        return convert();
    }
    overshooting(lua, convert)
}

/// Checks the memory limit only after `convert`.
pub(super) fn overshooting<T>(lua: &Lua, convert: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    let limit = lua.set_memory_limit(0)?;
    let result = convert();
    lua.set_memory_limit(limit)?;
    if limit > 0 && lua.used_memory() > limit { abort(lua, Abort::Memory) } else { result }
}

pub(super) fn is_legacy(lua: &Lua) -> mlua::Result<bool> {
    with_run(lua, |run| matches!(run.mode, Mode::Legacy))
}

/// Counts a buffer of `len` bytes while `callback` runs.
pub(super) fn holding<T>(
    lua: &Lua,
    len: usize,
    callback: impl FnOnce() -> mlua::Result<T>,
) -> mlua::Result<T> {
    with_run(lua, |run| run.suspended_bytes += len)?;
    let result = callback();
    with_run(lua, |run| run.suspended_bytes -= len)?;
    result
}

/// Fails if the reply that a script is building has no room to grow beyond `len`.
pub(super) fn check_reply(lua: &Lua, len: usize) -> mlua::Result<()> {
    if len <= INLINE_BUFFER_MAX || is_legacy(lua)? {
        return Ok(());
    }
    check_buffer(lua, len)
}

/// Accounts for a command's reply. A first attempt is recorded, so it ends when the recording gets long.
pub(super) fn note_reply(lua: &Lua, len: usize) -> mlua::Result<()> {
    let recorded_bytes = with_run(lua, |run| {
        run.recorded_bytes += RECORD_SIZE + len;
        run.recorded_bytes
    })?;
    if recorded_bytes > RECORDING_BYTES_MAX && lua.app_data_ref::<FirstAttempt>().is_some() {
        return abort(lua, Abort::Memory);
    }
    Ok(())
}

pub(super) fn on_hook(lua: &Lua) -> mlua::Result<()> {
    let used = lua.used_memory();
    if used >= FIRST_COLLECTION_BYTES / 2 && used >= with_run(lua, |run| run.next_collection)? {
        lua.gc_collect()?;
        lua.gc_stop();
        let next_collection = lua.used_memory() + COLLECTION_STEP_BYTES;
        with_run(lua, |run| run.next_collection = next_collection)?;
        charge(lua, used / BYTES_PER_FUEL)?;
    }
    charge(lua, HOOK_INTERVAL as usize)
}
