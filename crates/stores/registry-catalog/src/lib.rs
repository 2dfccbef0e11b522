//! The service catalog: the stored rows of nodes, instances and health checks, and an in-memory view of them.
//!
//! ```text
//!   rows under PREFIX in `system` ──range──▶ Catalog::load ──watch──▶ Catalog::apply ──▶ Service ──▶ Endpoint
//! ```
//!
//! The registry writes the rows; the registry, the gateway and the agent read the view. A [`Catalog`] is a persistent data
//! structure: a clone costs a few reference counts, a change copies only the paths that it touches, and two versions can be
//! compared in time proportional to their difference.

mod advice;
mod aliases;
mod catalog;
mod model;
mod rows;
mod service;

pub use advice::list_command;
pub use catalog::{Catalog, Indexes};
pub use model::{
    Check, CheckKind, DRAIN_REASON, FromFiles, HttpCheck, Instance, Key, NODE_MAINTENANCE, Node, NodeKind,
    SERVICE_MAINTENANCE, Schedule, Status, Weights,
};
pub use rows::{PREFIX, Row, RowError, RowKey, Stored, without_credentials};
pub use service::{Endpoint, EndpointChange, Service};
