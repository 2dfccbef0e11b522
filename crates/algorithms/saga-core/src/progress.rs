//! What the coordinator does next for a transaction, and what the answers of its branches mean.
//!
//! Invariants:
//!   DurableFirst  a call depends only on the stored record, so any leader makes the same calls, at least once
//!   AllOrNothing  a finished transaction has every forward call done, or every branch that may have run undone;
//!                 a call that an operator has skipped counts as done
//!   NoGuessing    a prepared message is delivered or dropped only on a definite answer of its sender

use crate::transaction::{Callback, ChangeError, Millis, Status, TransType, Transaction};

/// Back-off stops doubling here, unless the transaction's own interval is longer.
const RETRY_INTERVAL_MAX_SECONDS: u64 = 600;

/// One of a transaction's callbacks. Branches are named by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The question to a prepared message's sender.
    CheckBack,
    /// A branch's action, confirm or commit.
    Forward(usize),
    /// A branch's compensate, cancel or rollback.
    Undo(usize),
}

/// What a call came to. The text is for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It is done.
    Success,
    /// The service refuses for good.
    Failure(String),
    /// The service is still working on it.
    Ongoing,
    /// No answer came, or an error. The call may have taken effect.
    Unknown(String),
}

/// What the driver has to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Make these calls, all at once.
    Call(Vec<Target>),
    /// Nothing is due before this time.
    SleepUntil(Millis),
    /// Nothing is left to do.
    Finished,
}

impl Transaction {
    /// Records the answers of one round of calls, then makes the changes of status that need no call.
    pub fn advance(&mut self, answers: &[(Target, Answer)], now: Millis) {
        // A client or another leader may have moved the transaction on since the calls were made.
        let pending = self.pending();
        let answers: Vec<_> = answers.iter().filter(|(target, _)| pending.contains(target)).collect();
        if let Some(reason) =
            answers.iter().find_map(|(target, answer)| self.rollback_reason_of(*target, answer))
        {
            self.begin_rollback(reason);
        }
        for (target, answer) in answers {
            self.record(*target, answer, now);
        }
        if self.status == Status::Prepared && self.check_back.status == Status::Succeed {
            self.status = Status::Submitted;
        }
        self.finish_if_done();
        if self.rolls_back_at().is_some_and(|deadline| deadline <= now) {
            let seconds = self.options.timeout_seconds.unwrap_or_default();
            self.begin_rollback(format!("timed out after {seconds} seconds"));
            self.finish_if_done();
        }
    }

    /// What to do after [`Transaction::advance`].
    pub fn next_step(&self, now: Millis) -> Step {
        let pending = self.pending();
        let due: Vec<Target> = pending.iter().copied().filter(|target| self.due_at(*target) <= now).collect();
        if !due.is_empty() {
            return Step::Call(due);
        }
        self.wakes_at().map_or(Step::Finished, Step::SleepUntil)
    }

    /// Whether a call that [`Transaction::next_step`] named earlier is still to be made. A stop, a skip or a time-out may have come since.
    pub fn is_due(&self, target: Target, now: Millis) -> bool {
        let has_timed_out = self.rolls_back_at().is_some_and(|deadline| deadline <= now);
        !has_timed_out && self.pending().contains(&target) && self.due_at(target) <= now
    }

    /// Counts a pending call as done without making it. `op` is dtm's name for the call. A repeat changes nothing.
    pub fn skip(&mut self, branch_id: &str, op: &str, now: Millis) -> Result<(), ChangeError> {
        let refused =
            |reason: &str| ChangeError::Refused(format!("cannot skip {op} of branch {branch_id}: {reason}"));
        let index = self.branches.iter().position(|branch| branch.id == branch_id);
        let target = match index {
            Some(index) if op == self.trans_type.forward_op() => Target::Forward(index),
            Some(index) if Some(op) == self.trans_type.undo_op() => Target::Undo(index),
            _ => return Err(refused("the transaction has no such call")),
        };
        if self.callback(target).is_skipped {
            return Ok(());
        }
        // The operator has decided about the call that it saw. The transaction may have moved on since.
        if !self.pending().contains(&target) {
            return Err(refused("the transaction does not wait for that call"));
        }
        let callback = self.callback_mut(target);
        callback.finish(Status::Succeed, now);
        callback.is_skipped = true;
        Ok(())
    }

    /// When the next call or time-out is due.
    pub fn wakes_at(&self) -> Option<Millis> {
        self.pending().into_iter().map(|target| self.due_at(target)).chain(self.rolls_back_at()).min()
    }

    /// Whether nothing more happens before a retry or a delay is over.
    pub fn is_stalled(&self, now: Millis) -> bool {
        let pending = self.pending();
        !pending.is_empty() && pending.into_iter().all(|target| self.due_at(target) > now)
    }

    /// Whether a call has to be repeated.
    pub fn is_retrying(&self) -> bool {
        self.pending().into_iter().any(|target| self.callback(target).retry.is_some())
    }

    /// The error of a call that failed and will be made again. A branch that says it is still running has not failed.
    pub fn last_failure(&self) -> Option<&str> {
        let mut retries =
            self.pending().into_iter().filter_map(|target| self.callback(target).retry.as_ref());
        retries.find(|retry| retry.doublings > 0).map(|retry| retry.last_error.as_str())
    }

