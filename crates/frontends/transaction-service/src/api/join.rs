//! Who may take a step of an active transaction: its owner, or a service that it was shared with.

use etcd_machine::Caller;
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use service_kit::{ApiError, Identity};
use transaction_contract::xid::TransactionId;

use super::inspect::{find_own, missing};
use super::message::{Call, Reply};
use super::transactions::refuse_step;
use crate::parts::Intent;
use crate::record::{Record, State};
use crate::term::{Known, Term};

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Shared {
    /// A secret that lets one service of any user join.
    part: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Finished {
    /// Always true. The work takes effect if the transaction commits.
    part_finished: bool,
}

pub async fn share(term: &Term, identity: &Identity, id: &str, call: &Call) -> Result<Reply, ApiError> {
    match find_for_step(term, identity, id, call, Intent::Work).await? {
        Known::Open(live) if live.record().state == State::Active => {
            Ok(Reply::ok(&Shared { part: live.parts().share()? }))
        }
        known => refuse_step(&known).await,
    }
}

pub async fn finish(term: &Term, id: &str, call: &Call) -> Result<Reply, ApiError> {
    find_joined(term, id, call, Intent::Finish).await.map(|_| Reply::ok(&Finished { part_finished: true }))
}

/// A joiner works with its own rights.
pub fn joiner(identity: &Identity, call: &Call) -> Option<Caller> {
    call.parameter("part").map(|_| identity.caller.clone())
}

pub async fn find_for_step(
    term: &Term,
    identity: &Identity,
    id: &str,
    call: &Call,
    intent: Intent,
) -> Result<Known, ApiError> {
    match (call.parameter("part"), intent) {
        (Some(_), _) => find_joined(term, id, call, intent).await,
        (None, Intent::Abort) => find_own(term, identity, id).await,
        (None, _) => find_attempt(term, identity, id).await,
    }
}

/// Refuses a client's own id for an active attempt: a late step of one attempt must not reach the next.
pub async fn find_attempt(term: &Term, identity: &Identity, id: &str) -> Result<Known, ApiError> {
    let known = find_own(term, identity, id).await?;
    let is_misnamed =
        |it: &Record| it.state == State::Active && it.id.stem().is_some() && it.id.to_string() != id;
    match known.with(is_misnamed) {
        true => Err(ApiError::invalid("a step takes the id that begin has answered with")),
        false => Ok(known),
    }
}

/// The secrets end with the active phase, so a later joiner learns no details.
async fn find_joined(term: &Term, id: &str, call: &Call, intent: Intent) -> Result<Known, ApiError> {
    let (Some(secret), Some(joiner)) = (call.parameter("part"), call.parameter("joiner")) else {
        return Err(ApiError::invalid("a service that joins needs the parameters part and joiner"));
    };
    let id = TransactionId::try_from(id.to_owned()).map_err(ApiError::invalid)?;
    if id.sequence().is_none() {
        return Err(ApiError::invalid("a step takes the id that begin has answered with"));
    }
    let Some(known) = term.find(&id)? else {
        term.confirm_leading().await?;
        return Err(missing(term, &id));
    };
    match (&known, known.with(|record| record.state)) {
        (Known::Open(live), State::Active) => live.parts().admit(&secret, &joiner, intent)?,
        // The commit would not have begun with an unfinished part, so this repeats a request whose answer was lost.
        (_, State::Preparing | State::PreCommitted | State::Committed) if intent == Intent::Finish => {}
        (_, State::Aborted) => {
            return Err(ApiError::new(StatusCode::CONFLICT, "aborted", format!("transaction {id} aborted")));
        }
        _ => return Err(ApiError::conflict(format_args!("transaction {id} is no longer active"))),
    }
    Ok(known)
}
