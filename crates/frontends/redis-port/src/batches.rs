//! Sends one batch of a connection's commands to a shard.

use std::sync::LazyLock;
use std::time::Duration;

use redis_machine::{Commands, Error, Outcome, Reader, Request};
use redis_store::{Company, Label, Link, Mode, RunError, unix_ms};
use tokio::time::Instant;

use crate::meter::operation_name;
use crate::session::{ReplyMode, Session};

/// Answers `PING` and `ECHO` on a member that does not host the shard.
static EMPTY_SHARD: LazyLock<Reader> = LazyLock::new(Reader::default);

/// Between two attempts of writes that wait for a quorum.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long such writes wait if their client wants an answer after them. It is as long as any write waits.
const AWAITED_MAX: Duration = Duration::from_secs(15);

/// Why a batch has no outcome.
pub(crate) enum Failure {
    /// It had no effect.
    Refused(Error),
    /// It may still take effect.
    Unknown,
}

impl From<RunError> for Failure {
    fn from(error: RunError) -> Failure {
        match error {
            RunError::Unavailable(reason) => Failure::Refused(Error::with_code(
                "CLUSTERDOWN",
                format_args!("The cluster is down: {reason}"),
            )),
            RunError::Unknown => Failure::Unknown,
        }
    }
}

pub(crate) async fn propose(
    session: &Session,
    shard: usize,
    mut request: Request,
) -> Result<Outcome, Failure> {
    Ok(session.shards.link(shard).run(&mut request, Mode::Log).await?)
}

pub(crate) fn company_of(session: &Session) -> Company {
    let is_anonymous = !session.is_subscriber() && !session.tracking.ignores_own_writes;
    let first = session.pipeline.steps.first().map_or(session.last_command.spec, |step| Some(step.spec));
    let label = Label { operation: operation_name(first), client: session.client.address.ip() };
    Company { is_anonymous, label }
}

/// Whether the pipeline has writes whose client would not see a refusal. They wait for a quorum instead. The connection is not read
/// meanwhile, so its client is slowed down once the socket is full.
pub(crate) fn is_unobserved(session: &Session) -> bool {
    session.pipeline.has_muted_write()
        && (session.reply_mode == ReplyMode::Off || session.pipeline.steps.iter().all(|it| it.is_muted))
}

fn lacks_quorum(link: &Link) -> bool {
    link.leader().is_none() || link.local().is_some_and(|shard| shard.node().outage().is_some())
}

/// Runs a request again for as long as it is refused for lack of a quorum, and its port and shard exist.
async fn run_patiently(session: &Session, shard: usize, request: &mut Request) -> Result<Outcome, RunError> {
    let link = session.shards.link(shard);
    let is_awaited = session.reply_mode != ReplyMode::Off
        || session.last_command.spec.is_some_and(|last| matches!(last.name, "client|reply" | "reset"));
    let deadline = is_awaited.then(|| Instant::now() + AWAITED_MAX);
    loop {
        // The quorum may be back by the time that the refusal arrives.
        let has_lacked_quorum = lacks_quorum(link);
        let result = link.run_write(request, company_of(session)).await;
        let must_wait = matches!(result, Err(RunError::Unavailable(_)))
            && (has_lacked_quorum || lacks_quorum(link))
            && deadline.is_none_or(|deadline| Instant::now() < deadline)
            && !session.hub.is_closed()
            && session.hub.shards().shares(shard, &session.shards);
        if !must_wait {
            return result;
        }
        sim_hooks::reached!("a Redis write that asks for no reply waits for a quorum");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Runs `commands` on a shard, which may refuse some. They are left as they were.
pub(crate) async fn execute(
    session: &Session,
    shard: usize,
    commands: &mut Commands,
    mode: Mode,
) -> Result<Outcome, Failure> {
    let (link, batch) = (session.shards.link(shard), session.batch(shard, std::mem::take(commands)));
    if mode == Mode::Unordered
        && !session.is_subscriber()
        && link.local().is_none()
        && let Some(outcome) = EMPTY_SHARD.lock().read(&batch, unix_ms(), 0)
    {
        *commands = batch.commands;
        return Ok(outcome);
    }
    let mut request = Request::Batch(batch);
    let result = if mode == Mode::Log && is_unobserved(session) {
        Box::pin(run_patiently(session, shard, &mut request)).await
    } else if mode == Mode::Log {
        let tried = if session.pipeline.needs_trial() { link.try_as_read(&request).await } else { None };
        match tried {
            Some(outcome) => Ok(outcome),
            None => link.run_write(&mut request, company_of(session)).await,
        }
    } else {
        link.run(&mut request, mode).await
    };
    if let Request::Batch(batch) = request {
        *commands = batch.commands;
    }
    Ok(result?)
}
