//! Consul's HTTP API: agent, catalog, health, status, KV, transactions and sessions.

mod agent;
mod agent_info;
mod call;
mod catalog;
pub mod compatibility;
mod definitions;
mod entries;
mod errors;
mod fields;
mod files;
mod filter;
mod forward;
mod health;
mod records;
mod router;
mod sessions;
mod txn;

pub(crate) use agent::{InstanceId, register_service};
pub(crate) use call::{Call, Reply, call_route};
pub use files::Definitions;
pub(crate) use router::routes;
