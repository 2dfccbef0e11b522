//! Raft: leader election, pipelined log replication, linearizable reads and checkpoint transfer, with no I/O.
//!
//! ```text
//!   Follower ──timeout──▶ PreCandidate ──majority──▶ Candidate ──majority──▶ Leader
//!      ▲ ▲                     │                         │                      │
//!      │ └─────── a current leader, or a higher term ────┴──────────────────────┘
//!      └── repaired ── Recovering          (and a leader that hears from no quorum)
//! ```
//!
//! Raft adds to [`leader_log::Replica`] how a leader is elected, and keeps the promises that are listed there:
//!
//! - R1  A vote is durable before it is sent, and there is one for each term (Raft §5.2).
//! - R2  The winner's log lacks nothing that may be committed, and it appends only (§5.3, §5.4.1).
//! - R3  Term, vote and entries are durable before the answer that rests on them (Figure 2).
//! - R4  A leader begins its term with an entry of its own: once that is committed by counting, so is all below it (§5.4.2).
//! - R10 Pre-votes, and loyalty to a leader that is heard (dissertation §9.6, §4.2.3).
//!
//! | file | story |
//! |---|---|
//! | `raft` | what Raft adds to a replica |
//! | `election` | pre-votes and votes |
//! | `message`, `record` | what is said, and what is durable |
//!
//! Not here: all that follows from having a leader (`replica`), sockets, disks and clocks (the drivers), sessions and
//! retries (`consensus::Submitter`), what commands mean (`kv`).
//!
//! # Source
//! Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014); Ongaro, "Consensus: Bridging Theory and
//! Practice" (2014), the dissertation.

mod election;
mod invariants;
mod message;
#[cfg(feature = "planted")]
mod planted;
mod raft;
mod record;

pub use consensus::Config;
pub use message::Message;
#[cfg(feature = "planted")]
pub use planted::Planted;
pub use raft::Raft;
pub use record::Meta;

#[cfg(test)]
mod tests;
