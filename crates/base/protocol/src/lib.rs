//! The interface between a deterministic protocol core and its driver: the [`Protocol`] trait, its inputs and outputs, and durability
//! gates.
//!
//! ```text
//!   Recv, Timer, Durable, Request ──▶ step* ──▶ flush ──▶ Persist, Send{after}, Event{after}
//!                                       core                         │
//!         driver: holds what names a write until that write is durable (`GateQueue`)
//! ```
//!
//! A *core* is a plain value with no clock, socket, disk, thread or ambient randomness. Its *driver* (the server or a simulator) does
//! the I/O. The contract between the two:
//!
//! - `GatedOutput`: a message or event names its *gate*, the write that must be durable before the driver releases it.
//! - `SingleWriteQueue`: a replica's votes and log records share one FIFO of writes. [`WriteSeq`] grows by one with each write, and is
//!   never reused while the process runs.
//! - `WriteFailureIsCrash`: the driver stops the replica when a write or sync fails. The core has no input for that.
//! - `DamageIsReported`: recovery reports each slot as intact, missing or damaged ([`types::SlotState`]).
//! - `OnePersistPerFlush`: the driver steps a batch of inputs and then flushes. A flush emits at most one write, and coalesces messages.
//! - `ControlBeforeBulk`: control messages never queue behind bulk messages, or behind a write that they do not name.
//! - `UnansweredMayCommit`: a proposal that got no answer may still commit.
//! - `NoPanicOnInput`: no bytes from a peer, a client or a disk make a core panic or loop.
//!
//! A core asks for its next deadline instead of being ticked, so an idle core costs nothing. The server checks its cheap invariants
//! after every flush, and simulators check all of them after every step.

mod gate;
mod protocol;

pub use gate::GateQueue;
pub use protocol::{Action, Dest, Input, Lane, Out, Protocol, Recovered, StoreOp, WriteSeq};
