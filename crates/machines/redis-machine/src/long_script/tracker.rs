//! Follows the commands of a step with scripts: to undo them in the log, and to log them outside of it.

use types::Rng;

use super::journal::Journal;
use super::overlay::Overlay;
use crate::args::is;
use crate::context::Context;
use crate::error::Error;
use crate::request::Commands;
use crate::spec::Spec;
use crate::state::State;
use crate::view::Caller;

/// Recorded writes are logged in parts of about this size.
const PART_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    journal: Option<Journal>,
    pub(super) recording: Option<Recording>,
    /// Empty unless it records.
    pub(super) overlay: Overlay,
    /// Set once a script of the step has reached a limit. Nothing of the step then stays.
    pub(crate) failure: Option<Error>,
}

/// Commands, each with an extra first argument of two bytes: its database, and whether a script called it.
#[derive(Debug, Default)]
pub(super) struct Recording {
    pub(super) parts: Vec<Commands>,
    seed: u64,
    count: u64,
    size: u64,
    /// Where the newest command begins in the last part.
    last_offset: usize,
}

impl Tracker {
    pub(super) fn recording(seed: u64) -> Tracker {
        Tracker { recording: Some(Recording { seed, ..Recording::default() }), ..Tracker::default() }
    }

    pub(crate) fn is_recording(&self) -> bool {
        self.recording.is_some()
    }

    pub(crate) fn recorded_bytes(&self) -> u64 {
        self.recording.as_ref().map_or(0, |recording| recording.size)
    }

    pub(crate) fn before_command(&mut self, state: &State, db: u8, spec: &Spec, args: &[&[u8]]) {
        if let Some(journal) = &mut self.journal {
            journal.save(state, db, spec, args);
        }
    }

    /// Records a write that is about to run, and gives it the random numbers that it will have in the log.
    pub(crate) fn record(&mut self, caller: &mut Caller<'_>, args: &[&[u8]]) {
        let Some(recording) = &mut self.recording else { return };
        *caller.rng.get_mut() = rng_of_write(recording.seed, recording.count);
        let mut part = recording.parts.pop_if(|part| part.size() < PART_BYTES).unwrap_or_default();
        let (size_before, setting) = (part.size(), [caller.db, caller.is_in_script.into()]);
        part.push(&[&[&setting[..]], args].concat());
        recording.count += 1;
        recording.last_offset = size_before;
        recording.size += (part.size() - size_before) as u64;
        recording.parts.push(part);
    }

    /// Takes back the write that was just recorded. A limit has refused it, and the log would apply it without limits.
    pub(crate) fn forget_last_write(&mut self) {
        let Some(recording) = &mut self.recording else { return };
        let mut part = recording.parts.pop().expect("a write was recorded");
        recording.count -= 1;
        recording.size -= (part.size() - recording.last_offset) as u64;
        part.truncate(recording.last_offset);
        recording.parts.extend((part.size() > 0).then_some(part));
    }

    pub(crate) fn cut_short(&mut self, error: &Error) {
        if self.journal.is_some() || self.recording.is_some() {
            self.failure = Some(error.clone());
        }
    }
}

pub(super) fn rng_of_write(seed: u64, number: u64) -> Rng {
    Rng::keyed(seed, &[number])
}

pub(crate) fn is_script_call(command: &[u8]) -> bool {
    command.get(..4).is_some_and(|start| is(start, "eval") || is(start, "fcal"))
}

/// Runs a step in the log. If a script exceeds its budget, the step is undone and the result is false.
pub(crate) fn run_or_undo(cx: &mut Context<'_>, step: impl FnOnce(&mut Context<'_>)) -> bool {
    let (events, db, counters) = (cx.effects.outbox.event_count(), cx.caller.db, cx.state.counters);
    let (calls, expired_fields) = (cx.caller.script_calls.get_mut().size(), cx.state.expired_fields);
    cx.effects.script.journal = Some(Journal::default());
    step(cx);
    let Tracker { journal: Some(journal), failure: Some(_), .. } = std::mem::take(&mut cx.effects.script)
    else {
        return true;
    };
    journal.undo(cx.state);
    cx.effects.recorder.undo_step();
    cx.effects.outbox.truncate(events);
    cx.caller.script_calls.get_mut().truncate(calls);
    cx.state.expired_fields = expired_fields;
    (cx.caller.db, cx.state.counters) = (db, counters);
    false
}
