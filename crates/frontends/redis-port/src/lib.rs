//! The Redis protocol, RESP2 and RESP3, with the commands of Sentinel and Redis Cluster.
//!
//! ```text
//!   socket ──▶ parser ──▶ dispatch ──┬─▶ session: a pipeline of commands ──▶ one proposal, or one read ──▶ redis machine
//!      ▲                             └─▶ commands about this connection or member                              │
//!      └──────────────── the client's mailbox ◀── hub ◀── events: messages, served waits, changed keys ◀───────┘
//! ```
//!
//! A read that this member's replica can answer now is a plain call (`local_reads`). Each command is recorded once (`recording`).
//!
//! **Invariant:** a connection has at most one batch in flight, and is closed if that batch's outcome is unknown. So its commands take
//! effect in the order in which they were sent.
//!
//! **Invariant:** a connection that the server ends gets every reply that the log has decided for it (`departure`).
//!
//! Not here: what commands do to the data (`redis-machine`).

mod access;
mod batches;
mod chunks;
mod client;
mod client_counts;
mod client_limits;
mod commands;
mod connection;
mod delivery;
mod departure;
mod dispatch;
mod endpoints;
pub mod eventual;
mod failures;
mod followers;
mod greeting;
mod health;
mod housekeeping;
mod hub;
mod invalidations;
mod latency;
mod listings;
mod local_reads;
mod lookahead;
mod meter;
mod moves;
mod oversized;
mod parser;
mod past_leaders;
mod pipeline;
mod planted;
mod pop_in_doubt;
mod recording;
mod redirect;
mod replacement;
mod reply_elements;
mod request_cost;
mod script_names;
mod sentinel;
mod server;
mod session;
mod sharded;
mod shards;
mod slow_log;
mod statistics;
mod subscriber_counts;
mod summary;
mod tracking;
mod unknown_commands;
mod unsent_pop;

pub use parser::{Limits, Parser};
pub use server::Ports;
pub use summary::Summary;
