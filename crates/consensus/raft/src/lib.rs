//! Raft: leader election, pipelined log replication, linearizable reads and checkpoint transfer, with no I/O.
//!
//! ```text
//!   Follower ──timeout──▶ PreCandidate ──majority──▶ Candidate ──majority──▶ Leader
//!      ▲ ▲                     │                         │                      │
//!      │ └─────── a current leader, or a higher term ────┴──────────────────────┘
//!      └── repaired ── Recovering          (and a leader that hears from no quorum)
//! ```
//!
//! This crate implements the election. [`leader_log`] does all that follows from having a leader, and calls a term an *epoch* and a log
//! index a *slot*. A replica is *Recovering* while it has lost durable state, and does not vote until the leader has repaired it. Raft
//! keeps its invariants as follows:
//!
//! - `ElectionSafety`: a replica casts one vote per term, and makes it durable before sending it (Raft §5.2).
//! - `LeaderCompleteness`: a vote goes only to a candidate whose log is at least as up to date as the voter's, so the winner holds
//!   every committed entry (§5.4.1).
//! - `DurableBeforeReply`: the term, the vote and the entries are durable before any reply that depends on them (Figure 2).
//! - `CommitByQuorum`: a leader starts its term with an entry of its own. Committing that entry commits all before it (§5.4.2).
//! - `LeaderStickiness`: a pre-vote precedes each election, and voters that have recently heard from a leader refuse it
//!   (Ongaro's dissertation §9.6, §4.2.3).
//!
//! | file | subject |
//! |---|---|
//! | `raft` | the replica's type, and its hooks for the replication layer |
//! | `election` | pre-votes and votes |
//! | `message`, `record` | the election messages; the durable term and vote |
//! | `invariants`, `planted` | checks of the state; known bugs that tests can switch on |
//!
//! Not here: sockets, disks and clocks (the server or a simulator), sessions and retries (`consensus::Submitter`), the meaning of
//! commands (`etcd-machine`).
//!
//! # Source
//! Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014); Ongaro, "Consensus: Bridging Theory and
//! Practice" (2014), the dissertation.

mod election;
mod invariants;
mod message;
#[cfg(development)]
mod planted;
mod raft;
mod record;

pub use consensus::Config;
pub use message::Message;
#[cfg(development)]
pub use planted::Planted;
pub use raft::Raft;
pub use record::Meta;

#[cfg(test)]
mod tests;
