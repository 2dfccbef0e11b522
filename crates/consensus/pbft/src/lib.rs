//! Practical Byzantine Fault Tolerance: `3f + 1` replicas agree although `f` of them are Byzantine. This crate does no I/O: a *driver*, the
//! server or a simulator, does that for it.
//!
//! ```text
//!            ┌── PRE-PREPARE ─▶ PREPARE ══▶ COMMIT ══▶ executed, in order            ══▶ is all-to-all
//!   view v ──┤
//!            └── the primary fails ─▶ VIEW-CHANGE ══▶ NEW-VIEW ══▶ view v + 1, with the next replica as primary
//! ```
//!
//! Terms follow Castro and Liskov (OSDI 1999), except that the paper's sequence number is a *slot* here. A *correct* replica runs this
//! code on a disk that loses no synced write. A *quorum* is `2f + 1` replicas, and a *weak quorum* is `f + 1`.
//!
//! In Raft's terms, a *view* is a term and its *primary* is the leader. A *prepared certificate* is a quorum's signed PREPAREs for one
//! proposal, and a *commit certificate* is a quorum's signed COMMITs. A *stable checkpoint* is a slot that a quorum has executed. It is
//! the *low water mark*, and the *high water mark* lies a fixed number of slots above it.
//!
//! # Invariants
//!
//! The invariants that one replica can check alone are asserted by its handlers and in `pbft/invariants.rs`. The simulator checks the
//! others.
//!
//! - `OneProposalPerView`: a correct replica accepts at most one proposal for a slot in a view, even across restarts.
//! - `OnlyPrimaryProposes`: it proposes only as the primary of its view.
//! - `VotesInCurrentView`: it accepts proposals and casts votes only in its current view, and stops once it has sent VIEW-CHANGE.
//! - `WithinWaterMarks`: it proposes and votes only in slots between its low and high water marks.
//! - `PreparedBeforeCommit`: it sends COMMIT only with a prepared certificate in its log, so every later view keeps what was committed.
//! - `DecidedOnce`: it never replaces a slot's commit certificate.
//! - `ViewNeverFalls`: its view never decreases.
//! - `DurableBeforeSend`: a signed message about slots or views leaves only after all earlier writes are durable.
//! - `ApplyInOrder`: the state machine gets each slot once and in order, after it is committed and locally durable.
//! - `CompactionBehindCheckpoint`: only slots below both the stable checkpoint and the durable state are discarded.
//! - `SnapshotAtFixedSlot`: execution pauses while a snapshot is being opened, so all replicas digest the same state.
//! - `BoundedSnapshots`: the driver never has to keep more than a fixed number of snapshots open.
//! - `CertifiedStateTransfer`: a peer's state is installed only if `f + 1` replicas signed its digest and every chunk matches.
//! - `CheckpointMovesForward`: an installed state is ahead of everything that the replica has executed.
//! - `DamagedReplicaAbstains`: a replica that lost durable state signs nothing that could contradict what it lost.
//! - `ReadsAreOrdered`: a linearizable read sees everything that any replica had executed when the read began.
//! - `VerifiedBeforeUse`: a message has no effect before its signatures are verified, whichever peer relays it.
//! - `PerReplicaQuota`: what one Byzantine replica can make another store or send is bounded by a quota of its own.
//! - `EventualExecution`: with at most `f` faults and eventual delivery, every request of a correct replica is executed.
//!
//! # Files
//!
//! `pbft.rs` holds the replica and routes its inputs. The handlers are in `pbft/`:
//!
//! | file | subject |
//! |---|---|
//! | `submit` | turning clients' commands and reads into requests, and getting them to the primary |
//! | `normal_case` | PRE-PREPARE, PREPARE and COMMIT |
//! | `execute` | handing committed slots to the state machine |
//! | `view_change` | replacing a primary |
//! | `checkpoint` | stable checkpoints, the water marks and log compaction |
//! | `snapshot`, `state_transfer` | digesting and serving the state, and fetching it from peers |
//! | `retention` | keeping a snapshot and the log for a peer that catches up |
//! | `status`, `fetch`, `stall` | retransmission |
//! | `recovery` | restart, also with a damaged disk |
//! | `writes`, `outbox` | batching writes and messages, and holding messages until writes are durable |
//!
//! The other files hold data: `log` and `pool` (slots and pending requests in memory), `request`, `message` and `proof` (what is sent),
//! `statement` and `digest` (what is signed), and `record` (what is stored).
//!
//! Not here: sockets, disks and clocks (the server or a simulator), sessions and retries (`consensus::Submitter`), the meaning of
//! commands (`etcd-machine`).

#[cfg(development)]
mod planted;

#[cfg(development)]
pub mod byzantine;
mod config;
mod digest;
mod log;
mod message;
mod pbft;
mod pool;
mod proof;
mod record;
mod request;
mod statement;

pub use config::Config;
pub use consensus::{Keys, Signature};
pub use digest::Digest;
pub use message::{Body, Message, Status};
pub use pbft::Pbft;
#[cfg(development)]
pub use planted::Planted;
pub use proof::{NewView, ViewChange};
pub use record::{Integrity, Meta, Record, Vote};
pub use request::{Batch, Named, Request};
pub use statement::{Certificate, Manifest, Reached, Signed, Stable, Statement};

#[cfg(test)]
mod tests;
