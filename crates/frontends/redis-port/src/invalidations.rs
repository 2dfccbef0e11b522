//! Registers a tracking client's reads, and places its invalidations among its replies.
//!
//! As in Redis, an invalidation directly follows the reply to the write that caused it. A shard reports which keys a batch has changed,
//! but not which step changed them. So the pipeline notes the keys that its writes name, and ends before a tracked key is used again.
//! Where scripts leave the step in doubt, the invalidation is sent more than once.
//!
//! Invariant:
//!   AfterTheRead  an invalidation follows every tracked read of its key. Otherwise the client would cache a value
//!                 that is no longer tracked.

use std::collections::HashSet;

use bytes::Bytes;
use redis_machine::args::is;
use redis_machine::{Keys, Output, ScriptReads, Spec, flag};
use types::sync::lock;

use crate::client::Mail;
use crate::pipeline::TrackedKeys;
use crate::session::{Blocked, Session};

/// Bounds how often one invalidation is repeated. A pipeline ends when it has this many [`TrackedKeys::writing_scripts`].
const WRITING_SCRIPTS_MAX: usize = 4;

/// Notes the keys of a command that belongs to the pipeline's next step.
///
/// Keys are registered before they are read, so that no change after the read can be missed. A script's keys are known only
/// afterwards, so the tracker remembers the changes until then.
pub(crate) fn note_keys(session: &mut Session, spec: &Spec, args: &[&[u8]]) {
    let (step, is_read) = (session.pipeline.steps.len() + 1, is_tracked_read(session, spec));
    let tracked = session.pipeline.tracked.get_or_insert_default();
    if is_read {
        let mut tracker = lock(&session.hub.tracker);
        let mut is_late = is_script(spec);
        tracked.is_after_script &= is_script(spec);
        for key in spec.keys_of(args).filter(|_| !is_script(spec)) {
            if must_register_late(tracked, key, session.tracking.ignores_own_writes) {
                tracked.read_after_write.extend(std::iter::once(key));
                is_late = true;
            } else {
                tracker.note_read(session.client.id, key);
            }
        }
        if is_late {
            tracker.begin_scripts(session.client.id);
            tracked.last_late_read = Some(step);
        }
    }
    if may_write(spec) && !session.tracking.is_broadcast {
        tracked.written.extend(spec.keys_of(args).map(|key| (Bytes::copy_from_slice(key), step)));
        if is_script(spec) && !std::mem::replace(&mut tracked.is_after_script, true) {
            tracked.writing_scripts.push(step);
        }
    }
    tracked.ends_with_wait = is_read && spec.has(flag::BLOCKING);
    tracked.ends_with_flush =
        matches!(spec.name, "flushall" | "flushdb") && !args.iter().any(|arg| is(arg, "async"));
    tracked.writes_all |= may_write_all(spec);
    session.pipeline.is_sealed |= tracked.writes_all || tracked.writing_scripts.len() >= WRITING_SCRIPTS_MAX;
}

/// Whether a read of `key` can be registered only after the pipeline's writes have run, since a write ends a registration.
///
/// A script may write any key. The repeated invalidation covers that case, but with `NOLOOP` no invalidation is sent.
fn must_register_late(tracked: &TrackedKeys, key: &[u8], ignores_own_writes: bool) -> bool {
    tracked.written.contains_key(key) || (ignores_own_writes && !tracked.writing_scripts.is_empty())
}

/// Whether the pipeline must run before this command, because both use a tracked key that one of them may write.
pub(crate) fn must_run_before(session: &Session, spec: &Spec, args: &[&[u8]]) -> bool {
    let Some(tracked) = &session.pipeline.tracked else { return false };
    let has_late_reads = tracked.last_late_read.is_some();
    if may_write_all(spec) {
        return has_late_reads;
    }
    let may_be_tracked =
        |key: &[u8]| has_late_reads || lock(&session.hub.tracker).has_read(session.client.id, key);
    let is_read = is_tracked_read(session, spec);
    spec.keys_of(args).any(|key| {
        if is_read && !is_script(spec) {
            must_register_late(tracked, key, session.tracking.ignores_own_writes)
        } else {
            tracked.written.contains_key(key) && (is_read || (may_write(spec) && may_be_tracked(key)))
        }
    })
}

/// Whether the pipeline must run before any command of the open transaction.
pub(crate) fn must_run_before_exec(session: &Session) -> bool {
    let Some(transaction) = &session.transaction else { return false };
    let (mut cursor, mut args) = (transaction.commands.cursor(), Vec::new());
    transaction.specs.iter().any(|spec| cursor.read(&mut args) && must_run_before(session, spec, &args))
}

