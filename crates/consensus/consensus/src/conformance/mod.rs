//! One suite of claims for every protocol: what is declared works, and what is not declared is refused.
//!
//! ```text
//!   conformance_suite!(Raft) ──▶ one #[test] a claim ──▶ Harness<Raft> ──▶ Cluster<Raft> ──▶ Node<Raft> × n
//!                                                                        │
//!                                            Checker: agreement, one leader, fresh reads, after every step
//! ```
//!
//! A protocol crate has a line of it in its tests, and `consensus` with the feature `conformance` among its
//! dev-dependencies; nothing that is shipped contains it. Claims speak through [`Consensus`] alone: messages are opaque,
//! and who leads is found out, not chosen. A claim is a function of a [`Harness`], so that a test can run it with a planted bug
//! and see it fail.

mod checker;
mod claims;
mod client;
mod cluster;
mod disk;
mod harness;
mod node;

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
pub use cluster::{Cluster, MessageCheck, NodeCheck};
pub use disk::Disk;
#[cfg(feature = "planted")]
pub use harness::catches;
pub use harness::{Check, Harness};
pub use node::{Held, Node, batch, encode, n};

use crate::Protocol;

/// A message on its way.
#[derive(Clone, Debug)]
pub struct Envelope<P: Protocol> {
    /// Who sent it.
    pub from: NodeId,
    /// Who gets it.
    pub to: NodeId,
    /// What it says.
    pub message: P::Message,
}
