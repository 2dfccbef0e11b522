//! Records each command of a connection when it ends, and passes the slow ones on to the slow log.
//!
//! A command's time begins at [`Session::round`]. Only a whole batch is timed, so its commands get [`Shares`] of that time.

use std::time::Duration;

use redis_machine::{Spec, flag};
use redis_store::Replies;
use serving::lifecycle::RoundTime;
use serving::requests::Client;
use trace_spans::{Span, TraceId};

use crate::meter::{Call, Ending, operation_name};
use crate::pipeline::Step;
use crate::reply_elements::elements;
use crate::session::Session;
use crate::{script_names, slow_log};

/// No more of a batch's time goes to a command while a costlier kind is in that batch.
const CHEAP_TIME_MAX: Duration = Duration::from_micros(10);

/// How long a kind of command can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cost {
    Constant,
    /// It depends on the size of a value, or on the number of keys.
    Variable,
    /// A script, a transaction, or a command on all keys.
    Unbounded,
}

/// Divides a batch's time. Its costliest kind of command has probably taken nearly all of it.
#[derive(Clone, Copy, Debug)]
struct Shares {
    /// `None` if all commands get the same.
    costliest: Option<Cost>,
    of_costliest: Duration,
    of_others: Duration,
}

impl Cost {
    fn of(spec: &Spec) -> Cost {
        if spec.has(flag::FAST) || (spec.group == "string" && spec.name != "lcs") {
            Cost::Constant
        } else if spec.has(flag::ALL_KEYS) || matches!(spec.group, "scripting" | "transactions") {
            Cost::Unbounded
        } else {
            Cost::Variable
        }
    }
}

impl Shares {
    #[inline]
    fn new(steps: &[Step], elapsed: Duration) -> Shares {
        let even = if steps.len() > 1 { elapsed / steps.len() as u32 } else { elapsed };
        if even <= CHEAP_TIME_MAX || steps.iter().all(|step| step.spec.index == steps[0].spec.index) {
            return Shares { costliest: None, of_costliest: even, of_others: even };
        }
        let costliest = steps.iter().map(|step| Cost::of(step.spec)).max();
        let count = steps.iter().filter(|step| Some(Cost::of(step.spec)) == costliest).count() as u32;
        let rest = elapsed - CHEAP_TIME_MAX * (steps.len() as u32 - count);
        Shares { costliest, of_costliest: rest / count, of_others: CHEAP_TIME_MAX }
    }

    #[inline]
    fn of(self, spec: &Spec) -> Duration {
        if self.costliest.is_none_or(|cost| cost == Cost::of(spec)) {
            self.of_costliest
        } else {
            self.of_others
        }
    }
}

/// A blocked command. It is recorded when its wait ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    step: Step,
    since: RoundTime,
}

impl Session {
    fn sender(&self) -> Client<'_> {
        Client { address: self.client.address.ip(), name: &self.recorded_name }
    }

    /// Call it after a command that may have changed the client's name or user.
    pub(crate) fn refresh_recorded_name(&mut self) {
        let profile = self.client.profile();
        let user = if &*profile.user == "default" { "" } else { &profile.user };
        (if profile.name.is_empty() { user } else { &profile.name }).clone_into(&mut self.recorded_name);
    }

    #[inline]
    pub(crate) fn record(&self, call: &Call<'_>, trace: Option<TraceId>) {
        self.hub.statistics.commands.record(self.sender(), call, trace);
    }

    /// Begins the time of the next command at `now`. Returns that of the last one.
    #[inline]
    fn lap(&mut self, now: RoundTime) -> Duration {
        now.since(std::mem::replace(&mut self.round, now))
    }
}

/// The span of one command.
pub(crate) fn span_of(spec: &Spec) -> Span {
    Span::server(redis_store::MODEL, operation_name(Some(spec)))
}

/// The span of a batch. It is named after the first of its costliest commands.
pub(crate) fn span_of_batch(steps: &[Step]) -> Span {
    let step = steps.iter().rev().max_by_key(|step| Cost::of(step.spec));
    step.map_or_else(Span::default, |step| span_of(step.spec))
}

/// Records a command that has run outside the pipeline.
pub(crate) fn record_alone(session: &mut Session, spec: &Spec, args: &[&[u8]], reply: &[u8], mut span: Span) {
    let duration = session.lap(RoundTime::now());
    let is_blocking = matches!(spec.name, "wait" | "waitaof");
    let call = Call { is_blocking, ..Call::answered(spec, session.last_command.bytes, reply, duration) };
    let script = || script_names::of_command(args);
    let trace = session.hub.statistics.commands.end_span(&mut span, session.sender(), &call, 1, script);
    session.record(&call, trace);
    if !is_blocking {
        note_if_slow(session, args, duration);
    }
}

/// Tells the latency monitor and the slow log of one command.
#[inline]
pub(crate) fn note_if_slow(session: &Session, args: &[&[u8]], duration: Duration) {
    session.hub.statistics.spikes.observe(duration);
    if session.hub.is_slow(duration) {
        session.hub.log_slow(&session.client, slow_log::abbreviated(args), duration);
    }
}

/// Ends the span of the pipeline, which has got `replies`.
pub(crate) fn end_span(session: &Session, span: &mut Span, replies: Replies<'_>) -> Option<TraceId> {
    let steps = &session.pipeline.steps;
    let mut all = with_replies(steps, replies);
    let (step, reply) = all.find(|(_, reply)| reply.starts_with(b"-")).unwrap_or((steps.first()?, b""));
    let call = Call::answered(step.spec, 0, reply, Duration::ZERO);
    let scripts = || script_names::of_batch(&session.pipeline.commands);
    session.hub.statistics.commands.end_span(span, session.sender(), &call, steps.len(), scripts)
}

