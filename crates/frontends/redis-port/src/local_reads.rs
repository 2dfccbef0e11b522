//! Answers reads in a plain call, if this member's replica can do so now. Whatever has to wait is left to `delivery`.

use redis_machine::{DirectRead, Outcome, Request, Route, Spec, flag};
use redis_store::{Mode, Trial};
use sim_hooks::reached;

use crate::meter::Call;
use crate::recording::note_if_slow;
use crate::session::Session;

/// Copying a reply of this size takes well under a microsecond.
const BRIEF_REPLY_BYTES: usize = 4 << 10;

/// Runs an admitted command from the input into the output. Returns `false`, and leaves no trace, if it must join the pipeline.
#[inline]
pub(crate) fn answer_alone(session: &mut Session, spec: &'static Spec, shard: usize, args: &[&[u8]]) -> bool {
    if spec.route() != Route::Read
        || spec.has(flag::BLOCKING | flag::ADMIN)
        || !session.pipeline.steps.is_empty()
        || session.is_muted
        || session.tracking.is_on
        || session.is_subscriber()
    {
        return false;
    }
    let seed = session.next_seed();
    let read = DirectRead {
        client: session.id(),
        db: session.db,
        rights: session.login.rights(),
        shard: session.shards.layout.position(shard),
        spec,
        args,
    };
    let shard = &session.shards.links[shard];
    let out = &mut session.out;
    let start = out.bytes.len();
    let Some(lookups) = shard.link.read_local(session.round, |state| state.command(&read, seed, out)) else {
        return false;
    };
    reached!("a Redis read is answered in a plain call");
    if !session.skips_touch {
        shard.note_used(lookups.used);
    }
    session.hub.feed_monitors(&session.client, session.db, args);

    let reply = &session.out.bytes[start..];
    let is_brief = spec.has(flag::FAST) && args.len() <= 3 && reply.len() <= BRIEF_REPLY_BYTES;
    let duration = session.timer.elapsed(session.round, is_brief);
    session.record(&Call::answered(spec, session.last_command.bytes, reply, duration), None);
    session.hub.statistics.count_lookups(lookups.hits, lookups.misses);
    note_if_slow(session, args, duration);
    true
}

/// Runs a pipeline that changes nothing. As a batch, its keys are fetched from memory together.
pub(crate) fn run_pipeline(session: &mut Session) -> Option<Outcome> {
    let pipeline = &session.pipeline;
    let may_write = pipeline.mode() == Mode::Log;
    // A single read that is left over has mostly been tried.
    let is_single_read = matches!(pipeline.steps[..], [step] if step.spec.route() == Route::Read);
    // A read that seals a pipeline may have to wait. A write that changes nothing never does.
    if pipeline.is_known_to_write || (pipeline.is_sealed && !may_write) || is_single_read {
        return None;
    }
    let shard = session.pipeline.shard.unwrap_or(0);
    let seed = session.next_seed();
    let commands = std::mem::take(&mut session.pipeline.commands);
    let request = Request::Batch(session.batch(shard, commands));
    let link = session.shards.link(shard);
    let outcome = if may_write {
        match link.try_local(session.round, &request, seed) {
            Trial::Answered(outcome) => Some(outcome),
            Trial::Writes => {
                session.pipeline.is_known_to_write = true;
                None
            }
            Trial::Undecided => None,
        }
    } else {
        link.read_local(session.round, |state| state.batch(&request, seed))
    };
    reached!("a Redis write that changes nothing is answered in a plain call", if may_write && outcome.is_some());
    if let Request::Batch(batch) = request {
        session.pipeline.commands = batch.commands;
    }
    outcome
}
