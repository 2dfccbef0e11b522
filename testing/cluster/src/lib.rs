//! The one cluster of real processes that end-to-end tests, nemesis and benchmarks run on.
//!
//! ```text
//! let mut cluster = Cluster::plan(&althing, 3)?.with_ports(&["events"])?.started()?;
//! cluster.althing(0).run("keyspace create events")?;
//! cluster.kill(&[0])?;
//! eventually(|| cluster.etcdctl("events", 1).run("put key value"))?;
//! ```
//!
//! It starts, stops and finds members, and has plain clients that never retry. What to send them, and what must hold, is left to
//! the suites and to `workloads`.

mod client;
mod cluster;
pub mod http;
mod identity;
mod inspect;
mod layout;
mod node;
mod ports;
pub mod process;
pub mod redis;
pub mod simulated;
pub mod tools;
pub mod tracer;
pub mod wait;

pub use client::Client;
pub use cluster::Cluster;
pub use identity::Identity;
pub use inspect::items;
pub use node::Node;
pub use ports::{free_port, free_ports};
