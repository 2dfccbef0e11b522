//! Describes a simulated node's log and timers as trace events.
//!
//! `althing sim --trace-state` records them and the lab draws them. An inspector only reads a core, so it never changes a run.
//! `docs/internals/simulation.md` has the format.

mod command;
mod log;
mod replica;
mod timers;

pub use command::{Describe, describe_kv};
pub use replica::ReplicaInspector;
pub use timers::{TimerInspector, Timers};

/// An event for the driver to record.
pub type Observation = (event_schema::Kind, event_schema::Details);
