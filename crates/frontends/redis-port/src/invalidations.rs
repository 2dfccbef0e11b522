//! Registers a tracking client's reads, and places its invalidations among its replies.
//!
//! As in Redis, an invalidation directly follows the reply to the write that caused it. A shard reports which keys a batch has changed,
//! but not which step changed them. So the pipeline notes the keys that its writes name, and ends before a tracked key is used again.
//!
//! Invariant:
//!   AfterTheRead  an invalidation follows every tracked read of its key. Otherwise the client would cache a value
//!                 that is no longer tracked.

use std::collections::HashSet;

use bytes::Bytes;
use redis_machine::{Keys, Output, ScriptReads, Spec, flag};
use types::sync::lock;

use crate::client::Mail;
use crate::pipeline::TrackedKeys;
use crate::session::{Blocked, Session};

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
        for key in spec.keys_of(args).filter(|_| !is_script(spec)) {
            if tracked.written.contains_key(key) {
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
    }
    tracked.ends_with_wait = is_read && spec.has(flag::BLOCKING);
    session.pipeline.is_sealed |= may_write_all(spec);
}

/// Whether the pipeline must run before this command, because both use a tracked key that one of them writes.
pub(crate) fn must_run_before(session: &Session, spec: &Spec, args: &[&[u8]]) -> bool {
    let Some(tracked) = &session.pipeline.tracked else { return false };
    let has_late_reads = tracked.last_late_read.is_some();
    if may_write_all(spec) {
        return has_late_reads;
    }
    let may_be_tracked =
        |key: &[u8]| has_late_reads || lock(&session.hub.tracker).has_read(session.client.id, key);
    spec.keys_of(args).any(|key| {
        tracked.written.contains_key(key)
            && (is_tracked_read(session, spec) || (may_write(spec) && may_be_tracked(key)))
    })
}

/// Whether the pipeline must run before any command of the open transaction.
pub(crate) fn must_run_before_exec(session: &Session) -> bool {
    let Some(transaction) = &session.transaction else { return false };
    let (mut cursor, mut args) = (transaction.commands.cursor(), Vec::new());
    transaction.specs.iter().any(|spec| cursor.read(&mut args) && must_run_before(session, spec, &args))
}

/// Adds the invalidations to the interjections of a pipeline that has run. A shard reports its changes before it answers, so all that
/// the pipeline caused are in the mail. One that no step accounts for follows the last step.
pub(crate) fn place_among_replies(session: &mut Session, script_reads: &ScriptReads) {
    let Session { hub, client, pipeline, out, .. } = session;
    let TrackedKeys { written, last_late_read, read_after_write: mut late_reads, .. } =
        *pipeline.tracked.take().unwrap_or_default();
    if last_late_read.is_some() {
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
    let step_of = |key: &Bytes| {
        // AfterTheRead: a script can read keys that it does not name.
        let read = last_late_read.filter(|_| late_keys.contains(&key[..])).unwrap_or(0);
        written.get(key).map(|write| read.max(*write))
    };
    let mut placed = HashSet::new();
    let mut interjections = Vec::new();
    for mail in client.take_mail(Mail::is_invalidation) {
        let Mail::Invalidate(keys) = mail else { continue };
        let step = match keys.as_deref() {
            // A tracked key that a script reads and changes is reported twice.
            Some([key]) if !placed.insert(key.clone()) => continue,
            Some([key]) => step_of(key),
            _ => None,
        };
        let mut push = Output::new(true);
        encode(&mut push, keys.as_deref());
        interjections.push((step.unwrap_or(pipeline.steps.len()), push.bytes));
    }
    // The sort is stable, so a step's invalidations precede the front-end's replies to later commands.
    interjections.append(&mut pipeline.interjections);
    interjections.sort_by_key(|(step, _)| *step);
    pipeline.interjections = interjections;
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
