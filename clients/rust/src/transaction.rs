//! Distributed transactions.
//!
//! ```text
//! begin ──▶ get, guard, enlist ──▶ send the writes ──▶ prepare the branches ──▶ commit
//!           └─────────── a failure or a cancellation here aborts ───────────┘   a lost answer is an unknown outcome
//! ```
//!
//! Writes stay in this process until the commit, because the cluster cannot take one back for a savepoint.

#[cfg_attr(
    not(any(feature = "postgres", feature = "mysql")),
    allow(dead_code, reason = "only `sql` makes branches")
)]
mod branch;
mod heartbeat;
mod join;
mod nesting;
mod offers;
mod open;
mod outcome;
mod retry;
mod savepoint;
#[cfg(any(feature = "postgres", feature = "mysql"))]
pub(crate) mod sql;
mod steps;
mod write;

pub use join::Joined;
pub use nesting::outside;
pub(crate) use offers::RecentResources;
pub use open::{Begin, Committed, Transaction};
pub use outcome::Outcome;
pub use savepoint::Savepoint;
pub use write::{Key, Message};
