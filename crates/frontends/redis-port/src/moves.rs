//! Keeps a connection going while slots move.
//!
//! A shard refuses a command whose slot is frozen or elsewhere. The command then waits here, and runs where the slot arrives, so the client
//! sees only a delay. It is told `MOVED` later, once the catalog has the move: members that redirected by what they had each found out
//! would send it back and forth.

use std::sync::Arc;
use std::time::{Duration, Instant};

use redis_machine::args::is;
use redis_machine::{Commands, Error, Outcome, Output, Refusal, slot_of, table};
use redis_store::Mode;
use sim_hooks::{knob, reached};

use crate::batches::{Failure, execute};
use crate::pipeline::may_write;
use crate::session::{Blocked, Session, Watches};
use crate::sharded::slot_of_keys;
use crate::{pop_in_doubt, unsent_pop};

/// How long a command waits for its slot, or for a newer layout.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(3);

const PAUSE_MIN: Duration = Duration::from_millis(2);
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(50);

knob! {
    /// The most steps that are sent together once one was refused. Those behind a refusal are sent again.
    const STEPS_MAX: usize = 128, simulated: 1..=4;
}

const SLOT_MOVING: Error = Error::fixed("TRYAGAIN the key's slot is moving to another shard");
const NOW_A_CLUSTER: Error =
    Error::fixed("TRYAGAIN the keyspace is becoming a Redis Cluster; connect with a cluster client");

/// A command, or a whole transaction.
struct Step {
    slot: Option<usize>,
    commands: Commands,
}

/// Looks for the shard of the first step that has no reply.
struct Search {
    started: Instant,
    refusals: u32,
    /// Whether slots are taken to have moved since the layout was recorded.
    assumes_moved: bool,
}

/// Takes up the hub's latest shards. The connection is closed if it cannot go on with them.
pub(crate) async fn follow_layout(session: &mut Session) {
    if !session.has_newer_layout() {
        return;
    }
    let new = session.shard_changes.borrow_and_update().clone();
    let old = std::mem::replace(&mut session.shards, Arc::clone(&new));
    session.is_closing |= old.is_cluster() != new.is_cluster();
    let is_removed = |shard| !new.shares(shard, &old);
    session.is_closing |=
        session.blocked.take_if(|blocked| blocked.shard().is_some_and(is_removed)).is_some();
    if let Some(watches) = session.watches.as_mut().filter(|watches| !new.shares(watches.shard, &old)) {
        (watches.count, watches.shard) = (Watches::LOST, 0);
    }
    for shard in (0..new.count()).filter(|shard| !new.shares(*shard, &old)) {
        if session.is_subscriber() && !session.is_closing {
            session.is_closing = Box::pin(subscribe_to_added(session, shard)).await != Some(true);
        }
    }
}

/// Gives a new shard the client's subscriptions. Returns whether that was in time, before the shard had keys to publish about.
async fn subscribe_to_added(session: &Session, shard: usize) -> Option<bool> {
    let mut commands = session.shards.link(0).summary(session.id()).await.ok()?.subscriptions;
    let outcome = execute(session, shard, &mut commands, Mode::Log).await.ok()?;
    let summary = session.shards.link(shard).summary(session.id()).await.ok()?;
    Some(outcome.subscriptions == session.subscriptions && !summary.has_assigned_slots)
}

/// Runs the rest of `commands`, which `first_shard` has refused in `outcome`. Returns the shard of the last step, and all replies.
pub(crate) async fn finish_refused(
    session: &mut Session,
    first_shard: usize,
    commands: &Commands,
    mode: Mode,
    mut outcome: Outcome,
) -> Result<(usize, Outcome), Failure> {
    if !session.shards.is_cluster() {
        return Err(Failure::Refused(NOW_A_CLUSTER));
    }
    let (steps, watches) = (split(commands), std::mem::take(&mut session.pipeline.watches));
    let mut search = Search { started: Instant::now(), refusals: 0, assumes_moved: false };
    let (mut shard, mut refusal) = (first_shard, outcome.refusal.take());
    while let pending @ [_, ..] = steps.get(outcome.ends.len()..).unwrap_or_default() {
        if let Some(refusal) = refusal.take()
            && !search.go_on(refusal).await
        {
            session.is_in_doubt |= watches > 0;
            refuse_steps(session, &mut outcome, 1, &SLOT_MOVING);
            continue;
        }
        follow_layout(session).await;
        shard = search.shard_of(session, &pending[0], first_shard);
        let mut batch = Commands::default();
        let together = pending.iter().take(if search.refusals > 1 { 1 } else { STEPS_MAX.get() });
        for step in together.take_while(|step| search.shard_of(session, step, first_shard) == shard) {
            batch.extend(&step.commands);
        }
        // With shards, only the first step can be a transaction. Its watches do not move with their keys.
        session.pipeline.watches = match watches {
            1.. if !outcome.ends.is_empty() => 0,
            1.. if shard != first_shard => Watches::LOST,
            count => count,
        };
        session.is_in_doubt |= session.pipeline.watches == Watches::LOST;
        match execute(session, shard, &mut batch, mode).await {
            Ok(mut part) => {
                if !part.ends.is_empty() {
                    search = Search { started: Instant::now(), refusals: 0, ..search };
                }
                refusal = part.refusal.take();
                outcome.append(part);
            }
            // Earlier steps have run, so each of the others is told that it has not.
            Err(Failure::Refused(error)) => refuse_steps(session, &mut outcome, pending.len(), &error),
            Err(Failure::Unknown) => return Err(Failure::Unknown),
        }
    }
    Ok((shard, outcome))
}

