//! The replicated side of a long script: the hold on the shard, and the entries that end it.

use std::sync::Arc;

use types::{Reader, Rng, Wire, WireError};

use super::tracker::rng_of_write;
use crate::args::is;
use crate::blocking::renew_offers;
use crate::commands::{function_stats, remember_evaluated};
use crate::context::Context;
use crate::error::Error;
use crate::execute::execute;
use crate::output::Output;
use crate::request::{Batch, Commands, Cursor, Outcome, Refusal, Request};
use crate::rights::Access;
use crate::state::State;
use crate::view::{Caller, View};

/// A hold that is not renewed for this long may be ended by any request that needs the shard.
pub const SCRIPT_LEASE_MS: i64 = 4_000;

/// How much longer it lasts while there is no such request, in case its replica is only slow.
pub(crate) const IDLE_GRACE_MS: i64 = 20_000;

/// A step that runs outside the log.
#[derive(Clone, Debug)]
pub(crate) struct Hold {
    /// Random, and also the seed of the step.
    pub(crate) id: u64,
    /// The step alone, with its caller.
    pub(crate) batch: Arc<Batch>,
    renewed_ms: i64,
    /// The writes that have been logged so far.
    pub(crate) staged: Vec<Arc<Commands>>,
}

/// What those who wait for a held shard need to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldStatus {
    /// As in [`Refusal::LongScript`].
    pub id: u64,
    /// From this time on, commands get `BUSY`.
    pub busy_ms: i64,
    /// After this time the hold lapses, unless it is renewed.
    pub lapses_ms: i64,
}

/// An entry from the replica that runs a long script. It renews the hold, or is refused if that has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptStep {
    /// The hold's id.
    pub id: u64,
    /// The next of the script's writes, if any.
    pub writes: Commands,
    /// Applies all writes, and ends the hold.
    pub is_last: bool,
}

types::wire_fields! { ScriptStep { id, writes, is_last } }

impl Hold {
    pub(crate) fn status(&self, state: &State) -> HoldStatus {
        let busy_ms = state.now_ms.saturating_add(state.settings.number("busy-reply-threshold"));
        HoldStatus { id: self.id, busy_ms, lapses_ms: self.renewed_ms + SCRIPT_LEASE_MS }
    }

    /// `SCRIPT` or `FUNCTION`: the command whose `KILL` ends it.
    pub(crate) fn family(&self) -> &'static str {
        let name = self.batch.commands.cursor().peek_name().unwrap_or_default();
        if is(name, "fcall") || is(name, "fcall_ro") { "FUNCTION" } else { "SCRIPT" }
    }
}

