//! Executes the commands of branches, and keeps all others away from their keys (`branch/mod.rs`).

use storage::EngineError;

use super::Group;
use crate::branch::{self, BranchCommand, BranchId, BranchState, Intent, LockChange, Prepare};
use crate::range::latest;
use crate::write::Fallible;
use crate::{Command, KvError, LeaseId, auth, lease, needs_of};

impl Group {
    /// LocksHold: whether `command` must wait for a prepared branch. Both sides of a transaction count.
    pub(super) fn is_blocked(&self, command: &Command) -> Result<bool, EngineError> {
        if self.locks.is_empty() {
            return Ok(false);
        }
        Ok(match command {
            // `prepare` looks for itself, after it has recognised a repeat.
            Command::Branch(_) => false,
            Command::Import(_) => true,
            Command::LeaseRevoke { id } => self.has_locked_key(*id)?,
            _ => !self.locks.blockers(&needs_of(command)).is_empty(),
        })
    }

    /// Whether a lease exists, and a prepared branch holds one of its keys.
    pub(super) fn has_locked_key(&self, id: LeaseId) -> Result<bool, EngineError> {
        if self.locks.is_empty() || !lease::exists(&self.store, id)? {
            return Ok(false);
        }
        for key in lease::attached(&self.store, id) {
            if self.locks.is_locked(&key?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn branch(&mut self, command: BranchCommand) -> Fallible<BranchState> {
        match command {
            BranchCommand::Prepare(prepare) => self.prepare(prepare),
            BranchCommand::Finish { id, commits } => self.finish(id, commits),
            BranchCommand::Forget(ids) => {
                ids.iter().for_each(|id| branch::forget(&mut self.store, id));
                Ok(Ok(BranchState::Unknown))
            }
        }
    }

    fn prepare(&mut self, prepare: Prepare) -> Fallible<BranchState> {
        if self.locks.is_prepared(&prepare.id) {
            return Ok(Ok(BranchState::Prepared));
        }
        if let Some(ending) = branch::ending(&self.store, &prepare.id)? {
            return Ok(Ok(ending));
        }
        if !branch::pass_fence(&mut self.store, prepare.coordinator, prepare.epoch)? {
            return Ok(Ok(BranchState::Fenced));
        }
        for read in &prepare.reads {
            if latest(&self.store, &read.key)?.map_or(0, |pair| pair.mod_revision) != read.revision {
                return Ok(Ok(BranchState::StaleRead(read.key.clone())));
            }
        }
        if !self.locks.blockers(&auth::needs_of_prepare(&prepare)).is_empty() {
            return Ok(Err(KvError::Locked));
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
        self.write(|writer| {
            intent.writes.into_iter().try_for_each(|write| writer.write_key(write))?;
            Ok(Ok(BranchState::Committed))
        })
    }

    fn change_locks(&mut self, change: LockChange) {
        self.locks.change(change.clone());
        self.lock_changes.push(change);
    }
}