/// Runs a blocked command again, in the shard that has its slot now. `None` if the slot is frozen or between two shards.
///
/// It does not wait for the slot: the connection must notice the command's timeout, and the departure of its client.
pub(crate) async fn run_blocked(
    session: &mut Session,
    blocked: &mut Blocked,
) -> Result<Option<(usize, Outcome)>, Failure> {
    follow_layout(session).await;
    if session.is_closing {
        return Ok(None);
    }
    let is_pop = unsent_pop::is_pop(blocked.spec);
    let command = &mut blocked.command;
    let mut args = Vec::new();
    command.cursor().read(&mut args);
    // A command that blocked while there was one shard may name keys of several slots.
    let slot = table().resolve(&args).and_then(|spec| slot_of_keys(&session.shards, spec, &args));
    let slot = slot.map_err(Failure::Refused)?.unwrap_or(0);
    for shard in [session.shards.of_slot(slot), session.shards.layout.destination(slot)] {
        if is_pop {
            pop_in_doubt::begin(session, shard, blocked.is_muted);
        }
        let outcome = execute(session, shard, command, Mode::Log).await?;
        if is_pop {
            pop_in_doubt::end(session, shard);
        }
        match outcome.refusal {
            None => return Ok(Some((shard, outcome))),
            Some(Refusal::NotOwned) => {}
            Some(_) => break,
        }
    }
    Ok(None)
}

impl Search {
    /// Prepares the next attempt. Returns false if the step has waited long enough; later ones then do not wait.
    async fn go_on(&mut self, refusal: Refusal) -> bool {
        self.refusals += 1;
        self.assumes_moved ^= refusal == Refusal::NotOwned;
        if refusal == Refusal::NotOwned && self.refusals % 2 == 1 {
            return true;
        }
        if self.started.elapsed() > WAIT_MAX {
            reached!("a command gives up waiting for its slot");
            self.refusals = 0;
            return false;
        }
        tokio::time::sleep(PAUSE_MAX.min(PAUSE_MIN * self.refusals)).await;
        true
    }

    fn shard_of(&self, session: &Session, step: &Step, first_shard: usize) -> usize {
        match step.slot {
            Some(slot) if self.assumes_moved => session.shards.layout.destination(slot),
            Some(slot) => session.shards.of_slot(slot),
            None if first_shard < session.shards.count() => first_shard,
            None => 0,
        }
    }
}

fn split(commands: &Commands) -> Vec<Step> {
    let (mut cursor, mut args) = (commands.cursor(), Vec::new());
    let (mut steps, mut is_in_transaction) = (Vec::<Step>::new(), false);
    while cursor.read(&mut args) {
        if !is_in_transaction {
            steps.push(Step { slot: None, commands: Commands::default() });
        }
        is_in_transaction = is(args[0], "multi") || (is_in_transaction && !is(args[0], "exec"));
        let slot = table().resolve(&args).ok().and_then(|spec| spec.keys_of(&args).next()).map(slot_of);
        if let Some(step) = steps.last_mut() {
            step.slot = step.slot.or(slot);
            step.commands.push(&args);
        }
    }
    steps
}

/// Answers the next `count` steps with `error`. If the client would not see that for a write, all later steps are refused too, and
/// the connection ends. Otherwise a later success would imply that the write has run.
fn refuse_steps(session: &mut Session, outcome: &mut Outcome, count: usize, error: &Error) {
    let pending = session.pipeline.steps.get(outcome.ends.len()..).unwrap_or_default();
    let is_hidden = pending.iter().take(count).any(|step| step.is_muted && may_write(step.spec));
    session.is_closing |= is_hidden;
    (0..if is_hidden { pending.len() } else { count }).for_each(|_| append_error(outcome, error));
}

fn append_error(whole: &mut Outcome, error: &Error) {
    let mut out = Output::new(false);
    out.error(error);
    whole.replies.append(&mut out.bytes);
    whole.ends.push(whole.replies.len());
}
