//! One member of a cluster, as a library: it puts data models and services together, and names none of them.
//!
//! ```text
//!   Config ──▶ sockets ──▶ group 0 ──▶ the models' replicas ──▶ each Frontend and Service starts ──▶ the client port
//! ```
//!
//! Not here: the models and services that ship (`built-in`), and signals, logging and exit codes (`althing`).

mod added;
mod budgets;
mod catalog_ports;
mod client_port;
mod commit_test;
mod context;
mod decision;
mod disks;
mod encrypted_data;
mod failed_replicas;
mod fork;
mod frontend;
mod group_metrics;
mod health;
mod host;
mod keyspace_guard;
mod keyspace_port;
mod listen;
mod member;
mod mirror_mode;
mod missing_replicas;
mod node_config;
mod operations;
mod outside;
mod peer_test;
mod planted;
mod service;
mod status;
mod tls_files;
mod withdrawal;
mod work;

pub use context::Context;
pub use decision::PeerSightings;
pub use encrypted_data::check_keys;
pub use frontend::{Frontend, ServePort, ServedModel, StartFrontend};
pub use health::Rehearsal;
pub use host::outbound;
pub use member::{Fault, Member, Stopped};
pub use node_config::node_config;
pub use service::{NeededKeyspace, Service, Setup};
