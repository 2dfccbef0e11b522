//! The store as a participant in two-phase commit.
//!
//! ```text
//!   Prepare ──reads unchanged, keys free──▶ prepared: keys locked, writes kept aside ──Finish──▶ ended ──Forget──▶ gone
//!   Commit ───reads unchanged, keys free────────────────────────────────────────────────────────▶ ended
//!   Finish(abort) of an unknown branch ─────────────────────────────────────────────────────────▶ ended: a late Prepare is refused
//! ```
//!
//! Invariants:
//! - LocksHold: while a branch is prepared, no other command writes a key that it read, or reads or writes one that it writes.
//! - CommitCannotFail: a prepared branch commits in one revision, whatever became of quotas and rights.
//! - EndsOnce: until a branch is forgotten, every `Finish` reports how it really ended.
//!
//! Programs of cluster version 0 would skip these commands, so none of them may be a member.

mod command;
mod locks;
mod rows;
mod waiting;

pub use command::{BranchCommand, BranchId, BranchRead, BranchState, BranchWrite, Prepare};
pub(crate) use locks::{LockChange, Locks};
pub(crate) use rows::{
    Intent, end, ended, ending, forget, intent, is_branch_row, load_locks, pass_fence, put_intent,
};
pub use waiting::Ahead;
pub(crate) use waiting::{Access, Claim};
