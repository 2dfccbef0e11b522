//! A branch that the application runs and prepares on its own connection. Its vote is whether the database lists it as prepared.
//!
//! The application's own word saves that listing, but only while the resource leads to the server that the branch's statements have
//! checked for. A server that has taken over may lack the branch.

use std::sync::Arc;

use atomic_commit::Outcome;
use sim_hooks::{planted, reached};
use transaction_contract::operation::{Action, Output};
use transaction_contract::participant::{
    Answer, Branch, BranchError, Ending, ErrorKind, InDoubt, Participant, Standing, within_timeout,
};
use transaction_contract::xid::Xid;

pub struct EnlistedBranch {
    database: Arc<dyn Participant>,
    xid: Xid,
    /// See [`Script::server`](transaction_contract::participant::Script::server).
    server: Option<String>,
    vote: Option<String>,
    /// Once it is known to be prepared.
    receipt: Option<String>,
}

impl EnlistedBranch {
    pub fn new(database: Arc<dyn Participant>, xid: Xid, server: Option<String>) -> EnlistedBranch {
        EnlistedBranch { database, xid, server, vote: None, receipt: None }
    }

    async fn find_receipt(&self) -> Result<Option<String>, BranchError> {
        let database = self.database.enlistable()?;
        if let Some(receipt) = self.vote.as_ref().and_then(|vote| database.receipt_in(&self.xid, vote)) {
            planted!(VoteOutlivesItsServer => return Ok(Some(receipt)));
            if self.server.is_some() && database.current_server().await == self.server {
                reached!("an application's vote saves a listing");
                return Ok(Some(receipt));
            }
        }
        database.confirm(&self.xid).await
    }
}

impl Branch for EnlistedBranch {
    fn receipt(&self) -> Option<String> {
        self.receipt.clone()
    }

    fn needs_record(&self) -> bool {
        false
    }

    fn take_vote(&mut self, vote: String) {
        self.vote = Some(vote);
    }

    fn execute<'a>(&'a mut self, _: &'a Action) -> Answer<'a, Output> {
        unreachable!("operations get a branch of their own")
    }

    fn prepare(&mut self) -> Answer<'_, ()> {
        Box::pin(async move {
            self.receipt = within_timeout(self.find_receipt()).await?;
            let missing = "the enlisted branch is not prepared there; run its `prepare` statements first, on a connection to that database";
            self.receipt.as_ref().map(drop).ok_or_else(|| BranchError::new(ErrorKind::Rejected, missing))
        })
    }

    fn finish(self: Box<Self>, decision: Outcome) -> Answer<'static, Ending> {
        Box::pin(async move {
            let database = self.database.enlistable()?;
            if self.receipt.is_none()
                && let Some(ending) = ending_unless_prepared(&*self.database, &self.xid).await?
            {
                return Ok(ending);
            }
            database.finish_prepared(&self.xid, decision).await.map(|()| decision.into())
        })
    }
}

/// Tries again to end a branch whose transaction aborted without its vote.
pub async fn roll_back(database: &dyn Participant, branch: &InDoubt) -> Result<Ending, BranchError> {
    match ending_unless_prepared(database, &branch.xid).await? {
        Some(ending) => Ok(ending),
        None => database.finish(branch, Outcome::Abort).await,
    }
}

/// Fails while the branch runs (KnownRollback). The scan ends its session, and also finds a branch that begins after this.
async fn ending_unless_prepared(
    database: &dyn Participant,
    xid: &Xid,
) -> Result<Option<Ending>, BranchError> {
    match database.enlistable()?.standing(xid).await? {
        Standing::Running => {
            planted!(RollbackIsPresumed => return Ok(Some(Ending::RolledBack)));
            Err(BranchError::unavailable("the branch is still open on the application's connection"))
        }
        Standing::Prepared => Ok(None),
        Standing::Ended(ending) => Ok(Some(ending)),
    }
}
