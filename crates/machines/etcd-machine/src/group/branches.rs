//! Executes the commands of branches, and keeps all others away from their keys (`branch/mod.rs`).

use state_machine::Feature;
use storage::EngineError;

use super::Group;
use crate::branch::{
    self, Access, Ahead, BranchCommand, BranchId, BranchState, BranchWrite, Claim, Intent, LockChange,
    Prepare,
};
use crate::range::latest;
use crate::write::Fallible;
use crate::{Command, KvError, LeaseId, auth, lease, needs_of};

impl Group {
    /// LocksHold: whether `command` must wait for a prepared branch. Both sides of a transaction count.
    pub(super) fn is_blocked(&mut self, command: &Command) -> Result<bool, EngineError> {
        if self.locks.is_empty() && self.locks.waiting.is_empty() {
            return Ok(false);
        }
        self.check_locks(command)
    }

    #[inline(never)]
    fn check_locks(&mut self, command: &Command) -> Result<bool, EngineError> {
        if self.locks.waiting.have_all_given_up(self.meta.wall) {
            self.change_locks(LockChange::EndAllWaits);
        }
        let is_blocked = match command {
            // `prepare` looks for itself, after it has recognised a repeat.
            Command::Branch(_) => return Ok(false),
            Command::LeaseRevoke { id } => return self.is_lease_blocked(*id),
            // Without changes it only raises the revision.
            Command::Import(import)
                if import.changes.is_empty() && self.meta.active.has(Feature::LeasedTransactions) =>
            {
                false
            }
            Command::Import(_) => !self.locks.is_empty(),
            _ => !self.locks.blockers(&needs_of(command)).is_empty(),
        };
        if is_blocked {
            self.change_locks(LockChange::Wait(Claim::of_command(command), self.meta.wall));
        } else if !self.locks.waiting.is_empty() {
            self.end_wait(Claim::of_command(command));
        }
        Ok(is_blocked)
    }

    /// Whether a lease exists, and cannot end because a prepared branch holds one of its keys.
    pub(super) fn is_lease_blocked(&mut self, id: LeaseId) -> Result<bool, EngineError> {
        if (self.locks.is_empty() && self.locks.waiting.is_empty()) || !lease::exists(&self.store, id)? {
            return Ok(false);
        }
        let mut claims = Vec::new();
        let mut is_blocked = false;
        for key in lease::attached(&self.store, id) {
            let key = key?;
            let claim = Claim::new(&key, &[], Access::Delete);
            let is_locked = self.locks.is_locked(&key);
            is_blocked |= is_locked;
            if is_locked || self.locks.waiting.has(&claim) {
                claims.push(claim);
            }
        }
        if is_blocked {
            self.change_locks(LockChange::Wait(claims, self.meta.wall));
        } else {
            self.end_wait(claims);
        }
        Ok(is_blocked)
    }

    fn end_wait(&mut self, mut claims: Vec<Claim>) {
        claims.retain(|claim| self.locks.waiting.has(claim));
        if !claims.is_empty() {
            self.change_locks(LockChange::EndWait(claims));
            self.output.branches_finished = true;
        }
    }

    pub(super) fn branch(&mut self, command: BranchCommand) -> Fallible<BranchState> {
        match command {
            BranchCommand::Prepare(prepare) => self.prepare(prepare),
            BranchCommand::Commit(prepare) => self.commit(prepare),
            BranchCommand::Finish { id, commits } => self.finish(id, commits),
            BranchCommand::Forget(ids) => {
                ids.iter().for_each(|id| branch::forget(&mut self.store, id));
                Ok(Ok(BranchState::Unknown))
            }
        }
    }

    /// The answer to a branch that is not new, or may not go on.
    fn refusal(&mut self, prepare: &Prepare) -> Result<Option<Result<BranchState, KvError>>, EngineError> {
        if self.locks.is_prepared(&prepare.id) {
            return Ok(Some(Ok(BranchState::Prepared)));
        }
        if let Some(ending) = branch::ending(&self.store, &prepare.id)? {
            return Ok(Some(Ok(ending)));
        }
        if !branch::pass_fence(&mut self.store, prepare.coordinator, prepare.epoch)? {
            return Ok(Some(Ok(BranchState::Fenced)));
        }
        for read in &prepare.reads {
            if latest(&self.store, &read.key)?.map_or(0, |pair| pair.mod_revision) != read.revision {
                return Ok(Some(Ok(BranchState::StaleRead(read.key.clone()))));
            }
        }
        if !self.locks.blockers(&auth::needs_of_prepare(prepare)).is_empty() {
            return Ok(Some(Err(KvError::Locked)));
        }
        // The branch's member has waited for these in vain. One that has not given up is listed again at its next refusal.
        let overtaken =
            self.locks.ahead_of(prepare, self.meta.wall).filter(|(_, ahead)| *ahead == Ahead::Unblocked);
        let overtaken = overtaken.map(|(claim, _)| claim.clone()).collect();
        self.end_wait(overtaken);
        Ok(None)
    }

    fn commit(&mut self, prepare: Prepare) -> Fallible<BranchState> {
        if let Some(refusal) = self.refusal(&prepare)? {
            return Ok(refusal);
        }
        branch::end(&mut self.store, &prepare.id, true);
        self.write_keys(prepare.writes)
    }

    fn prepare(&mut self, prepare: Prepare) -> Fallible<BranchState> {
        if let Some(refusal) = self.refusal(&prepare)? {
            return Ok(refusal);
        }
        let reads = prepare.reads.into_iter().map(|read| read.key).collect();
        let intent = Intent { prepared_at: self.meta.wall, reads, writes: prepare.writes };
        branch::put_intent(&mut self.store, &prepare.id, &intent);
        self.change_locks(intent.locks(&prepare.id));
        Ok(Ok(BranchState::Prepared))
    }

    fn finish(&mut self, id: BranchId, commits: bool) -> Fallible<BranchState> {
        let Some(intent) = branch::intent(&self.store, &id)? else {
            let ending = branch::ending(&self.store, &id)?;
            if ending.is_none() && !commits {
                branch::end(&mut self.store, &id, false); // its prepare may still be on its way
            }
            return Ok(Ok(ending.unwrap_or(BranchState::Unknown)));
        };
        branch::end(&mut self.store, &id, commits);
        self.change_locks(LockChange::Release(id));
        self.output.branches_finished = true;
        if !commits {
            return Ok(Ok(BranchState::RolledBack));
        }
        self.write_keys(intent.writes)
    }

    fn write_keys(&mut self, writes: Vec<BranchWrite>) -> Fallible<BranchState> {
        self.write(|writer| {
            writes.into_iter().try_for_each(|write| writer.write_key(write))?;
            Ok(Ok(BranchState::Committed))
        })
    }

    fn change_locks(&mut self, change: LockChange) {
        self.locks.change(change.clone());
        self.lock_changes.push(change);
    }
}
