//! The protocol-independent core of the deterministic simulator: event queue, network, clocks, disks, keyed randomness,
//! fault schedules and shrinking.
//!
//! To simulate an algorithm, implement [`Scenario`] and pass it to [`run`] with a seed and a [`schedule::Schedule`], which
//! [`schedule::generate`] draws from the same seed. The same inputs repeat a run exactly, and [`shrink::shrink`] minimises
//! the schedule of one that fails.
//!
//! The scenario owns its nodes and decides what each fault means for them; nothing here knows a protocol.

pub mod clock;
pub mod disk;
pub mod network;
pub mod queue;
pub mod random;
mod scenario;
pub mod schedule;
pub mod shrink;
mod violation;

pub use scenario::{Scenario, run};
pub use violation::{Violation, catch_panic, panic_text};
