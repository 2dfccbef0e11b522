//! A branch that the application runs and prepares on its own connection. Its vote is whether the database lists it as prepared.

use std::sync::Arc;

use atomic_commit::Outcome;

use crate::operation::{Action, Output};
use crate::participant::{Answer, Branch, BranchError, Ending, ErrorKind, Participant, within_timeout};
use crate::xid::Xid;

pub struct EnlistedBranch {
    database: Arc<dyn Participant>,
    xid: Xid,
    /// Once it is known to be prepared.
    receipt: Option<String>,
}

impl EnlistedBranch {
    pub fn new(database: Arc<dyn Participant>, xid: Xid) -> EnlistedBranch {
        EnlistedBranch { database, xid, receipt: None }
    }
}

impl Branch for EnlistedBranch {
    fn receipt(&self) -> Option<String> {
        self.receipt.clone()
    }

    fn needs_record(&self) -> bool {
        false
    }

    fn execute<'a>(&'a mut self, _: &'a Action) -> Answer<'a, Output> {
        unreachable!("operations get a branch of their own")
    }

    fn prepare(&mut self) -> Answer<'_, ()> {
        Box::pin(async move {
            self.receipt = within_timeout(self.database.enlistable()?.confirm(&self.xid)).await?;
            let missing = "the enlisted branch is not prepared there; run its `prepare` statements first, on a connection to that database";
            self.receipt.as_ref().map(drop).ok_or_else(|| BranchError::new(ErrorKind::Rejected, missing))
        })
    }

    fn finish(self: Box<Self>, decision: Outcome) -> Answer<'static, Ending> {
        Box::pin(async move {
            let database = self.database.enlistable()?;
            // If the application prepares it after this, the scan rolls it back.
            if self.receipt.is_none() && database.confirm(&self.xid).await?.is_none() {
                return Ok(Ending::RolledBack);
            }
            database.finish_prepared(&self.xid, decision).await.map(|()| decision.into())
        })
    }
}
