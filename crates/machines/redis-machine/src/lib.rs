//! The Redis data model as a deterministic state machine: data types, expiry, transactions, scripts, streams and pub/sub.
//!
//! ```text
//!   Request::Batch ──log──▶ Machine ──▶ batch ──▶ execute ──▶ commands ──▶ Context ──▶ store
//!                              └──▶ Outcome (encoded replies), and Events for subscribers and blocked clients
//!   a batch of reads ─────▶ Reader ─────────────────────────▶ commands ──▶ View ─────▶ store
//!   writes that change nothing ──▶ Reader ──▶ trial ─────────────────────▶ View
//! ```
//!
//! Commands execute on every replica. **Invariant:** the result depends on the log alone. Time is the entry's, randomness comes from
//! its seed, order depends on content, and scripts are limited by counted instructions and bytes. A script that needs more
//! runs on one replica, which logs its writes (`long_script`).
//!
//! Not here: sockets, the parsing of requests, and the commands that concern one connection or member (`redis-port`).

mod acl;
mod answers;
pub mod args;
mod batch;
mod blocking;
#[cfg(test)]
mod bounds_tests;
mod clients;
mod commands;
mod context;
mod copy_on_write;
#[cfg(test)]
mod cost_tests;
mod error;
mod eviction;
mod execute;
mod expiry;
pub mod fallback;
pub mod follow;
mod garbage;
mod geohash;
mod glob;
mod growth;
mod legacy;
pub mod limits;
mod local_notes;
mod long_script;
mod lua;
mod machine;
pub mod memcached;
mod number;
mod occupancy;
mod outbox;
mod output;
mod rdb;
mod reader;
mod relocation;
pub mod replication;
mod request;
pub mod reshard;
mod rights;
mod script_cache;
mod script_calls;
mod script_reads;
mod sentinel_rights;
mod settings;
mod slot;
mod snapshot;
mod spec;
mod state;
mod store;
mod timers;
mod trial;
mod unsharing;
mod usage;
mod view;
mod words;

pub use acl::Acl;
pub use blocking::ORIGIN_TIMEOUT_MS;
pub use commands::table;
pub use error::{Error, Result, excerpt};
pub use garbage::Garbage;
pub use glob::Glob;
pub use long_script::{HoldStatus, LongScript, SCRIPT_LEASE_MS, ScriptRun, ScriptStep};
pub use machine::Machine;
pub use number::parse_i64;
pub use occupancy::Occupancy;
pub use output::Output;
pub use rdb::{
    Comparison, Difference, DumpedKey, Export, FollowerSnapshot, Import, Part, Parts, PartsWriter,
    RdbDialect, RdbError, RdbFile, RdbKey, RdbTrailer, Setting,
};
pub use reader::direct::{DirectRead, Lookups};
pub use reader::large_values::{LargeValue, LargeValues};
pub use reader::publish::Publication;
pub use reader::scripts::Interpreter;
pub use reader::{ReadLimit, Reader, StateGuard, Statistics, TooLong};
pub use relocation::{Relocation, RelocationCursor};
pub use request::{
    Batch, ClientId, Commands, Cursor, DbKey, Event, EventKind, Origin, Outcome, Refusal, Request,
};
pub use rights::{Access, CommandRights, KeyRange, Rights};
pub use script_calls::ScriptCalls;
pub use script_reads::ScriptReads;
pub use settings::Settings;
pub use slot::{SLOT_SHIFT, SLOTS, ShardPosition, slot_of};
pub use snapshot::Snapshot;
pub use spec::{Keys, Route, Spec, Table, flag};
pub use state::Counters;
pub use store::{Allocation, Mover};
pub use timers::Timers;
pub use words::split_words;
