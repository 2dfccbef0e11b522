//! How an operator decides a transaction whose record went back in time, and which may have ended since.

use crate::transaction::{ChangeError, Status, TransType, Transaction};

impl Transaction {
    /// Whether a lost history may have ended it either way. Otherwise, going on only repeats that history's calls.
    ///
    /// Repeating a saga's action does not tell: after its compensation, a service's barrier skips the action and reports success.
    pub fn needs_decision(&self) -> bool {
        match self.trans_type {
            TransType::Saga => matches!(self.status, Status::Prepared | Status::Submitted),
            TransType::Tcc | TransType::Xa => self.status == Status::Prepared,
            // The check-back asks the sender, which has not gone back. Earlier releases stored messages without one.
            TransType::Msg => self.status == Status::Prepared && self.check_back.url.is_empty(),
        }
    }

    /// Has it go forward. Only a service's refusal can still roll a saga back.
    pub fn resume_forward(&mut self) -> Result<(), ChangeError> {
        match self.status {
            // Its sender decides.
            Status::Prepared if !self.needs_decision() => {}
            Status::Prepared | Status::Submitted => {
                self.status = Status::Submitted;
                self.options.timeout_seconds = None;
                self.options.retry_limit = None;
            }
            Status::Aborting | Status::Succeed | Status::Failed => return Err(self.decided_otherwise()),
        }
        Ok(())
    }

    /// Has every branch undone, since the lost history may have come further than the record says.
    pub fn resume_backward(&mut self) -> Result<(), ChangeError> {
        if self.needs_decision() {
            self.begin_rollback("rolled back by an operator after a fork".to_owned());
            let can_undo = self.trans_type.undo_op().is_some();
            self.branches.iter_mut().for_each(|branch| branch.needs_undo = can_undo);
            return Ok(());
        }
        if self.status == Status::Aborting { Ok(()) } else { Err(self.decided_otherwise()) }
    }

    /// Ends it without a call. dtm has no status for an unknown outcome, so the reason says it.
    pub fn forget(&mut self) -> Result<(), ChangeError> {
        self.force_stop()?;
        self.rollback_reason =
            Some("forgotten by an operator after a fork; its outcome is unknown".to_owned());
        Ok(())
    }

    fn decided_otherwise(&self) -> ChangeError {
        let (trans_type, status) = (self.trans_type.name(), self.status.name());
        ChangeError::Refused(format!(
            "a transaction of type {trans_type} with status '{status}' can only go on, or be forgotten"
        ))
    }
}
