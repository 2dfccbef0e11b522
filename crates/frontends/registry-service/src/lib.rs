//! The service registry: health checks, Consul's HTTP API, DNS, Prometheus discovery and xDS.
//!
//! ```text
//!   Consul's API, /althing/v1/registry/ ──plan on State──▶ Transaction ──compare and write──▶ `system`
//!   blocking queries, DNS, xDS, http_sd ◀──────────────── State ◀────────────one watch────────────┘
//!   monitor: probes and timers ◀─────────────────────────────┘
//! ```
//!
//! A [`Registry`] runs in every member and in every agent. The members together are one node of the catalog, whose checks
//! the leader of `system` runs. An agent is a node of its own: it keeps that node's instances and checks on disk (`local`), runs the
//! checks, and copies both to the catalog through a member. A member can have such a node too (`member_node`).
//!
//! Invariants:
//! - Validated    A write commits only if every row that it was planned on is unchanged.
//! - NeverEarly   A timer that a new leader takes over starts again, so a TTL or a lock delay is never cut short.
//! - OneRunner    Each check is probed by one process, except for a moment after a change of leader.
//! - NoSilentWait A blocking query without `?stale` ends when its member or agent is cut off, so a lock's holder is told.

mod api;
mod backend;
mod consul;
pub mod dns;
mod feed;
mod handle;
mod heartbeats;
mod http_sd;
mod local;
mod local_callers;
mod member_node;
mod monitor;
mod names;
mod openapi;
mod planted;
mod rejection;
mod renderings;
mod rights;
mod routes;
mod start;
mod state;
mod stats;
mod unserved;
mod waits;
mod watchers;
mod work;
mod xds;

pub use consul::{Definitions, compatibility};
pub use feed::{MemberClient, MemberResponse};
pub use handle::Registry;
pub use local::{DataDir, ReadDefinitions};
pub use names::Names;
pub use start::AgentSettings;
pub use state::catalog::LIVENESS_CHECK;
pub use work::WORK;
