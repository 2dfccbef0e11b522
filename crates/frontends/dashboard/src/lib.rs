//! The web dashboard: its embedded files and the routes that only it needs.
//!
//! ```text
//!   /ui/                      ──▶ assets       the bundle that `cargo xtask web` builds from web/dashboard
//!   /althing/v1/dashboard/ ─┬───▶ session      who is logged in, and the login
//!                           ├───▶ cluster      every member's figures and their history, asked for over the peer port
//!                           ├───▶ services     the health of each service in the registry
//!                           └───▶ keys         etcd and Redis keys that the user may read, and changes of one key
//! ```
//!
//! Invariants:
//! - NoBlindWrite  A change names the value that it replaces, runs with its caller's rights, and is written to the audit log.
//! - NoQuorum      Only a change needs a quorum, so the page still says what is wrong when there is none.
//!
//! Not here: the routes of open work, locks, transactions, services, traces and anomalies, which the page calls like any client; and the
//! refusal of other sites' requests (`serving::http::SiteGuard`).

mod assets;
mod cluster;
mod keys;
mod openapi;
mod routes;
mod services;
mod session;

pub use cluster::{
    Breaker, EjectedBackend, Figures, Histogram, RedisPort, Replica, RingReplica, RouteFigures, Source,
};
pub use routes::{Dashboard, browsed_shard};
