//! What the transaction coordinator shares with its participants and its outbox: ids, operations, errors, and the traits of a participant.
//!
//! ```text
//!   transaction-service ─┬─▶ transaction-sql ────┐
//!                        ├─▶ transaction-outbox ─┤
//!                        └───────────────────────┴─▶ transaction-contract
//! ```
//!
//! Not here: any connection, task or stored state.

pub mod address;
pub mod decimal;
pub mod marker_pack;
pub mod marker_table;
pub mod operation;
pub mod panics;
pub mod participant;
pub mod raw_json;
pub mod row;
pub mod xid;
