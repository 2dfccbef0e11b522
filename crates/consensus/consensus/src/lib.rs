//! What every consensus protocol shares: the [`Consensus`] trait, membership, and the handling of client requests.
//!
//! [`Consensus`] extends [`Protocol`], whose types are re-exported here. The [`protocol`] crate states the contract between a core (the
//! pure state machine of one replica) and its driver (the server or a simulator, which does the I/O).
//!
//! A driver passes client requests to the core through a [`Submitter`]. After a restart, a [`RestartGate`] keeps it from serving clients
//! until the replica has applied everything that it may have served before.
//!
//! A development build adds the test suite that every protocol must pass. It also adds known bugs that tests can
//! switch on, to show that the checks catch them.

mod admin;
mod config;
#[cfg(development)]
pub mod conformance;
mod fault_model;
mod keys;
mod membership;
mod memory_disk;
mod node_map;
mod replication;
mod restart_gate;
mod submitter;

pub use admin::AdminRequest;
pub use config::{Config, REPEAT_BYTES_MAX};
pub use fault_model::FaultModel;
pub use keys::{KeyError, Keys, Signature};
pub use membership::{Change, ChangeRefusal, Member, Membership, Standing};
pub use memory_disk::MemoryDisk;
pub use node_map::NodeMap;
pub use protocol::{Action, Dest, GateQueue, Input, Lane, Out, Protocol, Recovered, StoreOp, WriteSeq};
pub use replication::{
    Capabilities, CheckpointMeta, CommittedEntry, Consensus, Entry, EntryKind, Event, Extra, ReadLevel,
    ReconfigureMode, Refusal, Request, Role, Status, Token, TransferId,
};
pub use restart_gate::{RestartGate, Waiting};
#[cfg(development)]
pub use submitter::Planted;
#[cfg(development)]
use submitter::planted;
pub use submitter::{Outcome, SubmitRequest, Submitter, SubmitterConfig};
