//! The core's requests, as calls to participants.

use std::sync::Arc;

use atomic_commit::Outcome;
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use trace_spans::Span;
use transaction_contract::operation::Target;
use transaction_contract::participant::{
    Branch, BranchError, Ending, ErrorKind, InDoubt, guarded, within_timeout,
};

use super::enlisted;
use crate::term::Term;
use crate::twins;

/// What a call came back with.
pub enum Response {
    /// With the branch, unless it was dropped at the deadline.
    Vote(Option<Box<dyn Branch>>, Result<(), BranchError>),
    /// With the outcome, if the participant has ended the branch already.
    PreCommitted(Option<Outcome>),
    Ended(Ending),
    /// The core will repeat the request.
    Failed(BranchError),
}

/// Makes a call in its span.
pub async fn traced(mut span: Span, call: BoxFuture<'static, Response>) -> Response {
    let response = span.scope(call).await;
    if let Response::Vote(_, Err(error)) | Response::Failed(error) = &response {
        span.fail(error);
    }
    response
}

pub async fn prepare(mut branch: Box<dyn Branch>, deadline: Instant) -> Response {
    match tokio::time::timeout_at(deadline, guarded(branch.prepare())).await {
        Ok(vote) => Response::Vote(Some(branch), vote),
        Err(_) => {
            Response::Vote(None, Err(BranchError::new(ErrorKind::Timeout, "timed out while preparing")))
        }
    }
}

pub async fn pre_commit(term: Arc<Term>, target: Target, branch: InDoubt) -> Response {
    let call = async { term.participants.find(&target)?.pre_commit(&branch.xid).await };
    within_timeout(call).await.map_or_else(Response::Failed, Response::PreCommitted)
}

/// The first try, on the branch's own connection.
pub async fn finish(branch: Box<dyn Branch>, outcome: Outcome) -> Response {
    within_timeout(branch.finish(outcome)).await.map_or_else(Response::Failed, Response::Ended)
}

/// Every other try, which verifies the outcome.
pub async fn finish_in_doubt(term: Arc<Term>, target: Target, branch: InDoubt, outcome: Outcome) -> Response {
    finish_verified(&term, &target, &branch, outcome).await.map_or_else(Response::Failed, Response::Ended)
}

pub async fn finish_verified(
    term: &Term,
    target: &Target,
    branch: &InDoubt,
    outcome: Outcome,
) -> Result<Ending, BranchError> {
    within_timeout(async {
        let participant = term.participants.find(target)?;
        if outcome == Outcome::Abort {
            twins::cleared(term, target, branch.xid.attempt).await?;
        }
        participant.finish(branch, outcome).await
    })
    .await
}

/// The same for an enlisted branch that has not voted.
pub async fn roll_back_enlisted(term: Arc<Term>, target: Target, branch: InDoubt) -> Response {
    let call = async {
        let database = term.participants.find(&target)?;
        twins::cleared(&term, &target, branch.xid.attempt).await?;
        enlisted::roll_back(&*database, &branch).await
    };
    within_timeout(call).await.map_or_else(Response::Failed, Response::Ended)
}
