//! The transaction coordinator: atomic commit across PostgreSQL, MySQL, MariaDB, keyspaces and HTTP services.
//!
//! ```text
//!   any member: routes ──▶ leader of `system`: api ──▶ a task per transaction ──▶ participants: sql, keyspace, service
//!                                                        │  runs atomic-commit's core        ▲
//!                                                        ▼                                   │
//!                                                record writer ──▶ `system`               recovery's scan
//!                                                        └───────▶ outbox ──▶ topics, Redis
//! ```
//!
//! The databases are in `transaction-sql`, the outbox in `transaction-outbox`, and what all three share in `transaction-contract`.
//!
//! Invariants:
//! - RecordFirst    A branch is in a durable record before it commits, and, if no scan can list it, before it prepares.
//! - DurableAnswer  No client is told an outcome that is not durable.
//! - Fenced         Once a leader has written its epoch, no earlier leader's record is written.
//! - OwnHistory     A missing decision means abort only for transactions that began since the last fork.
//! - CommitsOnce    Of the attempts at a client's own id, at most one commits: by its record, then by its row, and without both by its key in each database.
//! - ReadsEndLast   A keyspace branch that has read keys commits only after every database and service has.
//! - PublishedOnce  A message enters the outbox in the write that removes it from its committed transaction's record, and in no other.
//! - CommitOrder    That write is the decision, so the messages of a destination are in the order of commits.
//! - KnownRollback  An enlisted branch counts as rolled back only when its database shows it neither running nor prepared.
//! - DamageShown    A transaction with heuristic damage stays open until an operator forgets it.
//!
//! They are asserted where a record is written (`record_writer`, `term`), and where the driver acts on one. A broken one ends the epoch
//! (`panics`). A stored record that could break one counts as unreadable.

mod admission;
mod ancestry;
mod api;
mod decisions;
mod evidence;
mod expiry;
mod fence;
mod finished;
mod gauges;
mod grants;
mod in_doubt;
mod kept_ids;
mod keyspace;
mod leader;
mod ledger;
mod limits;
mod live;
mod metrics;
mod outbox_link;
mod overdue;
mod pack;
mod participants;
mod parts;
mod planted;
mod record;
mod record_writer;
mod recovery;
mod rehearsal;
mod resource;
mod retention;
mod routes;
mod rows;
mod service;
#[cfg(development)]
pub mod simulated;
mod tasks;
mod term;
mod transaction;
mod twins;
mod work;

pub use transaction_outbox::{Outlets, RedisOutlet, stored_backlog};

pub use decisions::{committed_branches, open_records};
pub use retention::RetentionTimes;
pub use routes::Coordinator;
pub use work::WORK;
