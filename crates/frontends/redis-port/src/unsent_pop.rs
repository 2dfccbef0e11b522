//! Puts back what a blocking pop has taken for a client that left before the reply could be sent.
//!
//! In Redis a pop and its reply are one step. Here a commit lies between them, and a worker may close its connection meanwhile.
//! The element goes back by an ordinary write, so the log needs nothing new.
//!
//! Invariant:
//!   SentOrPutBack    an element goes back only if no byte of its reply has been sent, so it is never delivered twice
//!
//! Not here: a pop whose outcome is not known yet (`pop_in_doubt`). `BLMOVE` and `XREADGROUP` leave the element in the keyspace. `LPOP` and
//! the other pops that never block are not undone: programs also discard elements with them, and they must stay linearizable.

use std::time::Duration;

use redis_machine::args::is;
use redis_machine::{Batch, Commands, Request, Spec, slot_of};
use redis_store::{Mode, RunError};
use sim_hooks::{planted, reached};
use tokio::time::{Instant, sleep};

use crate::session::Session;

/// A client that closes its sending side behind a pop that need not wait, as `nc -N` does, is answered if the pop took less than this.
pub(crate) const PROMPT_MAX: Duration = Duration::from_millis(50);

/// An element waits this long for its moving slot, or at a port that has closed. It is offered at this interval.
const PUT_BACK_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Pops whose replies are in the session's output, and have not been offered to the socket.
#[derive(Debug)]
pub(crate) struct UnsentPop {
    pub(crate) source: Source,
    /// Where the replies lie in the output.
    pub(crate) replies: std::ops::Range<usize>,
}

/// What has written those replies.
#[derive(Debug)]
pub(crate) enum Source {
    /// This command has waited, and was served.
    Wait(Commands),
    /// A batch, whose pops these undo. Its other replies are withheld with theirs.
    Batch(Vec<Undo>),
}

/// The write that restores what a pop has taken.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Undo {
    db: u8,
    slot: usize,
    commands: Commands,
}

impl Undo {
    /// `None` if the `reply` to the pop `args` has no element.
    pub(crate) fn of(db: u8, args: &[&[u8]], reply: &[u8]) -> Option<Undo> {
        let (slot, commands) = undoing(args, reply)?;
        Some(Undo { db, slot, commands })
    }
}

/// Whether only the reply of this command has what it takes.
pub(crate) fn is_pop(spec: &Spec) -> bool {
    matches!(spec.name, "blpop" | "brpop" | "blmpop" | "bzpopmin" | "bzpopmax" | "bzmpop")
}

/// Call it once the client has closed the connection. It takes the replies of the session's unsent pops out of the output, and undoes the pops.
pub(crate) async fn put_back(session: &mut Session) {
    let Some(UnsentPop { source, replies }) = session.unsent_pop.take() else { return };
    planted!(UnsentPopIsLost => return);
    let undoings = match source {
        Source::Wait(command) => {
            let mut args = Vec::new();
            command.cursor().read(&mut args);
            Vec::from_iter(Undo::of(session.db, &args, &session.out.bytes[replies.clone()]))
        }
        Source::Batch(undoings) => undoings,
    };
    if undoings.is_empty() {
        return;
    }
    reached!("an element goes back because its client has left");
    // Only messages and invalidations can follow the replies. The close tells a client that still reads that it has missed some.
    session.out.bytes.truncate(replies.start);
    session.is_closing = true;
    // The last one first, which restores their order.
    for undo in undoings.into_iter().rev() {
        restore(session, undo).await;
    }
}

/// Runs the write at most once. It waits for a leader for as long as the port is open.
pub(crate) async fn restore(session: &Session, undo: Undo) {
    if let Err(cause) = run(session, undo).await {
        let (keyspace, address) = (&session.hub.name, session.client.address);
        tracing::warn!(keyspace, %address, "cannot put back what was popped for a client that has left: {cause}");
    }
}

