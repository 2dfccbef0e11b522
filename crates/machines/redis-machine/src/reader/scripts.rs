//! Runs scripts that cannot write beside the log, like any other read.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use state_machine::Feature;

use super::{StateGuard, note_used_keys};
use crate::args::{database_index, is};
use crate::commands::{Callable, admit_from_script, replicated_info, table_of};
use crate::error::{Error, Result};
use crate::long_script::{command_fuel, is_script_call};
use crate::lua::{Engine, Host, HostReply, Mode, Stop};
use crate::number::Notation;
use crate::output::Output;
use crate::request::{Batch, DbKey};
use crate::spec::{Handler, Route, Spec};
use crate::view::{Caller, View};

/// Runs read-only scripts.
#[derive(Debug)]
pub struct Interpreter {
    engine: Engine,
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
        let mut engine = Engine::default();
        engine.set_mode(mode);
        Interpreter { engine, was_cut_short: false }
    }

    pub(super) fn run(
        &mut self,
        view: View<'_>,
        callable: &Callable<'_>,
        args: &[&[u8]],
        out: &mut Output,
        used: &mut Vec<DbKey>,
    ) -> Result {
        let outer = view.caller;
        let call = callable.program().invocation(args, outer.rng.borrow_mut().next_u64(), out.is_resp3)?;
        let caller = Caller {
            shard: outer.shard,
            is_nested: true,
            is_in_script: true,
            ..Caller::new(outer.client, outer.db, outer.rights, outer.rng.borrow().clone())
        };
        let mut host = ReadingHost { view, caller, used };
        self.engine.set_version(view.state.version());
        let result = self.engine.run(call, &mut host);
        outer.hits.set(outer.hits.get() + host.caller.hits.get());
        outer.misses.set(outer.misses.get() + host.caller.misses.get());
        outer.needs_log.set(outer.needs_log.get() || host.caller.needs_log.get());
        self.was_cut_short = matches!(result, Err(Stop::CutShort(_)));
        result.map(|reply| out.append(&reply)).map_err(|(Stop::Failed(error) | Stop::CutShort(error))| error)
    }
}

/// The script or function that a command calls, if it is stored and cannot write.
pub(super) fn read_only_callable<'a>(view: View<'a>, spec: &Spec, args: &[&[u8]]) -> Option<Callable<'a>> {
    if !is_script_call(args[0]) || !view.state.version().has(Feature::LongScripts) {
        return None;
    }
    Callable::stored(view.state, spec, args).filter(|callable| callable.program().only_reads())
}

impl StateGuard<'_> {
    /// Whether every command of `batch` is a read or a read-only script.
    pub fn only_reads(&self, batch: &Batch) -> bool {
        let caller = Caller::of_batch(batch, types::Rng::new(0));
        let view = View { state: &self.0, caller: &caller, now_ms: self.0.now_ms };
        let (mut cursor, mut args, mut only_reads) = (batch.commands.cursor(), Vec::new(), true);
        while only_reads && cursor.read(&mut args) {
            let spec = table_of(self.0.version()).resolve(&args);
            only_reads = spec.is_ok_and(|spec| {
                spec.route() == Route::Read || read_only_callable(view, spec, &args).is_some()
            });
        }
        only_reads
    }
}

struct ReadingHost<'a, 'b> {
    view: View<'a>,
    caller: Caller<'a>,
    used: &'b mut Vec<DbKey>,
}

impl ReadingHost<'_, '_> {
    fn run(&mut self, args: &[&[u8]], out: &mut Output, fuel: &mut u64) -> Result {
        let view = View { caller: &self.caller, ..self.view };
        let mut spec = admit_from_script(view, args, false)?;
        view.caller.rights.map_or(Ok(()), |rights| spec.authorise(rights, args))?;
        note_used_keys(view, spec, args, self.used);
        self.view.caller.note_script_read(spec, args);
        out.notation = Notation::of(view.state.version());
        if spec.name == "touch" {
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
                view.caller.needs_log.set(true);
                return Err(Error::new("Command not allowed here"));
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
