//! Branches on the application's own connections.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Identity};
use tokio::sync::oneshot;

use crate::limits::BRANCHES_MAX;
use crate::live::{Live, Step};
use crate::operation::{ProtocolName, Target};
use crate::participant::Script;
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
        term.require_extended("enlisting")?;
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

/// `None` if the transaction is no longer active.
pub async fn add_branch(live: &Live, resource: String) -> Option<Enlistment> {
    let (reply, replied) = oneshot::channel();
    live.send(Step::Enlist(Target::Resource(resource.clone()), reply)).await;
    let (xid, script) = replied.await.ok()?;
    Some(Enlistment { resource, xid: xid.to_string(), script })
}
