//! What the services of one process share, and who is refused when it runs short: descriptors, memory, disk and threads.
//!
//! The operating system limits the process, so the budgets are global. Each keeps a reserve for the member's own work. Of the rest, one
//! user may take a fixed fraction of what the others leave: it can have most of an idle member, and never all.
//!
//! Invariants:
//! - RefusesBeforeTheLog: no state machine asks a budget. A limit reaches it only inside a command.
//! - CheapWhenPlenty: while nothing is short, admitting a request takes a few atomic loads.

pub mod descriptors;
pub mod disk;
mod long_reads;
pub mod memory;
mod planted;
mod shortage;
pub mod transfers;
pub mod withdrawal;

pub use long_reads::LongReads;
pub use shortage::{Refusals, Resource, Shortage};
