//! Branches on the application's own connections.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Identity};
use tokio::sync::oneshot;
use transaction_contract::operation::{ProtocolName, Target};
use transaction_contract::participant::Script;

use super::message::Call;
use crate::limits::{BRANCHES_MAX, OFFERS_MAX};
use crate::live::{Live, Step};
use crate::record::{BranchRecord, BranchState, Role, State};
use crate::term::Term;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(inline)]
pub struct Enlist {
    /// The database that the application's connection leads to.
    pub resource: String,
}

/// A branch that the application runs on its own connection.
#[derive(Serialize, JsonSchema)]
pub struct Enlistment {
    resource: String,
    /// The branch's name.
    xid: String,
    #[serde(flatten)]
    script: Script,
}

/// Refuses what could never be enlisted.
pub fn check(
    term: &Term,
    identity: &Identity,
    resources: &[String],
    protocol: ProtocolName,
) -> Result<(), ApiError> {
    if resources.len() > BRANCHES_MAX {
        return Err(ApiError::invalid(format_args!("a transaction has at most {BRANCHES_MAX} participants")));
    }
    for target in resources.iter().cloned().map(Target::Resource) {
        if protocol != ProtocolName::TwoPhase {
            return Err(ApiError::invalid(
                "a SQL database has only one prepared state, so it cannot take part in 3PC",
            ));
        }
        term.participants
            .find_for(identity, &target)?
            .enlistable()
            .map_err(|error| ApiError::invalid(error.at(&target)))?;
        term.check_share(&[target].into())?;
    }
    Ok(())
}

/// The resources in the parameter `offer`, if the request has it.
pub fn offers(call: &Call) -> Result<Option<Vec<String>>, ApiError> {
    let Some(list) = call.parameter("offer") else { return Ok(None) };
    let names: BTreeSet<&str> = list.split(',').filter(|name| !name.is_empty()).collect();
    if names.len() > OFFERS_MAX {
        return Err(ApiError::invalid(format_args!("offer names at most {OFFERS_MAX} resources")));
    }
    Ok(Some(names.into_iter().map(str::to_owned).collect()))
}

/// Drops the offered branches that their client has not begun. Once the transaction has left its active phase, this is a repetition.
pub fn drop_unused(live: &Live, unused: &[String]) -> Result<(), ApiError> {
    let mut record = live.record();
    if record.state != State::Active {
        return Ok(());
    }
    let index_of = |name: &String| {
        let is_named =
            |it: &BranchRecord| it.role == Role::Offer && record.xid(it.number).to_string() == *name;
        let index = record.branches.iter().position(is_named);
        index.ok_or_else(|| ApiError::invalid(format_args!("the branch {name} was not offered")))
    };
    for index in unused.iter().map(index_of).collect::<Result<Vec<_>, _>>()? {
        record.branches[index].state = BranchState::Unused;
    }
    Ok(())
}

/// `None` if the transaction is no longer active, or if an offer cannot be made.
pub async fn add_branch(live: &Live, resource: String, role: Role) -> Option<Enlistment> {
    let (reply, replied) = oneshot::channel();
    live.send(Step::Enlist(Target::Resource(resource.clone()), role, reply)).await;
    let (xid, script) = replied.await.ok()?;
    Some(Enlistment { resource, xid: xid.to_string(), script })
}
