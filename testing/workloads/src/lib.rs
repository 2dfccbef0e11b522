//! Clients for every service, which record what they saw while faults happen, and the checkers of those histories.
//!
//! ```text
//! let load = Running::start("sessions", Inserts(RedisKeys("sessions")), &cluster);
//! cluster.kill(&[0])?;
//! load.await_progress(&cluster.running(), 10)?;
//! cluster.restart(&[0])?;
//! println!("{}", load.finish()?);
//! ```
//!
//! A workload knows only addresses. Its keyspaces must exist, and every member must be up when it finishes. The faults are the
//! caller's.

pub mod applications;
pub mod backlog;
pub mod catch_up;
pub mod crowd;
pub mod digests;
pub mod etcd;
pub mod eventual;
pub mod excuses;
pub mod forks;
pub mod freshness;
pub mod healing;
pub mod hung_backends;
pub mod hung_holders;
pub mod idempotency;
pub mod indexes;
pub mod inserts;
mod kv;
pub mod ladder;
pub mod lifecycle;
pub mod limited_users;
pub mod local_reads;
pub mod lock_times;
pub mod locks;
pub mod memcached;
pub mod mild;
pub mod net;
pub mod outbox;
pub mod pace;
pub mod quorum_reads;
pub mod redis;
pub mod registry;
pub mod round_trips;
mod running;
pub mod sagas;
pub mod server;
pub mod services;
pub mod settings;
pub mod short_steps;
pub mod subscribers;
mod target;
pub mod transactions;
pub mod zookeeper;

pub use running::{Running, Violation};
pub use target::Target;

/// Clients of one service, and what must hold of what they saw.
pub trait Workload: Send + 'static {
    /// What the clients were told, and what the members held at the end.
    type History;

    /// Runs clients until `cluster` is told to finish, then reads the final state through every member.
    ///
    /// # Errors
    /// The clients cannot begin, or the final state cannot be read. A failed operation is part of the history.
    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History>;

    /// Returns a summary of a correct history.
    ///
    /// # Errors
    /// The history shows a broken guarantee.
    fn check(history: &Self::History) -> anyhow::Result<String>;
}
