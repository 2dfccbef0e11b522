//! One suite of claims for every protocol: what is declared works, and what is not declared is refused.
//!
//! ```text
//!   conformance_suite!(Raft) ──▶ one #[test] a claim ──▶ Lab<Raft> ──▶ World<Raft> ──▶ Machine<Raft> × n
//!                                                                        │
//!                                            Judge: agreement, one leader, fresh reads, after every step
//! ```
//!
//! A protocol crate has a line of it in its tests, and `consensus` with the feature `conformance` among its
//! dev-dependencies; nothing that is shipped contains it. Claims speak through [`Consensus`] alone: messages are opaque,
//! and who leads is found out, not chosen. A claim is a function of a [`Lab`], so that a test can run it with a planted bug
//! and see it fail.

mod claims;
mod client;
mod disk;
mod judge;
mod lab;
mod machine;
mod world;

pub mod checkpoints;
pub mod comings;
pub mod elections;
pub mod founding;
pub mod hostility;
pub mod leadership;
pub mod leases;
pub mod load;
pub mod membership;
pub mod quiescence;
pub mod reads;
pub mod refusals;
pub mod repair;
pub mod replication;
pub mod restarts;
pub mod weather;

use types::NodeId;

pub use claims::{CLAIMS, Claim, Topic, check};
pub use client::{TIMEOUT, command, command_of};
pub use disk::Disk;
pub use judge::Judge;
#[cfg(feature = "planted")]
pub use lab::notices;
pub use lab::{Check, Lab};
pub use machine::{Held, Machine, batch, encode, n};
pub use world::{Inspector, Witness, World};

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
