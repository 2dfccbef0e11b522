//! Runs scripts beside the log, like any other read, until they call a command that would change something.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use state_machine::Feature;

use super::{StateGuard, note_used_keys};
use crate::args::{database_index, is};
use crate::commands::{Callable, admit_from_script, replicated_info, table_of};
use crate::error::{Error, Result};
use crate::local_notes::ScriptKey;
use crate::long_script::{command_fuel, is_script_call};
use crate::lua::{Engine, Host, HostReply, Mode, Stop};
use crate::number::Notation;
use crate::output::Output;
use crate::request::{Batch, DbKey};
use crate::spec::{Handler, Spec, flag};
use crate::state::State;
use crate::trial;
use crate::view::{Caller, View};

/// Runs scripts that change nothing.
#[derive(Debug)]
pub struct Interpreter {
    engine: Engine,
    is_quick: bool,
    /// The last script has reached a limit, so its batch has no outcome.
    pub(super) was_cut_short: bool,
}

impl Interpreter {
    /// Gives each script the small budget that it would have in the log.
    pub fn quick() -> Interpreter {
        Interpreter::in_mode(Mode::Inline)
    }

    /// Lets scripts run until `is_stopped` is set.
    pub fn until(is_stopped: Arc<AtomicBool>) -> Interpreter {
        Interpreter::in_mode(Mode::Detached(is_stopped))
    }

    fn in_mode(mode: Mode) -> Interpreter {
        let is_quick = matches!(mode, Mode::Inline);
        let mut engine = Engine::default();
        engine.set_mode(mode);
        Interpreter { engine, is_quick, was_cut_short: false }
    }

    pub(super) fn run(
        &mut self,
        view: View<'_>,
        callable: &Callable<'_>,
        args: &[&[u8]],
        tries_writes: bool,
        out: &mut Output,
        used: &mut Vec<DbKey>,
    ) -> Result {
        let outer = view.caller;
        let program = callable.program();
        let call = program.invocation(args, outer.rng.borrow_mut().next_u64(), out.is_resp3)?;
        let notes = &view.state.notes;
        let key = ScriptKey::of(args);
        if self.is_quick && notes.skip_quick_attempt(key) {
            self.was_cut_short = true;
            return Ok(());
        }
        let caller = Caller {
            shard: outer.shard,
            is_nested: true,
            is_in_script: true,
            is_beside_log: true,
            ..Caller::new(outer.client, outer.db, outer.rights, outer.rng.borrow().clone())
        };
        let mut host = ReadingHost { view, caller, used, may_write: !program.only_reads(), tries_writes };
        self.engine.set_version(view.state.version());
        let result = self.engine.run(call, &mut host);
        // The log would draw again. If only the unlucky draws were answered here, a write with the chance p would happen with the chance p².
        if host.may_write && tries_writes && (self.engine.has_drawn || host.caller.has_drawn.get()) {
            host.caller.needs_log.set(true);
        }
        outer.hits.set(outer.hits.get() + host.caller.hits.get());
        outer.misses.set(outer.misses.get() + host.caller.misses.get());
        outer.needs_log.set(outer.needs_log.get() || host.caller.needs_log.get());
        self.was_cut_short = matches!(result, Err(Stop::CutShort(_)));
        if host.caller.needs_log.get() || (self.was_cut_short && !self.is_quick) {
            notes.note_needed_log(key);
        } else if self.was_cut_short {
            notes.note_outran_quick_budget(key);
        }
        result.map(|reply| out.append(&reply)).map_err(|(Stop::Failed(error) | Stop::CutShort(error))| error)
    }
}

/// The script or function that a command calls, unless only the log can store or refuse it.
pub(super) fn callable<'a>(state: &'a State, spec: &Spec, args: &[&[u8]]) -> Option<Callable<'a>> {
    if !state.version().has(Feature::LongScripts) {
        return None;
    }
    let callable = Callable::stored(state, spec, args)?;
    let is_refused = callable.program().declares_writes() && state.check_room().is_err();
    if is_refused { None } else { Some(callable) }
}

/// Whether a call of a script should run beside the log first.
pub(super) fn is_worth_trying(state: &State, spec: &Spec, args: &[&[u8]]) -> bool {
    spec.has(flag::READ) || !state.notes.has_needed_log(ScriptKey::of(args))
}

impl StateGuard<'_> {
    /// Whether `batch` calls a script that may write, as opposed to one that is declared read-only.
    pub fn has_script_that_may_write(&self, batch: &Batch) -> bool {
        let mut cursor = batch.commands.cursor();
        let mut args = Vec::new();
        while cursor.read(&mut args) {
            if is_script_call(args[0])
                && let Ok(spec) = table_of(self.0.version()).resolve(&args)
                && callable(&self.0, spec, &args).is_none_or(|callable| !callable.program().only_reads())
            {
                return true;
            }
        }
        false
    }
}

/// What a script gets for its first write and for every command after that. No client sees it, since the batch is then logged.
///
/// An error ends the script as an abort would, but leaves the interpreter fit for the next script.
const NEEDS_LOG: Error = Error::fixed("ERR the script must run in the log");

struct ReadingHost<'a, 'b> {
    view: View<'a>,
    caller: Caller<'a>,
    used: &'b mut Vec<DbKey>,
    /// It is not declared read-only.
    may_write: bool,
    tries_writes: bool,
}

impl ReadingHost<'_, '_> {
    fn run(&mut self, args: &[&[u8]], out: &mut Output, fuel: &mut u64) -> Result {
        let view = View { caller: &self.caller, ..self.view };
        if view.caller.needs_log.get() {
            return Err(NEEDS_LOG);
        }
        let mut spec = admit_from_script(view, args, self.may_write)?;
        view.caller.rights.map_or(Ok(()), |rights| spec.authorise(rights, args))?;
        note_used_keys(view, spec, args, self.used);
        self.view.caller.note_script_read(spec, args);
        self.view.note_script_call(self.caller.db, args);
        out.notation = Notation::of(view.state.version());
        if spec.name == "touch" && !self.may_write {
            spec = table_of(view.state.version()).named(b"exists").unwrap_or(spec);
        }
        match spec.handler {
            Handler::Read(run) => {
                view.caller.work.set(0);
                let result = run(view, args, out);
                *fuel = command_fuel(view, spec, args) + view.caller.work.get();
                return result;
            }
            _ if is(args[0], "info") => out.text(&replicated_info(view, &args[1..])),
            _ if is(args[0], "select") => {
                let db = database_index(args[1])?;
                if db != 0 {
                    view.caller.refuse_in_cluster("SELECT")?;
                }
                self.caller.db = db;
                out.ok();
            }
            _ => {
                let reply = if self.tries_writes { trial::attempt(view, spec, args) } else { None };
                let Some(reply) = reply else {
                    view.caller.needs_log.set(true);
                    return Err(NEEDS_LOG);
                };
                reply.write(view.caller, out);
                *fuel = command_fuel(view, spec, args);
            }
        }
        Ok(())
    }
}

impl Host for ReadingHost<'_, '_> {
    fn call(&mut self, args: &[&[u8]], is_resp3: bool) -> Option<HostReply> {
        let (mut out, mut fuel) = (Output::new(is_resp3), 0);
        out.reply(|out| self.run(args, out, &mut fuel));
        Some(HostReply { bytes: out.bytes, fuel })
    }

    fn may_call(&self, args: &[&[u8]]) -> Option<bool> {
        let spec = table_of(self.view.state.version()).resolve(args).ok()?;
        Some(self.caller.rights.is_none_or(|rights| spec.authorise(rights, args).is_ok()))
    }
}
