//! The commands of a branch, and their encoding.

use bytes::Bytes;

use crate::Revision;

/// The coordinator's name for a branch. It is never used for another.
pub type BranchId = Bytes;

/// A step of a distributed transaction in this store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum BranchCommand {
    /// Votes. Answers [`BranchState::Prepared`] for yes.
    Prepare(Prepare),
    /// Ends a branch, and answers how it really ended.
    Finish {
        /// Which one.
        id: BranchId,
        /// Whether to commit it.
        commits: bool,
    },
    /// Removes the record of how these branches ended.
    Forget(Vec<BranchId>),
    /// Prepares and commits in one step. Answers [`BranchState::Committed`] for yes.
    Commit(Prepare),
}

/// What a branch read, and what it will write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Prepare {
    /// Its name.
    pub id: BranchId,
    /// The coordinator whose epochs are compared.
    pub coordinator: u64,
    /// The epoch of the coordinator's leader. It is refused once a later one has prepared here.
    pub epoch: u64,
    /// These keys must be unchanged.
    pub reads: Vec<BranchRead>,
    /// Each key at most once.
    pub writes: Vec<BranchWrite>,
}

/// A key that a branch read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BranchRead {
    /// The key.
    pub key: Bytes,
    /// Its `mod_revision` then; 0 if it did not exist.
    pub revision: Revision,
}

/// A key that a branch changes when it commits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BranchWrite {
    /// The key.
    pub key: Bytes,
    /// Its new value, without a lease; `None` deletes it.
    pub value: Option<Bytes>,
}

/// Where a branch stands after a command.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum BranchState {
    /// It holds its keys until it is finished.
    Prepared,
    /// Its writes took effect.
    Committed,
    /// None of them did, and none will.
    RolledBack,
    /// It was never prepared here, or has been forgotten.
    Unknown,
    /// Not prepared: this key changed after it was read.
    StaleRead(Bytes),
    /// Not prepared: its coordinator has a later leader.
    Fenced,
}

const PREPARE: u8 = 1;
const FINISH: u8 = 2;
const FORGET: u8 = 3;
const COMMIT: u8 = 4;

types::wire_fields! {
    Prepare { id, coordinator, epoch, reads, writes }
    BranchRead { key, revision }
    BranchWrite { key, value }
}

types::wire_enum!(BranchCommand as "branch command" {
    PREPARE => Prepare(prepare),
    FINISH => Finish { id, commits },
    COMMIT => Commit(prepare),
    FORGET => Forget(ids),
});