/// Adds the invalidations to the interjections of a pipeline that has run. A shard reports its changes before it answers, so all that
/// the pipeline caused are in the mail.
pub(crate) fn place_among_replies(session: &mut Session, script_reads: &ScriptReads) {
    let Session { hub, client, pipeline, out, .. } = session;
    let mut tracked = pipeline.tracked.take().unwrap_or_default();
    let mut late_reads = std::mem::take(&mut tracked.read_after_write);
    if tracked.last_late_read.is_some() {
        match script_reads.keys() {
            Some(keys) => late_reads.extend(keys),
            None => late_reads = ScriptReads::UNKNOWN,
        }
        hub.invalidate(|tracker| tracker.end_scripts(client.id, &late_reads));
    }
    if !out.is_resp3 {
        return;
    }
    let late_keys: HashSet<&[u8]> = late_reads.keys().into_iter().flatten().collect();
    let last = pipeline.steps.len();
    let is_flushing =
        tracked.ends_with_flush && pipeline.steps.last().is_some_and(|step| step.spec.name != "exec");
    let mut placed = HashSet::new();
    let mut interjections = Vec::new();
    for mail in client.take_mail(Mail::is_invalidation) {
        let Mail::Invalidate(keys) = mail else { continue };
        let mut push = Output::new(true);
        encode(&mut push, keys.as_deref());
        let steps = match keys.as_deref() {
            // A tracked key that a script reads and changes is reported twice.
            Some([key]) if !placed.insert(key.clone()) => continue,
            Some([key]) => steps_of(&tracked, key, late_keys.contains(&key[..]), last),
            None if is_flushing => {
                match last - 1 {
                    0 => out.bytes.append(&mut push.bytes),
                    before => pipeline.interjections.push((before, push.bytes)),
                }
                continue;
            }
            None if !tracked.writes_all => steps_of_unnamed(&tracked, last),
            _ => vec![last],
        };
        interjections.extend(steps.into_iter().map(|step| (step, push.bytes.clone())));
    }
    // The sort is stable, so a step's invalidations precede the front-end's replies to later commands.
    interjections.append(&mut pipeline.interjections);
    interjections.sort_by_key(|(step, _)| *step);
    pipeline.interjections = interjections;
}

/// The steps whose replies an invalidation of `key` follows, in a pipeline of `last` steps.
fn steps_of(tracked: &TrackedKeys, key: &[u8], is_read_late: bool, last: usize) -> Vec<usize> {
    let Some(&write) = tracked.written.get(key) else { return steps_of_unnamed(tracked, last) };
    match tracked.last_late_read {
        // AfterTheRead: a script can read keys that it does not name.
        Some(read) if is_read_late && read > write => vec![write, read],
        _ => vec![write],
    }
}

/// As [`steps_of`], for a change that no step names. A script or another client has made it.
fn steps_of_unnamed(tracked: &TrackedKeys, last: usize) -> Vec<usize> {
    let mut steps = [&tracked.writing_scripts[..], &[last]].concat();
    steps.dedup();
    steps
}

/// AfterTheRead: the change that ends a blocked read is reported before its reply, so the key is invalidated again after it.
pub(crate) fn repeat_after_wait(session: &Session, blocked: &Blocked) {
    let (client, mut args) = (session.client.id, Vec::new());
    blocked.command.cursor().read(&mut args);
    session.hub.invalidate(|tracker| {
        let changed = blocked.spec.keys_of(&args).filter(|key| !tracker.has_read(client, key));
        changed.map(|key| (client, Some(vec![Bytes::copy_from_slice(key)]))).collect()
    });
}

/// Writes an invalidation of `keys`; `None` is all.
pub(crate) fn encode(out: &mut Output, keys: Option<&[Bytes]>) {
    let header: &[&str] = if out.is_resp3 { &["invalidate"] } else { &["message", "__redis__:invalidate"] };
    out.push(header.len() + 1);
    header.iter().for_each(|part| out.text(part));
    match keys {
        Some(keys) => out.bulks(keys.iter().map(|key| &**key)),
        None => out.null(),
    }
}

fn is_tracked_read(session: &Session, spec: &Spec) -> bool {
    session.tracking.next.unwrap_or(session.tracking.by_default) && (spec.has(flag::READ) || is_script(spec))
}

fn may_write(spec: &Spec) -> bool {
    spec.has(flag::WRITE) || (is_script(spec) && !spec.has(flag::READ))
}

/// A write without keys, such as `FLUSHALL`.
fn may_write_all(spec: &Spec) -> bool {
    spec.has(flag::WRITE) && spec.keys == Keys::None
}

fn is_script(spec: &Spec) -> bool {
    spec.group == "scripting" && spec.keys != Keys::None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalidation_follows_its_write_and_any_script_that_may_have_read_the_key_since() {
        let written = [(Bytes::from("early"), 2), (Bytes::from("late"), 6)].into();
        let tracked = TrackedKeys { written, last_late_read: Some(4), ..TrackedKeys::default() };
        assert_eq!(steps_of(&tracked, b"early", false, 7), [2]);
        assert_eq!(steps_of(&tracked, b"early", true, 7), [2, 4]);
        assert_eq!(steps_of(&tracked, b"late", true, 7), [6]);
    }

    #[test]
    fn a_key_that_no_step_names_is_invalidated_after_scripts_and_at_the_end() {
        let tracked = TrackedKeys { writing_scripts: vec![1, 3], ..TrackedKeys::default() };
        assert_eq!(steps_of(&tracked, b"key", false, 5), [1, 3, 5]);
        assert_eq!(steps_of(&tracked, b"key", false, 3), [1, 3]);
    }

    #[test]
    fn with_noloop_any_read_after_a_writing_script_is_registered_late() {
        let tracked = TrackedKeys { writing_scripts: vec![1], ..TrackedKeys::default() };
        assert!(must_register_late(&tracked, b"key", true));
        assert!(!must_register_late(&tracked, b"key", false));
        assert!(!must_register_late(&TrackedKeys::default(), b"key", true));
    }
}
