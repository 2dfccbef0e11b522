//! Viewstamped Replication: views led in turn, each begun with the best history of a quorum, with no I/O.
//!
//! ```text
//!            ┌──────────────────── a primary is heard ◀─────────────────────┐
//!            ▼                                                              │
//!   normal in view v ──no primary──▶ StartViewChange ──quorum──▶ DoViewChange in view v+1 ──quorum──▶ its primary
//!                                                                           takes the best history, then leads
//! ```
//!
//! This is the durable variant: what a replica promises is on its disk before anybody hears of it, so that a crash needs no
//! recovery protocol. VSR adds to [`leader_log::Replica`] how views change, and keeps the promises that are listed there:
//!
//! - R1  A view names its primary, and that one begins it once: it remembers durably that it did.
//! - R2  A view begins with the best history of a quorum, and from then on only grows. Nothing is cut off but what
//!   contradicts such a history.
//! - R3  The view and the history are durable before DoViewChange vouches for them; that a history was taken over whole is
//!   durable before it is acknowledged.
//! - R4  Nothing is committed before a quorum has taken over the whole history with which the view began.
//! - R9  A damaged replica counts in a change of view only if what it lost cannot be more than the others have.
//! - R10 Who hears a primary does not agree to leave it.
//!
//! The paper's words here: a view is an epoch, the op-number a slot, Prepare and PrepareOk are `Append` and `Appended`, and
//! StartView is the first `Append`s of a view.
//!
//! | file | story |
//! |---|---|
//! | `vsr` | what VSR adds to a replica |
//! | `view_change` | leaving a view, and joining the next |
//! | `new_view` | the primary chooses a history, gets it, and leads |
//! | `state_transfer` | how it gets it |
//! | `message`, `record` | what is said, and what is durable |
//!
//! Not here: all that follows from having a primary (`replica`), sockets, disks and clocks (the drivers), the client table
//! (`consensus::Submitter` and the state machine), what commands mean (`kv`).
//!
//! # Source
//! Liskov and Cowling, "Viewstamped Replication Revisited" (2012).

mod message;
#[cfg(feature = "planted")]
mod planted;
mod record;
mod vsr;

pub use consensus::Config;
pub use message::{History, Message};
#[cfg(feature = "planted")]
pub use planted::Planted;
pub use record::Meta;
pub use vsr::Vsr;

#[cfg(test)]
mod tests;
