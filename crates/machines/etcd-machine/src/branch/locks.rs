//! The keys that prepared branches hold, indexed in memory. It is derived from their rows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::WallTime;

use super::command::{BranchId, Prepare};
use super::waiting::{Access, Ahead, Claim, Waiting};
use crate::{KeyRange, Need};

/// See the module's description.
#[derive(Clone, Debug, Default)]
pub(crate) struct Locks {
    branches: BTreeMap<BranchId, PreparedBranch>,
    /// Each key's holders, and whether they write it.
    holders: BTreeMap<Bytes, BTreeMap<BranchId, bool>>,
    pub waiting: Waiting,
}

/// What one branch holds.
#[derive(Clone, Debug)]
pub(crate) struct PreparedBranch {
    pub prepared_at: WallTime,
    /// Each key, and whether the branch writes it.
    pub keys: BTreeMap<Bytes, bool>,
}

/// A branch was prepared or finished, or a command began or ceased to wait for branches.
#[derive(Clone, Debug)]
pub(crate) enum LockChange {
    Acquire(BranchId, PreparedBranch),
    Release(BranchId),
    Wait(Vec<Claim>, WallTime),
    EndWait(Vec<Claim>),
    EndAllWaits,
}

impl Locks {
    pub(crate) fn is_empty(&self) -> bool {
        self.branches.is_empty()
    }

    pub(crate) fn is_prepared(&self, id: &BranchId) -> bool {
        self.branches.contains_key(id)
    }

    pub(crate) fn is_locked(&self, key: &[u8]) -> bool {
        self.holders.contains_key(key)
    }

    /// Every prepared branch, with the time of its entry.
    pub(crate) fn prepared(&self) -> Vec<(BranchId, WallTime)> {
        self.branches.iter().map(|(id, branch)| (id.clone(), branch.prepared_at)).collect()
    }

    /// The branches that an operation with these needs must wait for.
    pub(crate) fn blockers(&self, needs: &[Need<'_>]) -> BTreeSet<BranchId> {
        let mut blockers = BTreeSet::new();
        for need in needs {
            let (Need::Read(key, range_end) | Need::Write(key, range_end)) = need else { continue };
            let range = KeyRange::new(&Bytes::copy_from_slice(key), &Bytes::copy_from_slice(range_end));
            let Some(bounds) = range.bounds() else { continue };
            let holders = self.holders.range(bounds).flat_map(|(_, holders)| holders);
            let conflicting = holders.filter(|(_, writes)| **writes || matches!(need, Need::Write(..)));
            blockers.extend(conflicting.map(|(id, _)| id.clone()));
        }
        blockers
    }

    /// The waiting claims that a new branch would overtake.
    pub(crate) fn ahead_of<'a>(
        &'a self,
        prepare: &'a Prepare,
        now: WallTime,
    ) -> impl Iterator<Item = (&'a Claim, Ahead)> {
        let conflicts = |claim: &&Claim| {
            prepare.reads.iter().any(|read| claim.conflicts(&read.key, false))
                || prepare.writes.iter().any(|write| claim.conflicts(&write.key, true))
        };
        self.waiting.current(now).filter(conflicts).map(|claim| {
            (claim, if self.blockers(&[claim.need()]).is_empty() { Ahead::Unblocked } else { Ahead::Blocked })
        })
    }

    pub(crate) fn awaits_deletion(&self, key: &[u8], now: WallTime) -> bool {
        self.is_locked(key)
            && self.waiting.current(now).any(|claim| claim.access == Access::Delete && claim.contains(key))
    }

    pub(crate) fn change(&mut self, change: LockChange) {
        match change {
            LockChange::Wait(claims, now) => self.waiting.add(claims, now),
            LockChange::EndWait(claims) => self.waiting.remove(&claims),
            LockChange::EndAllWaits => self.waiting = Waiting::default(),
            LockChange::Acquire(id, branch) => {
                for (key, writes) in &branch.keys {
                    self.holders.entry(key.clone()).or_default().insert(id.clone(), *writes);
                }
                self.branches.insert(id, branch);
            }
            LockChange::Release(id) => {
                for key in self.branches.remove(&id).into_iter().flat_map(|branch| branch.keys.into_keys()) {
                    if let Some(holders) = self.holders.get_mut(&key) {
                        holders.remove(&id);
                        if holders.is_empty() {
                            self.holders.remove(&key);
                        }
                    }
                }
            }
        }
    }
}
