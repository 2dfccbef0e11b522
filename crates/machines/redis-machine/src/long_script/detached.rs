//! Runs a long script on a copy of the state.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use state_machine::EntryContext;
use types::{Rng, Slot, WallTime};

use super::hold::{Hold, HoldStatus, ScriptStep};
use super::tracker::Tracker;
use crate::batch::run_step;
use crate::commands::table_of;
use crate::context::{Context, Effects};
use crate::error::Error;
use crate::lua::{Engine, Mode};
use crate::output::Output;
use crate::reader::StateGuard;
use crate::request::Outcome;
use crate::state::State;
use crate::view::Caller;

/// The step for which a shard is held, with a copy of the shard.
#[derive(Debug)]
pub struct LongScript {
    state: State,
    hold: Hold,
}

/// What a [`LongScript`] did to its copy.
#[derive(Debug)]
pub struct ScriptRun {
    /// The entries that do the same to the shard, to be proposed one after the other.
    pub steps: Vec<ScriptStep>,
    /// The step's outcome, once the last of them is accepted.
    pub outcome: Outcome,
}

impl StateGuard<'_> {
    /// The hold of a long script, if there is one.
    pub fn hold(&self) -> Option<HoldStatus> {
        self.0.hold.as_ref().map(|hold| hold.status(&self.0))
    }

    /// The script to run, unless the hold `id` has ended.
    pub fn long_script(&self, id: u64) -> Option<LongScript> {
        let mut state = State::clone(&self.0);
        state.hold.take_if(|hold| hold.id == id).map(|hold| LongScript { state, hold })
    }

    /// Whether the hold `id`, whose writes were not applied, has ended without a `SCRIPT KILL`.
    pub fn has_lapsed(&self, id: u64) -> bool {
        self.0.killed_script != Some(id) && self.0.hold.as_ref().is_none_or(|hold| hold.id != id)
    }

    /// The reply to a script whose hold `id` has ended before its writes were applied.
    pub fn interruption(&self, id: u64) -> Error {
        if self.0.killed_script == Some(id) {
            return Error::new("Script killed by user with SCRIPT KILL...");
        }
        Error::fixed("TRYAGAIN the script was interrupted, and has written nothing")
    }
}

impl LongScript {
    /// Runs until the step ends or `is_stopped` is set.
    pub fn run(self, is_stopped: Arc<AtomicBool>) -> ScriptRun {
        let LongScript { mut state, hold: Hold { id, batch, .. } } = self;
        let at = EntryContext {
            slot: Slot::default(),
            wall: WallTime(state.now_ms),
            seed: id,
            version: state.version(),
        };
        let (mut effects, mut engine) = (Effects::default(), Engine::default());
        effects.script = Tracker::recording(id);
        engine.set_mode(Mode::Detached(is_stopped));
        engine.set_version(at.version);
        let mut outcome = Outcome {
            db: batch.db,
            subscriptions: state.clients.subscription_counts(batch.client),
            ..Outcome::default()
        };
        let caller = Caller { room: state.check_room(), ..Caller::of_batch(&batch, Rng::new(id)) };
        let mut cx = Context {
            at: &at,
            state: &mut state,
            caller,
            effects: &mut effects,
            engine: &mut engine,
            table: table_of(at.version),
        };
        let (mut out, mut cursor, mut args) =
            (Output::new(batch.is_resp3), batch.commands.cursor(), Vec::new());
        if cursor.read(&mut args) {
            run_step(&mut cx, &args, cursor, 0, &mut out, &mut outcome.gaps);
        }
        let mut parts = cx.effects.script.recording.take().unwrap_or_default().parts;
        if let Some(error) = &cx.effects.script.failure {
            (parts, outcome.gaps, out) = (Vec::new(), Vec::new(), Output::new(batch.is_resp3));
            out.error(error);
        } else {
            (outcome.db, outcome.subscriptions) =
                (cx.caller.db, cx.state.clients.subscription_counts(batch.client));
        }
        (outcome.hits, outcome.misses) = (cx.caller.hits.get(), cx.caller.misses.get());
        outcome.script_reads = cx.caller.script_reads.take();
        outcome.script_calls = cx.caller.script_calls.take();
        let last = ScriptStep { id, writes: parts.pop().unwrap_or_default(), is_last: true };
        let steps =
            parts.into_iter().map(|writes| ScriptStep { id, writes, is_last: false }).chain([last]).collect();
        ScriptRun { steps, outcome: Outcome { ends: vec![out.bytes.len()], replies: out.bytes, ..outcome } }
    }
}