    /// The URL of a call, and what has come of it.
    pub fn callback(&self, target: Target) -> &Callback {
        match target {
            Target::CheckBack => &self.check_back,
            Target::Forward(index) => &self.branches[index].forward,
            Target::Undo(index) => &self.branches[index].undo,
        }
    }

    /// The calls whose turn it is, due or not.
    pub fn pending(&self) -> Vec<Target> {
        let indexes = 0..self.branches.len();
        let mut targets: Vec<Target> = match self.status {
            Status::Prepared if self.trans_type == TransType::Msg => vec![Target::CheckBack],
            Status::Submitted => {
                indexes.filter(|index| self.may_go_forward(*index)).map(Target::Forward).collect()
            }
            Status::Aborting => indexes
                .filter(|index| self.branches[*index].needs_undo && self.may_undo(*index))
                .map(Target::Undo)
                .collect(),
            Status::Prepared | Status::Succeed | Status::Failed => Vec::new(),
        };
        targets.retain(|target| self.callback(*target).status == Status::Prepared);
        targets
    }

    fn callback_mut(&mut self, target: Target) -> &mut Callback {
        match target {
            Target::CheckBack => &mut self.check_back,
            Target::Forward(index) => &mut self.branches[index].forward,
            Target::Undo(index) => &mut self.branches[index].undo,
        }
    }

    fn due_at(&self, target: Target) -> Millis {
        match (&self.callback(target).retry, target) {
            (Some(retry), _) => retry.due_at,
            (None, Target::CheckBack) => {
                self.after_creation(self.options.timeout_seconds.unwrap_or_default())
            }
            (None, Target::Forward(_)) if self.options.delay_seconds > 0 => {
                self.after_creation(self.options.delay_seconds)
            }
            (None, _) => 0,
        }
    }

    /// When it times out, if it can in its present status.
    pub fn rolls_back_at(&self) -> Option<Millis> {
        let may_time_out = match self.trans_type {
            TransType::Saga => self.status == Status::Submitted,
            TransType::Tcc | TransType::Xa => self.status == Status::Prepared,
            TransType::Msg => false,
        };
        self.options.timeout_seconds.filter(|_| may_time_out).map(|seconds| self.after_creation(seconds))
    }

    fn after_creation(&self, seconds: u32) -> Millis {
        self.created_at + u64::from(seconds) * 1000
    }

    /// Only a saga's action and a check-back may refuse. Everything else is past the decision and must succeed in the end.
    fn may_refuse(&self, target: Target) -> bool {
        match target {
            Target::CheckBack => true,
            Target::Forward(_) => self.trans_type == TransType::Saga,
            Target::Undo(_) => false,
        }
    }

    fn rollback_reason_of(&self, target: Target, answer: &Answer) -> Option<String> {
        match (target, answer) {
            _ if !self.may_refuse(target) => None,
            (Target::CheckBack, Answer::Failure(text)) => Some(format!("the check-back refused: {text}")),
            (Target::Forward(index), Answer::Failure(text)) => {
                Some(format!("branch {} refused: {text}", self.branches[index].id))
            }
            (Target::Forward(_), Answer::Ongoing | Answer::Unknown(_)) => {
                let retries = self.branches.iter().filter_map(|branch| branch.forward.retry.as_ref());
                let made = retries.fold(0, |sum: u32, retry| sum.saturating_add(retry.attempts));
                let limit = self.options.retry_limit.filter(|limit| made >= *limit)?;
                Some(format!("reached the limit of {limit} retries"))
            }
            _ => None,
        }
    }

    fn record(&mut self, target: Target, answer: &Answer, now: Millis) {
        let may_refuse = self.may_refuse(target);
        let interval = u64::from(self.options.retry_interval_seconds);
        let callback = self.callback_mut(target);
        match answer {
            Answer::Success => callback.finish(Status::Succeed, now),
            Answer::Failure(_) if may_refuse => callback.finish(Status::Failed, now),
            Answer::Ongoing => callback.schedule_retry("still running", interval, false, now),
            Answer::Failure(text) | Answer::Unknown(text) => {
                callback.schedule_retry(text, interval, true, now)
            }
        }
    }

    fn finish_if_done(&mut self) {
        match self.status {
            Status::Submitted if self.pending().is_empty() => self.status = Status::Succeed,
            Status::Aborting if self.pending().is_empty() => self.status = Status::Failed,
            _ => {}
        }
    }
}

impl Callback {
    fn finish(&mut self, status: Status, now: Millis) {
        (self.status, self.finished_at) = (status, Some(now));
    }

    fn schedule_retry(&mut self, error: &str, interval_seconds: u64, backs_off: bool, now: Millis) {
        let retry = self.retry.get_or_insert_default();
        if !backs_off {
            retry.doublings = 0;
        }
        let doubled = interval_seconds.saturating_mul(2u64.saturating_pow(retry.doublings));
        retry.due_at = now + doubled.min(RETRY_INTERVAL_MAX_SECONDS.max(interval_seconds)) * 1000;
        retry.doublings = retry.doublings.saturating_add(backs_off.into());
        retry.attempts = retry.attempts.saturating_add(1);
        error.clone_into(&mut retry.last_error);
    }
}