/// Records the pipeline, which has got `replies` at `now`.
#[inline]
pub(crate) fn record_batch(
    session: &mut Session,
    replies: Replies<'_>,
    now: RoundTime,
    trace: Option<TraceId>,
) {
    let elapsed = session.lap(now);
    let mut steps = &session.pipeline.steps[..];
    let shares = Shares::new(steps, elapsed);
    if session.blocked.is_some()
        && let Some((&step, ended)) = steps.split_last()
    {
        session.wait = Some(Wait { step, since: now });
        steps = ended;
    }
    record_steps(session, steps, replies, shares, trace);
    if !session.pipeline.queued.is_empty() {
        record_queued(session, steps, replies);
    }
    let Session { hub, client, pipeline, .. } = session;
    hub.statistics.count_lookups(replies.hits, replies.misses);
    hub.statistics.spikes.observe(elapsed);
    if hub.is_slow(shares.of_costliest) {
        for (step, entry) in
            pipeline.steps.iter().zip(slow_log::entries_of(&pipeline.commands, &pipeline.queued))
        {
            if hub.is_slow(shares.of(step.spec)) {
                hub.log_slow(client, entry, shares.of(step.spec));
            }
        }
    }
}

/// Records the commands of the transactions that have run. Their time and the size of their replies belong to `EXEC`.
fn record_queued(session: &Session, steps: &[Step], replies: Replies<'_>) {
    let is_exec = |step: &Step| step.spec.name == "exec";
    let execs = with_replies(steps, replies).filter(|(step, _)| is_exec(step));
    for ((_, replies), queued) in execs.zip(session.pipeline.queued.split(is_exec)) {
        for (step, reply) in queued.iter().zip(elements(replies)) {
            session.record(
                &Call { bytes_out: 0, ..Call::answered(step.spec, step.bytes, reply, Duration::ZERO) },
                None,
            );
        }
    }
}

#[inline]
fn record_steps(
    session: &Session,
    steps: &[Step],
    replies: Replies<'_>,
    shares: Shares,
    trace: Option<TraceId>,
) {
    let mut calls = with_replies(steps, replies).peekable();
    while let Some((step, reply)) = calls.next() {
        let mut call = Call::answered(step.spec, step.bytes, reply, shares.of(step.spec));
        // Pipelines mostly repeat one command, and such a run is one record.
        while matches!(call.ending, Ending::Succeeded)
            && let Some((next, reply)) =
                calls.next_if(|(next, reply)| next.spec.index == step.spec.index && !reply.starts_with(b"-"))
        {
            call.count += 1;
            call.bytes_in += next.bytes;
            call.bytes_out += reply.len();
        }
        session.record(&call, trace);
    }
}

/// Records the blocked command, if there is one.
pub(crate) fn record_wait(session: &mut Session, ending: Ending<'_>, reply_bytes: usize) {
    let Some(Wait { step, since }) = session.wait.take() else { return };
    session.round = RoundTime::now();
    let call = Call::new(Some(step.spec), step.bytes, ending);
    let duration = session.round.since(since);
    session.record(&Call { duration, bytes_out: reply_bytes, is_blocking: true, ..call }, None);
}

/// Records the commands in hand when the connection ends without their replies: the blocked one, the pipeline, or the last one. Only the
/// first of them can have got an error.
#[cold]
pub(crate) fn record_unfinished(
    session: &mut Session,
    first: Ending<'_>,
    mut span: Span,
    trace: Option<TraceId>,
) {
    if session.wait.is_some() {
        return record_wait(session, first, 0);
    }
    let elapsed = session.lap(RoundTime::now());
    let mut commands =
        Vec::from_iter(session.pipeline.steps.drain(..).map(|step| (Some(step.spec), step.bytes)));
    if commands.is_empty() {
        commands.push((session.last_command.spec, session.last_command.bytes));
    }
    let duration = elapsed / commands.len() as u32;
    let later = Ending::Unanswered(match first {
        Ending::Failed(error) | Ending::Refused(error) => crate::failures::reason(None, error),
        Ending::Unanswered(reason) => reason,
        Ending::Succeeded => None,
    });
    let worst = Call::new(None, 0, first);
    let scripts = || script_names::of_batch(&session.pipeline.commands);
    let own = session.hub.statistics.commands.end_span(
        &mut span,
        session.sender(),
        &worst,
        commands.len(),
        scripts,
    );
    for (ending, (spec, bytes)) in [first].into_iter().chain(std::iter::repeat(later)).zip(commands) {
        session.record(&Call { duration, ..Call::new(spec, bytes, ending) }, own.or(trace));
    }
}

#[inline]
fn with_replies<'a>(steps: &'a [Step], replies: Replies<'a>) -> impl Iterator<Item = (&'a Step, &'a [u8])> {
    let mut start = replies.start;
    let each = replies.ends.iter().map(move |end| &replies.bytes[std::mem::replace(&mut start, *end)..*end]);
    steps.iter().zip(each)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_costliest_kind_of_command_gets_the_time_of_its_batch() {
        for (names, expected) in [
            ("get set eval del", [10, 10, 970, 10]),
            ("get del set lrange", [10, 490, 10, 490]),
            ("get set incr get", [250; 4]),
            ("eval eval eval eval", [250; 4]),
        ] {
            let spec = |name: &str| redis_machine::table().named(name.as_bytes()).unwrap();
            let steps = Vec::from_iter(names.split(' ').map(|name| Step {
                spec: spec(name),
                is_muted: false,
                bytes: 0,
            }));
            let shares = Shares::new(&steps, Duration::from_millis(1));
            assert_eq!(Vec::from_iter(steps.iter().map(|step| shares.of(step.spec).as_micros())), expected);
        }
    }
}
