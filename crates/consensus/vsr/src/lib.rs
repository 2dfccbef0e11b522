//! Viewstamped Replication without I/O: replicas take turns as primary, and each view starts with the best log of a quorum.
//!
//! ```text
//!          ┌───────────────────────────────── the new primary is heard ◀─────────────────────────────────┐
//!          ▼                                                                                             │
//!   normal in view v ──timeout──▶ StartViewChange ──quorum──▶ DoViewChange in view v+1 ──quorum──▶ its primary fetches
//!                                                                                                  the best log, then leads
//! ```
//!
//! In Raft's terms, a *view* is a term, its *primary* is the leader, and the *backups* are the followers. A replica's *last normal view*
//! is the latest one in which it worked as the primary or as a backup.
//!
//! This is the durable variant: a replica writes its view and its log to disk before it reports them, so a restart needs no recovery
//! protocol. [`leader_log::Replica`] does everything that needs only an established primary: replication, reads, membership changes and
//! checkpoints. This crate adds view changes. The *best* log is the one with the latest last normal view and, among those, the longest. A
//! view's *initial log* is the log with which its primary starts it.
//!
//! | the paper | here |
//! |---|---|
//! | view, op-number | epoch, slot |
//! | last normal view | `log_view`, as in TigerBeetle |
//! | Prepare, PrepareOk | `Append`, `Appended` |
//! | StartView | the first `Append`s of a view, which say where its *initial log* ends |
//!
//! # Invariants
//! VSR maintains the shared layer's invariants as follows:
//!
//! - `ElectionSafety`: a view contains its primary's id. The primary durably records that it started the view, and never starts it again.
//! - `LeaderCompleteness`: a view starts with the best log of a quorum. A replica truncates only entries that such a log lacks.
//! - `DurableBeforeReply`: the view and the log are durable before DoViewChange reports them. `log_view` is durable before the primary
//!   leads, and before a backup acknowledges the initial log.
//! - `CommitByQuorum`: a view commits nothing until a quorum has adopted its whole initial log.
//! - `DamagedReplicaAbstains`: a replica whose log is damaged counts in a view change only if, before the damage, that log was no better
//!   than the chosen one.
//! - `LeaderStickiness`: a replica that has recently heard from its primary does not agree to a view change.
//!
//! It adds these:
//!
//! - `HistoryWithinEpoch`: `log_view` never exceeds the view, and equals it on the primary.
//! - `LogMatchesLogView`: when a backup sets `log_view`, it holds that view's whole initial log, and no older entries beyond it.
//!
//! # Files
//! | file | subject |
//! |---|---|
//! | `vsr` | the replica's state, and the routing of messages to handlers |
//! | `view_change` | leaving a view and joining the next: StartViewChange and DoViewChange |
//! | `new_view` | the new primary chooses a log and starts the view; backups adopt that log |
//! | `state_transfer` | the new primary fetches the entries that it lacks |
//! | `message`, `record` | peer messages, and durable state |
//! | `planted` | known bugs that tests can switch on, to show that the checks catch them |
//!
//! Not here: sockets, disks and clocks (the server or a simulator), the client table (`consensus::Submitter` and the state machine),
//! the meaning of commands (`etcd-machine`).
//!
//! # Source
//! Liskov and Cowling, "Viewstamped Replication Revisited" (2012).

mod message;
#[cfg(development)]
mod planted;
mod record;
mod vsr;

pub use consensus::Config;
pub use message::{History, Message};
#[cfg(development)]
pub use planted::Planted;
pub use record::Meta;
pub use vsr::Vsr;

#[cfg(test)]
mod tests;
