//! The conformance suite, which every protocol must pass, and the in-memory cluster that it and the protocols' own tests run on.
//!
//! ```text
//!   conformance_suite!(Raft) ──▶ one #[test] per claim ──▶ Harness<Raft> ──▶ Cluster<Raft> ──▶ Node<Raft> × n
//!                                                                              │
//!                                                       Checker: the shared invariants, after every step
//! ```
//!
//! A *claim* is one test, written as a function of a [`Harness`]. The suite checks that each feature that a protocol declares works, and
//! that all others are refused. Claims use only the [`Consensus`](crate::Consensus) trait: they cannot read messages or choose the leader.
//! A test can also run a claim with a *planted* bug, a known bug that is switched on deliberately, to show that the claim catches it.
//!
//! To use the suite, call `conformance_suite!`. No shipped build
//! contains the suite.

mod checker;
mod claims;
mod client;
mod cluster;
mod faults;
mod harness;
mod node;
mod scenario;

pub mod bad_messages;
pub mod bootstrap;
pub mod checkpoints;
pub mod elections;
pub mod leadership;
pub mod leases;
pub mod load;
pub mod membership;
pub mod membership_churn;
pub mod quiescence;
pub mod random_faults;
pub mod reads;
pub mod refusals;
pub mod repair;
pub mod replication;
pub mod restarts;

use types::NodeId;

pub use checker::Checker;
pub use claims::{CLAIMS, Claim, Topic, check};
pub use client::{TIMEOUT, command, command_of};
pub use cluster::{Cluster, MessageCheck, MessageFilter, NodeCheck, TWIN};
#[cfg(development)]
pub use harness::catches;
pub use harness::{Check, Harness};
pub use node::{Held, Node, batch, encode, n};
pub use scenario::assert_caught;

use crate::Protocol;

/// A message in flight.
#[derive(Clone, Debug)]
pub struct Envelope<P: Protocol> {
    /// The sending node.
    pub from: NodeId,
    /// The receiving node.
    pub to: NodeId,
    /// The message.
    pub message: P::Message,
}
