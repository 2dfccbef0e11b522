//! Finds out what a blocking pop has taken, if its connection has ended before its outcome was known.
//!
//! ```text
//!   watch the local replica ──▶ propose ──▶ the client leaves, or the time is up ──▶ `Disconnect` is applied ──▶ put back what was found
//! ```
//!
//! The pop is not retried. An attempt that is in the log commits before the `Disconnect`, or never. So the wait has no time limit of its
//! own, and holds one batch with its replies for a connection that still counts against `maxclients`.
//!
//! Invariant:
//!   NoAnsweredPopIsFound    a replica is watched only if it has applied the connection's earlier pops, whose replies were sent

use std::collections::BTreeMap;

use keyspaces::GroupId;
use redis_machine::args::{database_index, is};
use redis_machine::{Commands, Cursor, Outcome, Spec, table};
use redis_store::{OutcomeWatch, Outcomes};
use sim_hooks::{planted, reached};

use crate::session::Session;
use crate::unsent_pop::{self, Undo};

/// What a connection knows of its blocking pops.
#[derive(Debug, Default)]
pub(crate) struct PopsInDoubt {
    /// The local replica when the latest pop began.
    replica: Option<Outcomes>,
    watch: Option<OutcomeWatch>,
    /// For each shard that has had a pop, the local replica that has answered the last one.
    answered_by: BTreeMap<GroupId, Option<Outcomes>>,
}

/// Call it before a batch with a blocking pop is sent to `shard`. A client that `is_muted` has asked to lose the element.
pub(crate) fn begin(session: &mut Session, shard: usize, is_muted: bool) {
    let (client, link) = (session.id(), session.shards.link(shard));
    let pops = &mut session.pops_in_doubt;
    pops.watch = None;
    pops.replica = link.local().map(|replica| replica.outcomes());
    let last = pops.answered_by.insert(link.group(), None);
    planted!(PopInDoubtIsLost => return);
    // NoAnsweredPopIsFound: a replica that has just taken over from another may lag.
    if !is_muted && last.is_none_or(|last| last == pops.replica) {
        pops.watch = pops.replica.as_ref().map(|replica| replica.watch(client));
    }
}

/// Call it once `shard` has answered that batch.
pub(crate) fn end(session: &mut Session, shard: usize) {
    let pops = &mut session.pops_in_doubt;
    pops.watch = None;
    let before = pops.replica.take();
    if shard < session.shards.count() {
        let link = session.shards.link(shard);
        let now = link.local().map(|replica| replica.outcomes());
        pops.answered_by.insert(link.group(), if now == before { now } else { None });
    }
}

/// Whether `command` is a pop whose outcome only the answer of `shard` would tell. It must be awaited even after its client has left, so it
/// shares its batch with no other command, which could then run late.
pub(crate) fn needs_answer(session: &Session, command: &Spec, shard: usize) -> bool {
    unsent_pop::is_pop(command) && !can_be_watched(session, shard)
}

/// Whether a pop that is sent to `shard` now can be dropped, and its outcome still be found.
fn can_be_watched(session: &Session, shard: usize) -> bool {
    let link = session.shards.link(shard);
    let Some(replica) = link.local() else { return false };
    let last = session.pops_in_doubt.answered_by.get(&link.group());
    last.is_none_or(|last| *last == Some(replica.outcomes()))
}

/// Call it once the shards have forgotten the client. `served` is the reply that has come for a wait of which the session did not know.
pub(crate) async fn put_back(session: &mut Session, served: Option<&[u8]>) {
    let Some((batch, outcome)) = session.pops_in_doubt.watch.take().and_then(OutcomeWatch::finish) else {
        return;
    };
    // The last one first, which restores their order.
    for undo in undoings(&batch.commands, batch.db, &outcome, served).into_iter().rev() {
        reached!("an element goes back after its pop was in doubt");
        unsent_pop::restore(session, undo).await;
    }
}

/// One for each blocking pop of a batch, which began in `db`, that has taken something. In a transaction no command blocks, so those are left alone.
pub(crate) fn undoings(commands: &Commands, db: u8, outcome: &Outcome, served: Option<&[u8]>) -> Vec<Undo> {
    let mut cursor = commands.cursor();
    let mut args = Vec::new();
    let mut undoings = Vec::new();
    let mut db = Some(db);
    let mut start = 0;
    for (count, end) in (1..).zip(&outcome.ends) {
        let waits = outcome.blocked_ms.is_some() && count == outcome.ends.len();
        let reply = if waits { served } else { outcome.replies.get(start..*end) }.unwrap_or_default();
        start = *end;
        if !cursor.read(&mut args) {
            break;
        }
        if is(args[0], "multi") {
            let mut has_select = false;
            while cursor.read(&mut args) && !is(args[0], "exec") {
                has_select |= is(args[0], "select");
            }
            // Only the outcome tells whether that has run, and only if no other follows.
            if has_select {
                db = (!selects(cursor)).then_some(outcome.db);
            }
        } else if is(args[0], "select") && reply.starts_with(b"+") {
            db = args.get(1).and_then(|index| database_index(index).ok());
        } else if table().named(args[0]).is_some_and(unsent_pop::is_pop) {
            undoings.extend(db.and_then(|db| Undo::of(db, &args, reply)));
        }
    }
    undoings
}

fn selects(mut commands: Cursor<'_>) -> bool {
    std::iter::from_fn(|| commands.skip_counted()).any(|(name, _)| is(name, "select"))
}

#[cfg(test)]
mod tests {
    use redis_machine::Batch;

    use super::*;

    #[test]
    fn each_blocking_pop_of_a_batch_is_undone_in_its_database() {
        let words = |line: &'static str| Vec::from_iter(line.split(' ').map(str::as_bytes));
        let popped = |element: &str| format!("*2\r\n$1\r\nq\r\n$1\r\n{element}\r\n").into_bytes();
        let mut batch = Batch { db: 1, ..Batch::default() };
        for line in
            ["multi", "blpop q 0", "exec", "lpop q 2", "blpop q 0", "select 2", "brpop q 0", "blpop q 0"]
        {
            batch.commands.push(&words(line));
        }
        let mut outcome = Outcome { blocked_ms: Some(0), ..Outcome::default() };
        for reply in [popped("t"), popped("l"), popped("a"), b"+OK\r\n".to_vec(), Vec::new()] {
            outcome.replies.extend(reply);
            outcome.ends.push(outcome.replies.len());
        }
        let first = || Undo::of(1, &words("blpop q 0"), &popped("a")).unwrap();
        let second = Undo::of(2, &words("brpop q 0"), &popped("b")).unwrap();
        assert_eq!(undoings(&batch.commands, batch.db, &outcome, None), [first()]);
        assert_eq!(undoings(&batch.commands, batch.db, &outcome, Some(&popped("b"))), [first(), second]);
    }
}
