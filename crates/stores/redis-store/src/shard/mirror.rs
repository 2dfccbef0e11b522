//! Answers requests while the cluster is a mirror: as a replica of Redis does, it runs the reads of a pipeline and refuses the rest.

use futures_util::future::BoxFuture;
use redis_machine::args::is;
use redis_machine::{Batch, Commands, Error, Outcome, Output, Request};

use super::{Mode, RunError, Shard};

const READ_ONLY: &str = "You can't write against a read only replica.";
const LOADING: &str = "this mirror is still copying the keyspace";

/// The outcome of a request that the log has refused, or that would read a part of a copy.
pub(super) fn answer<'a>(shard: &'a Shard, request: &'a Request) -> BoxFuture<'a, Result<Outcome, RunError>> {
    Box::pin(async move {
        let is_copying = shard.node().is_copying();
        let Request::Batch(batch) = request else {
            let why = if is_copying { LOADING.to_owned() } else { node::ProposeError::ReadOnly.to_string() };
            return Err(RunError::Unavailable(why));
        };
        let refusal = if is_copying {
            Error::with_code("LOADING", LOADING)
        } else {
            Error::with_code("READONLY", READ_ONLY)
        };
        let mut outcome = Outcome { db: batch.db, ..Outcome::default() };
        shard.barrier().await?;
        for commands in steps(&batch.commands) {
            let step = Request::Batch(Batch { commands, rights: batch.rights.clone(), ..*batch });
            outcome.append(shard.read(&step, Mode::Read).await.unwrap_or_else(|| {
                let mut out = Output::new(batch.is_resp3);
                out.error(&refusal);
                Outcome {
                    ends: vec![out.bytes.len()],
                    replies: out.bytes,
                    db: batch.db,
                    ..Outcome::default()
                }
            }));
            if outcome.refusal.is_some() {
                break;
            }
        }
        Ok(outcome)
    })
}

/// Each command by itself, and each transaction as a whole.
fn steps(commands: &Commands) -> Vec<Commands> {
    let (mut cursor, mut args, mut steps, mut is_in_transaction) =
        (commands.cursor(), Vec::new(), Vec::<Commands>::new(), false);
    while cursor.read(&mut args) {
        if !is_in_transaction {
            steps.push(Commands::default());
        }
        steps.last_mut().into_iter().for_each(|step| step.push(&args));
        is_in_transaction = if is_in_transaction { !is(args[0], "exec") } else { is(args[0], "multi") };
    }
    steps
}