/// Without the staged writes, which are records of their own in a snapshot.
impl Wire for Hold {
    fn encode(&self, out: &mut Vec<u8>) {
        self.id.encode(out);
        Batch::encode(&self.batch, out);
        self.renewed_ms.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Hold, WireError> {
        let (id, batch) = (u64::decode(input)?, Arc::new(Batch::decode(input)?));
        Ok(Hold { id, batch, renewed_ms: i64::decode(input)?, staged: Vec::new() })
    }
}

/// Holds the shard for a step of `batch` that was undone. Its watches have held, or it would not have run.
pub(crate) fn begin_hold(cx: &mut Context<'_>, batch: &Batch, step: Cursor<'_>) -> Refusal {
    let id = cx.caller.rng.get_mut().next_u64();
    let batch = Batch {
        db: cx.caller.db,
        watches: 0,
        commands: step.to_commands(),
        rights: batch.rights.clone(),
        ..*batch
    };
    cx.state.hold = Some(Hold { id, batch: Arc::new(batch), renewed_ms: cx.at.wall.0, staged: Vec::new() });
    Refusal::LongScript(id)
}

fn end_hold(cx: &mut Context<'_>) {
    cx.state.hold = None;
    cx.state.advance_time(cx.at.wall.0);
    renew_offers(cx);
}

/// Ends a hold that has lapsed, or whose client's member has restarted.
pub(crate) fn end_if_abandoned(cx: &mut Context<'_>, request: &Request) {
    let Some(hold) = &cx.state.hold else { return };
    let owner = hold.batch.client.origin;
    let is_abandoned = match request {
        Request::Script(_) => false,
        Request::KeepAlive(origin) if origin.member == owner.member && *origin > owner => true,
        Request::Tick
        | Request::KeepAlive(_)
        | Request::Touch(_)
        | Request::Unblock(_)
        | Request::Disconnect(_) => hold.status(cx.state).lapses_ms + IDLE_GRACE_MS < cx.at.wall.0,
        _ => hold.status(cx.state).lapses_ms < cx.at.wall.0,
    };
    if is_abandoned {
        end_hold(cx);
    }
}

/// Answers the step that begins with `args` in place of running it. Returns false if it has to wait instead.
pub(crate) fn answer_while_held(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> bool {
    let is_overdue = |hold: &&Hold| hold.status(cx.state).busy_ms <= cx.at.wall.0;
    let Some(hold) = cx.state.hold.as_ref().filter(is_overdue) else { return false };
    let (id, family) = (hold.id, hold.family());
    // The log names no users, so equal rights stand for the script's owner. An `ACL` user needs only the command.
    let may_kill = cx.caller.rights.is_none_or(|rights| {
        rights.acl.is_some()
            || rights.allows_prefix(Access::Write, b"")
            || hold.batch.rights.as_ref() == Some(rights)
    });
    let busy = || {
        Error::with_code(
            "BUSY",
            format_args!(
                "Redis is busy running a script. You can only call {family} KILL or SHUTDOWN NOSAVE."
            ),
        )
    };
    out.reply(|out| {
        let spec = cx.table.resolve(args)?;
        cx.caller.rights.map_or(Ok(()), |rights| spec.authorise(rights, args))?;
        match spec.name {
            "script|kill" | "function|kill" if is(args[0], family) => {
                if !may_kill {
                    return Err(Error::fixed(
                        "NOPERM killing another user's script needs the right to write all keys",
                    ));
                }
                cx.state.killed_script = Some(id);
                end_hold(cx);
            }
            "function|stats" if family == "FUNCTION" => {
                let view = View { now_ms: cx.at.wall.0, ..cx.view() };
                return function_stats(view, args, out);
            }
            "unwatch" => cx.state.clients.unwatch(cx.caller.client),
            "multi" => {
                cx.state.clients.unwatch(cx.caller.client);
                return Err(Error::with_code(
                    "EXECABORT",
                    format_args!("Transaction discarded because of: {}", busy().0),
                ));
            }
            _ => return Err(busy()),
        }
        out.ok();
        Ok(())
    });
    true
}

pub(crate) fn apply_step(cx: &mut Context<'_>, step: &ScriptStep) -> Outcome {
    let Some(mut hold) = cx.state.hold.take_if(|hold| hold.id == step.id) else {
        return Outcome { refusal: Some(Refusal::Outdated), ..Outcome::default() };
    };
    hold.renewed_ms = cx.at.wall.0;
    hold.staged.extend((step.writes.size() > 0).then(|| Arc::new(step.writes.clone())));
    if step.is_last {
        // The copy has admitted each write.
        let quota_bytes = std::mem::take(&mut cx.state.quota_bytes);
        apply_writes(cx, &hold);
        cx.state.quota_bytes = quota_bytes;
        end_hold(cx);
    } else {
        cx.state.hold = Some(hold);
    }
    Outcome::default()
}

fn apply_writes(cx: &mut Context<'_>, hold: &Hold) {
    let caller = Caller { is_nested: true, ..Caller::of_batch(&hold.batch, Rng::new(hold.id)) };
    let cx = &mut Context {
        at: cx.at,
        state: cx.state,
        caller,
        effects: cx.effects,
        engine: cx.engine,
        table: cx.table,
    };
    let (mut number, mut recorded) = (0, Vec::new());
    for part in &hold.staged {
        let mut cursor = part.cursor();
        while cursor.read(&mut recorded) {
            let ([db, is_in_script], args @ [_, ..]) = (recorded[0], &recorded[1..]) else { continue };
            if usize::from(*db) >= cx.state.databases.len() {
                continue;
            }
            (cx.caller.db, cx.caller.is_in_script) = (*db, *is_in_script != 0);
            *cx.caller.rng.get_mut() = rng_of_write(hold.id, number);
            number += 1;
            // The script has had the reply, error or not.
            Output::new(false).reply(|out| match args {
                [b"eval", body] => remember_evaluated(cx, body).map(drop),
                _ => execute(cx, cx.table.resolve(args)?, args, out),
            });
        }
    }
}
