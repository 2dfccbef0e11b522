//! One member of a cluster, as a library: it puts data models and services together, and names none of them.
//!
//! ```text
//!   Config ──▶ sockets ──▶ group 0 ──▶ other groups ──▶ each Model and Service starts ──▶ one route table on the client port
//! ```
//!
//! Not here: the models and services that ship (`built-in`), and signals, logging and exit codes (`althing`).

mod budgets;
mod context;
mod counted_routes;
mod encrypted_data;
mod failed_replicas;
mod group_metrics;
mod health;
mod host;
mod keyspace_port;
mod listen;
mod member;
mod model;
mod node_config;
mod service;
mod status;

pub use api_types::member_status::ReplicaStatus;
pub use context::Context;
pub use encrypted_data::check_keys;
pub use member::{Fault, Member, Stopped};
pub use model::{Model, Replication};
pub use service::{NeededKeyspace, Service, Setup};
