//! Locks with fences: `acquire` waits for the grant, and `held` keeps it.

mod acquire;
mod candidate;
mod entry;
mod held;
mod label;

pub use acquire::{Acquire, LockKind};
pub use held::Lock;