async fn run(session: &Session, Undo { db, slot, commands }: Undo) -> Result<(), String> {
    let deadline = Instant::now() + PUT_BACK_TIMEOUT;
    loop {
        let shards = session.hub.shards();
        let shard = if shards.is_cluster() { shards.of_slot(slot) } else { 0 };
        // A worker may have the right to pop, and not to push.
        let mut request = Request::Batch(Batch {
            client: session.id(),
            db,
            shard: shards.layout.position(shard),
            commands: commands.clone(),
            ..Batch::default()
        });
        let cause = match shards.link(shard).run(&mut request, Mode::Log).await {
            Ok(outcome) if outcome.refusal.is_some() => "its slot is moving".to_owned(),
            Ok(outcome) => {
                let error = outcome.replies.strip_prefix(b"-");
                return error
                    .map_or(Ok(()), |error| Err(String::from_utf8_lossy(error).trim_end().to_owned()));
            }
            Err(RunError::Unavailable(_)) if !session.hub.is_closed() => {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            Err(RunError::Unavailable(cause)) => cause,
            // A second attempt could double the element.
            Err(error @ RunError::Unknown) => return Err(error.to_string()),
        };
        if Instant::now() >= deadline {
            return Err(cause);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// The slot of the key that the pop `args` has taken from, and the write that restores it. `None` if its `reply` has no element.
fn undoing(args: &[&[u8]], reply: &[u8]) -> Option<(usize, Commands)> {
    let values = values_of(reply)?;
    let (key, taken) = values.split_first()?;
    let mut undo: Vec<&[u8]> = Vec::new();
    if is(args[0].get(..2)?, "bz") {
        // A score that has been set since is newer.
        undo.extend([&b"zadd"[..], key, b"nx"]);
        undo.extend(taken.as_chunks::<2>().0.iter().flat_map(|[member, score]| [*score, *member]));
    } else {
        let is_left = if is(args[0], "blmpop") {
            let key_count: usize = str::from_utf8(args.get(2)?).ok()?.parse().ok()?;
            is(args.get(3 + key_count)?, "left")
        } else {
            is(args[0], "blpop")
        };
        undo.extend([if is_left { &b"lpush"[..] } else { b"rpush" }, key]);
        undo.extend(taken.iter().rev());
    }
    let mut commands = Commands::default();
    commands.push(&undo);
    Some((slot_of(key), commands))
}

/// The strings and numbers in a reply of nested arrays, in order. `None` for any other reply.
fn values_of(mut reply: &[u8]) -> Option<Vec<&[u8]>> {
    let mut values = Vec::new();
    while let Some((kind, rest)) = reply.split_first() {
        let line_len = rest.iter().position(|byte| *byte == b'\r')?;
        let line = &rest[..line_len];
        reply = rest.get(line_len + 2..)?;
        match kind {
            b'*' => {}
            b',' => values.push(line),
            b'$' => {
                let len: usize = str::from_utf8(line).ok()?.parse().ok()?;
                values.push(reply.get(..len)?);
                reply = reply.get(len + 2..)?;
            }
            _ => return None,
        }
    }
    Some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_return_to_where_they_were() {
        for (pop, reply, expected) in [
            ("BRPOP a b 0", "*2|$1|b|$3|x\r\n|", Some("rpush b x\r\n")),
            ("blpop a 0", "*2|$1|a|$1|x|", Some("lpush a x")),
            ("blmpop 0 2 right a LEFT count 2", "*2|$1|a|*2|$1|x|$1|y|", Some("lpush a y x")),
            ("blmpop 0 1 left right", "*2|$4|left|*1|$1|x|", Some("rpush left x")),
            ("BZPOPMIN z 0", "*3|$1|z|$1|m|$3|1.5|", Some("zadd z nx 1.5 m")),
            ("bzmpop 0 1 z max count 2", "*2|$1|z|*2|*2|$1|m|,inf|*2|$1|n|,2|", Some("zadd z nx inf m 2 n")),
            ("brpop a 1", "*-1|", None),
            ("brpop a 1", "_|", None),
            ("brpop a 1", "-WRONGTYPE no list|", None),
        ] {
            let words = |line: &'static str| Vec::from_iter(line.split(' ').map(str::as_bytes));
            let expected = expected.map(|line| {
                let mut commands = Commands::default();
                commands.push(&words(line));
                (slot_of(words(line)[1]), commands)
            });
            assert_eq!(undoing(&words(pop), reply.replace('|', "\r\n").as_bytes()), expected, "{pop}");
        }
    }
}
