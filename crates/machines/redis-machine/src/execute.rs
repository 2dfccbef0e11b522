//! Runs one command in the log: rights, expiry of its keys, then its code.

use state_machine::Feature;

use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::expiry::expire_operands;
use crate::growth;
use crate::long_script::{LOOKUP_FUEL, is_script_call, run_on_overlay};
use crate::number::Notation;
use crate::output::Output;
use crate::replication::replicate_command;
use crate::settings::Policy;
use crate::spec::{Handler, Spec, flag};

pub(crate) fn execute(cx: &mut Context<'_>, spec: &Spec, args: &[&[u8]], out: &mut Output) -> Result {
    // The front-end checks a client's own UNWATCH, and sends one itself for DISCARD.
    if let Some(rights) = cx.caller.rights.filter(|rights| rights.acl.is_none() || spec.name != "unwatch") {
        match cx.at.has(Feature::SentinelListeners) {
            true => spec.authorise_listener(rights, args)?,
            false => spec.authorise(rights, args)?,
        }
    }
    if spec.has(flag::WRITE) && cx.state.is_fenced() {
        return Err(crate::fallback::READ_ONLY);
    }
    // An import has no client.
    if cx.state.following.is_some() && spec.has(flag::WRITE) && cx.caller.client != crate::ClientId::default()
    {
        if spec.name != "flushall" || args.len() > 1 || cx.caller.is_nested {
            return Err(crate::follow::READ_ONLY);
        }
        cx.state.following = None;
        cx.state.advance_time(cx.at.wall.0);
    }
    cx.effects.script.before_command(cx.state, cx.caller.db, spec, args);
    out.notation = Notation::of(cx.at.version);
    let now_ms = cx.now_ms();
    if cx.database().has_expired(now_ms) {
        expire_operands(cx, spec, args);
    }
    if cx.effects.script.is_recording()
        && let Some(bit) = run_on_overlay(cx, spec, args)
    {
        out.flag(bit);
        return Ok(());
    }
    match spec.handler {
        Handler::Read(run) => {
            let result = run(cx.view(), args, out);
            // Reads outside the log are not recorded, so they must leave no trace.
            if !cx.effects.script.is_recording() {
                note_reads(cx, spec, args);
            }
            result
        }
        Handler::Logged(run) => {
            // Before the write is recorded: the writes of a long script are applied without limits.
            if spec.has(flag::GROWS | flag::MAY_GROW) {
                cx.state.check_hard_limit()?;
                growth::check(cx, spec, args)?;
            }
            let is_recorded = cx.effects.script.is_recording() && !is_script_call(args[0]);
            if is_recorded {
                cx.effects.script.record(&mut cx.caller, args);
            }
            let work_before = cx.caller.work.get();
            cx.replicate_touched();
            let changes_before = cx.state.counters.changes;
            let result = run(cx, args, out);
            if is_recorded && result == Err(growth::RESULT_TOO_LARGE) {
                cx.effects.script.forget_last_write();
            }
            cx.settle();
            if cx.is_followed() {
                replicate_command(
                    cx,
                    spec,
                    args,
                    result.is_ok() || cx.state.counters.changes != changes_before,
                );
            }
            if spec.has(flag::GROWS) && cx.database().has_stale_indexes() {
                // Stale rows are not counted as memory, so they must go as fast as new members can come.
                let reported = cx.caller.work.get().saturating_sub(work_before) / LOOKUP_FUEL;
                cx.database().prune_indexes(args.len() + reported as usize);
            }
            result
        }
        Handler::FrontEnd | Handler::Subcommands => Err(Error::new("Command not allowed here")),
    }
}

fn note_reads(cx: &mut Context<'_>, spec: &Spec, args: &[&[u8]]) {
    if matches!(cx.state.settings.policy, Policy::Lru | Policy::Lfu) && !spec.has(flag::NO_TOUCH) {
        spec.keys_of(args).for_each(|key| cx.touch(key));
    }
    if cx.state.settings.event_classes.contains('m') {
        for key in spec.keys_of(args) {
            if cx.entry(key).is_none() {
                cx.notify(Class::Miss, "keymiss", key);
            }
        }
    }
}
