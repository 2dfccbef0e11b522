//! What a replicated state machine implements, and the applier that feeds it committed entries.
//!
//! ```text
//!   committed entries ──▶ Applier: slot order, sessions, membership ──▶ StateMachine::apply, apply, … commit
//!                            │                                               │
//!                            └── checkpoints and digests ◀── Snapshot ◀──────┤
//!                                          LeaderTimers ◀── Changes ◀────────┘
//! ```
//!
//! The server and the simulator use the same [`Applier`]. **Invariant:** a machine knows no time and no randomness but the
//! entry's: the same log gives the same bytes, however it is cut into batches.

mod applier;
mod checkpoint;
mod header;
mod machine;
pub mod mirror;
mod read_lease;
mod reply_budget;
mod session;
mod timers;
pub mod varint;
mod version;

pub use applier::{Applier, Content, Executed, Outcome, Output, RESET_TIME, is_unknown_entry};
pub use checkpoint::{
    CheckpointError, CheckpointSummary, CheckpointWriter, ChunkVerifier, InstallError, Records, StagedChunks,
    Tally, verify,
};
pub use header::Header;
pub use machine::{EntryContext, Fatal, Record, RecordIter, Snapshot, StateMachine};
pub use read_lease::{LEASE_DRIFT_PPM, ReadLease};
pub use reply_budget::ReplyBudget;
pub use session::Sessions;
#[cfg(development)]
pub use session::fuzz_session;
pub use storage::Space;
pub use timers::LeaderTimers;
pub use version::{Feature, Version};
