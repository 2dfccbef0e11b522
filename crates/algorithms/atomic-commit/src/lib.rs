//! Atomic commitment as pure cores: two-phase commit with presumed abort, and three-phase commit with quorum termination.
//!
//! ```text
//!   2PC   Prepare ──all yes──▶                                    Decided(Commit) durable ──▶ Commit ──▶ Ended
//!   3PC   CanCommit ──all yes──▶ PreCommitted durable ──▶ PreCommit ──majority──▶ (as above)
//!   both  a no, a time-out, or a record that says `Begun` after a failover ──▶ Abort ──▶ Ended
//! ```
//!
//! A [`Coordinator`] drives one transaction. It has no clock, socket or disk: the server and the simulator both feed it
//! replies, time-outs and completed writes, and carry out its [`Output`]s. A [`Participant`] is the other side;
//! under 3PC, a majority of participants can end a transaction without the coordinator ([`Termination`]).
//!
//! Invariants, which the simulator checks after every step:
//!
//! - `Atomicity`: no branch commits while another aborts, and the client is told what the branches do.
//! - `Validity`: a transaction commits only if no branch voted no.
//! - `Termination`: once faults have ended, no branch stays prepared.
//!
//! Not here: where records are stored, fencing between coordinators, and what a branch does to prepare.

mod coordinator;
mod message;
mod participant;
mod planted;
mod termination;
#[cfg(test)]
mod tests;

pub use coordinator::{Config, Coordinator, Output, Record, presumed_outcome};
pub use message::{Branch, Outcome, Protocol, Reply, Request, Vote};
pub use participant::{BranchRecord, Participant, ParticipantConfig, ParticipantOutput, Termination};
#[cfg(development)]
pub use planted::Planted;
pub use termination::{Attempt, PeerMessage, Proposal};
