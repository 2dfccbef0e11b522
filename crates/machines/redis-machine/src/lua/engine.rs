//! Runs scripts so that memory runs out alike on every replica, without paying for a new interpreter each time.
//!
//! What a script allocates in a used interpreter depends on what ran there before, which differs between replicas. So the used one only
//! gets a small allowance. A script that exceeds it starts again in a new interpreter, where the real limit applies, and is given the
//! recorded replies to the commands that it has already run. Either way it does the same. The recording has a small allowance too.
//!
//! A used interpreter is therefore only a cache. It belongs to a thread, and serves all shards that run there. One that could move between
//! threads would take a lock at every step.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::mem::{Discriminant, discriminant};

use state_machine::Version;

use super::host::{Host, HostReply};
use super::meter::{Abort, FirstAttempt, MEMORY_MAX, Mode};
use super::natives::sha1_hex;
use super::vm::{Entry, Failure, Invocation, Source, Vm};
use crate::error::{Error, Result};
use crate::output::Output;
use crate::state::Function;

/// What a run may allocate in the used interpreter, and what registered libraries may take there. Together with the compiled scripts
/// and the garbage, that is less than a new interpreter may allocate, and than it does before its first collection.
const WARM_ALLOWANCE: usize = 8 << 20;

/// More Lua values than Rust holds at one time, with the deepest tables inside the deepest `gsub`.
const REFERENCES_MAX: usize = 1024;

/// The used interpreter is replaced when it has compiled this much.
const COMPILED_BYTES_MAX: usize = 4 << 20;

/// The longest script whose text is kept for its SHA-1.
const REMEMBERED_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// At most one for each mode and version.
    static WARM: RefCell<Vec<Warm>> = const { RefCell::new(Vec::new()) };
}

/// A used interpreter.
struct Warm {
    mode: Discriminant<Mode>,
    version: Version,
    vm: Box<Vm>,
    /// Its memory after its last collection.
    live_bytes: usize,
}

pub(crate) struct Engine {
    mode: Mode,
    /// The group's.
    version: Version,
    /// The last short script that was hashed, and its SHA-1. Clients of `EVAL` send the same text again and again.
    last_hashed: Option<(Vec<u8>, String)>,
    /// The last script has used `math.random`.
    pub(crate) has_drawn: bool,
}

impl Default for Engine {
    fn default() -> Engine {
        Engine { mode: Mode::default(), version: Version::SUPPORTED, last_hashed: None, has_drawn: false }
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").finish_non_exhaustive()
    }
}

/// Records the replies of a first attempt, and plays them back to a second.
struct Recorder<'a> {
    host: &'a mut dyn Host,
    replies: VecDeque<HostReply>,
    is_recording: bool,
}

impl Host for Recorder<'_> {
    fn call(&mut self, args: &[&[u8]], is_resp3: bool) -> Option<HostReply> {
        if !self.is_recording {
            return self.replies.pop_front().or_else(|| self.host.call(args, is_resp3));
        }
        self.host.call(args, is_resp3).inspect(|reply| self.replies.push_back(reply.clone()))
    }

    fn may_call(&self, args: &[&[u8]]) -> Option<bool> {
        self.host.may_call(args)
    }
}

type Attempt<T> = std::result::Result<T, Failure>;

/// Why a script gave no result.
pub(crate) enum Stop {
    /// By an error of its own.
    Failed(Error),
    /// It reached a limit.
    CutShort(Error),
}

impl Engine {
    pub(crate) fn set_mode(&mut self, mode: Mode) {
        self.mode = mode;
    }

    pub(crate) fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    /// A script's SHA-1, in hexadecimal.
    pub(crate) fn sha_of(&mut self, body: &[u8]) -> String {
        match &self.last_hashed {
            Some((known, sha)) if known == body => sha.clone(),
            _ if body.len() > REMEMBERED_BYTES_MAX => sha1_hex(body),
            _ => self.last_hashed.insert((body.to_vec(), sha1_hex(body))).1.clone(),
        }
    }

    pub(crate) fn check_syntax(&mut self, source: Source<'_>) -> Result {
        self.attempt(MEMORY_MAX, |vm, _| vm.check_syntax(source))
            .map_err(|failure| to_error(failure, source, &self.mode))
    }

    /// The functions that a library registers.
    pub(crate) fn register(&mut self, source: Source<'_>) -> Result<Vec<Function>> {
        // A library that loads outside the log must also load in it.
        if matches!(self.mode, Mode::Detached(_)) {
            return Engine { mode: Mode::Inline, version: self.version, ..Engine::default() }
                .register(source);
        }
        self.attempt(MEMORY_MAX, |vm, _| vm.register(source)).map_err(|failure| match failure {
            Failure::Aborted(Abort::Instructions) => Error::new("FUNCTION LOAD timeout"),
            Failure::Raised(error) => Error::new(format_args!("Error registering functions: {}", error.0)),
            other => to_error(other, source, &self.mode),
        })
    }

