//! Logs a command or transaction in parts, so that no entry is too large to replicate or holds up other writes on its way.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use redis_machine::args::is;
use redis_machine::limits::ENTRY_BYTES_MAX;
use redis_machine::limits::parts::{Assembled, INTERRUPTED, Part, Stretch, check_step, stretches};
use redis_machine::{Batch, Commands, Cursor, Error, Outcome, Output, Request};
use sim_hooks::{knob, planted, reached};

use super::Link;
use crate::shard::{Mode, RunError};

knob! {
    /// A larger step is logged in parts.
    const WHOLE_BYTES_MAX: usize = 16 << 20, simulated: 256..=16 << 10;
    /// Each waits for the commit of the one before it.
    const PART_BYTES: usize = 2 << 20, simulated: 4 << 10..=64 << 10;
}

/// A step has no effect if its parts were dropped, or its script has lost the hold on the shard. It is sent this often.
const ATTEMPTS_MAX: usize = 3;

/// How the parts of a step have fared.
enum Upload {
    Complete,
    Refused(Error),
}

impl Link {
    /// Whether `batch` must go through [`run_in_parts`](Link::run_in_parts).
    #[inline]
    pub(super) fn needs_parts(&self, batch: &Batch, mode: Mode) -> bool {
        batch.commands.size() > WHOLE_BYTES_MAX.get() && self.takes_parts(batch, mode)
    }

    #[cold]
    fn takes_parts(&self, batch: &Batch, mode: Mode) -> bool {
        // The machine keeps parts by their connection, and what the member sends itself has none.
        if batch.client.number == 0 {
            return false;
        }
        // Reads, messages and a mirror's refusals need no entry, but may be forwarded in one frame.
        let is_mirror = self.local().is_some_and(|shard| shard.node().is_read_only());
        let is_logged = mode == Mode::Log && !batch.may_only_publish() && !is_mirror;
        is_logged || batch.commands.size() > ENTRY_BYTES_MAX
    }

    /// Runs the steps in order, until one blocks or is refused.
    pub(super) fn run_in_parts<'a>(&'a self, batch: &'a Batch) -> BoxFuture<'a, Result<Outcome, RunError>> {
        Box::pin(async move {
            let mut outcome = Outcome { db: batch.db, ..Outcome::default() };
            let mut caller = Batch { commands: Commands::default(), rights: batch.rights.clone(), ..*batch };
            for stretch in stretches(&batch.commands, WHOLE_BYTES_MAX.get()) {
                let (result, commands) = match stretch {
                    Stretch::Small(steps) => (self.run_whole(&caller, steps.to_commands()).await, steps),
                    Stretch::Large(step) => (self.run_large(&caller, step).await, step),
                };
                match result {
                    Ok(next) => outcome.append(next),
                    Err(error) => {
                        return Err(if outcome.ends.is_empty() { error } else { RunError::Unknown });
                    }
                }
                if outcome.refusal.is_some() || outcome.blocked_ms.is_some() {
                    break;
                }
                caller.db = outcome.db;
                if has_transaction(commands) {
                    caller.watches = 0;
                }
            }
            Ok(outcome)
        })
    }

    async fn run_whole(&self, caller: &Batch, commands: Commands) -> Result<Outcome, RunError> {
        self.run(&mut Request::Batch(Batch { commands, ..caller.clone() }), Mode::Log).await
    }

    async fn run_large(&self, caller: &Batch, step: Cursor<'_>) -> Result<Outcome, RunError> {
        if let Err(error) = check_step(step) {
            return self.refuse(caller, step, &error).await;
        }
        let step_len = step.as_bytes().len();
        for _ in 0..ATTEMPTS_MAX {
            let upload: u64 = rand::random();
            match self.upload(caller, upload, step.as_bytes()).await? {
                Upload::Complete => {}
                Upload::Refused(error) => return self.refuse(caller, step, &error).await,
            }
            let assembled = Assembled {
                batch: caller.clone(),
                upload,
                step_len: step_len as u64,
                has_script: step.has_script(),
            };
            let outcome = self.run(&mut Request::Assembled(assembled), Mode::Log).await?;
            planted!(LargeRequestRunsTwice => if upload.is_multiple_of(2) { continue });
            if !outcome.ends.is_empty() || outcome.refusal.is_some() {
                reached!("a Redis request has been logged in parts");
                return Ok(outcome);
            }
        }
        self.refuse(caller, step, &INTERRUPTED).await
    }

    async fn upload(&self, caller: &Batch, upload: u64, step: &[u8]) -> Result<Upload, RunError> {
        for (offset, bytes) in (0..).step_by(PART_BYTES.get()).zip(step.chunks(PART_BYTES.get())) {
            let part = Part {
                client: caller.client,
                upload,
                offset,
                step_len: step.len() as u64,
                bytes: Bytes::copy_from_slice(bytes),
                quota_bytes: 0,
            };
            let outcome = match self.run(&mut Request::Part(part), Mode::Log).await {
                // Whatever has become of this part, the step will not run.
                Err(error @ RunError::Unknown) => return Err(RunError::Unavailable(error.to_string())),
                result => result?,
            };
            if outcome.refusal.is_some() {
                return Ok(Upload::Refused(INTERRUPTED));
            }
            if !outcome.replies.is_empty() {
                return Ok(Upload::Refused(Error(
                    String::from_utf8_lossy(&outcome.replies).into_owned().into(),
                )));
            }
        }
        Ok(Upload::Complete)
    }

    /// Answers a step with `error`. A command runs in its place, for the rest of the outcome, and to end a transaction's watches.
    async fn refuse(&self, caller: &Batch, step: Cursor<'_>, error: &Error) -> Result<Outcome, RunError> {
        let mut stand_in = Commands::default();
        let mut out = Output::new(caller.is_resp3);
        if has_transaction(step) {
            stand_in.push(&[b"unwatch"]);
            let cause = error.0.trim_start_matches("ERR ");
            out.error(&Error::with_code(
                "EXECABORT",
                format_args!("Transaction discarded because of: {cause}"),
            ));
        } else {
            stand_in.push(&[b"ping"]);
            out.error(error);
        }
        let outcome = self.run_whole(caller, stand_in).await?;
        Ok(match outcome.refusal {
            Some(_) => outcome,
            None => Outcome { ends: vec![out.bytes.len()], replies: out.bytes, ..outcome },
        })
    }
}

fn has_transaction(mut commands: Cursor<'_>) -> bool {
    std::iter::from_fn(|| commands.skip_counted()).any(|(name, _)| is(name, "multi"))
}