    pub(crate) fn run(
        &mut self,
        call: Invocation<'_>,
        host: &mut dyn Host,
    ) -> std::result::Result<Output, Stop> {
        let mut recorder = Recorder { host, replies: VecDeque::new(), is_recording: true };
        let mut has_drawn = false;
        let result = self.attempt(self.mode.memory_max(), |vm, is_first| {
            recorder.is_recording = is_first;
            let result = vm.run(call, &mut recorder);
            has_drawn = vm.has_drawn;
            result
        });
        self.has_drawn = has_drawn;
        result.map_err(|failure| match (failure, call.entry) {
            (Failure::Raised(error), Entry::Function(name)) => {
                Stop::Failed(Error(format!("{} script: {name}", error.0).into()))
            }
            (Failure::Raised(error), Entry::Script) => {
                Stop::Failed(Error(format!("{} script: {}", error.0, call.source.sha).into()))
            }
            (limit @ Failure::Aborted(_), _) => Stop::CutShort(to_error(limit, call.source, &self.mode)),
            (other, _) => Stop::Failed(to_error(other, call.source, &self.mode)),
        })
    }

    /// Tries `work` in the used interpreter, and once more in a new one if it needs more memory.
    fn attempt<T>(
        &mut self,
        memory_max: usize,
        mut work: impl FnMut(&mut Vm, bool) -> Attempt<T>,
    ) -> Attempt<T> {
        // Outside the log a script need not do the same twice, so it gets one attempt.
        if !matches!(self.mode, Mode::Detached(_)) {
            let mut warm = Warm::take(&self.mode, self.version);
            warm.vm.limit_memory(warm.vm.lua.used_memory() + WARM_ALLOWANCE);
            let result = work(&mut warm.vm, true);
            warm.put_back();
            if !matches!(result, Err(Failure::Aborted(Abort::Memory))) {
                return result;
            }
        }
        let mut vm = new_vm(&self.mode, self.version);
        vm.limit_memory(memory_max);
        work(&mut vm, false)
    }
}

impl Warm {
    /// This thread's, or a new one.
    fn take(mode: &Mode, version: Version) -> Warm {
        let fits = |warm: &Warm| warm.mode == discriminant(mode) && warm.version == version;
        WARM.with_borrow_mut(|all| all.iter().position(fits).map(|at| all.swap_remove(at))).unwrap_or_else(
            || Warm { mode: discriminant(mode), version, vm: new_warm_vm(mode, version), live_bytes: 0 },
        )
    }

    /// Keeps it for the thread's next script, unless it is spoilt or has grown too large.
    fn put_back(mut self) {
        let vm = &mut self.vm;
        let kept_bytes = self.live_bytes + vm.library_bytes().min(WARM_ALLOWANCE);
        // Garbage is much cheaper to sweep while it still fits the processor's cache.
        if vm.lua.used_memory() > kept_bytes + (2 * self.live_bytes).min(WARM_ALLOWANCE / 8) {
            vm.is_reusable &= vm.collect().is_ok();
            self.live_bytes = vm.lua.used_memory();
        }
        if vm.is_reusable && vm.compiled_bytes < COMPILED_BYTES_MAX && self.live_bytes < 2 * WARM_ALLOWANCE {
            WARM.with_borrow_mut(|all| all.push(self));
        }
    }
}

fn new_vm(mode: &Mode, version: Version) -> Vm {
    let vm = Vm::new(mode.clone(), version).expect("the sandbox is valid Lua and has no memory limit yet");
    // `mlua` panics if its stack of references cannot grow. It never shrinks, so it is grown before there is a limit.
    let references: Vec<_> = (0..REFERENCES_MAX).map(|_| vm.lua.create_string("")).collect();
    drop(references);
    vm
}

fn new_warm_vm(mode: &Mode, version: Version) -> Box<Vm> {
    let vm = Box::new(new_vm(mode, version));
    vm.lua.set_app_data(FirstAttempt);
    vm
}

fn to_error(failure: Failure, source: Source<'_>, mode: &Mode) -> Error {
    match failure {
        Failure::Compile(message) if source.is_library => {
            Error::new(format_args!("Error compiling function: {message}"))
        }
        Failure::Compile(message) => {
            Error::new(format_args!("Error compiling script (new function): {message}"))
        }
        Failure::Raised(error) => error,
        Failure::Aborted(Abort::Instructions) => {
            Error::new(format_args!("Script killed: it exceeded its budget of {} instructions", mode.fuel()))
        }
        Failure::Aborted(Abort::Memory) => Error::new(format_args!(
            "Script killed: it exceeded its memory limit of {} MiB",
            MEMORY_MAX >> 20
        )),
        Failure::Aborted(Abort::DataGrowth) => {
            Error::new("Script killed: it added more data than one script may")
        }
    }
}
