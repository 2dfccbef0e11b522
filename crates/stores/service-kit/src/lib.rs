//! What the services on top of etcd keyspaces share: typed access, watches, leader-only workers, login and outbound calls.
//!
//! ```text
//!   a front-end ──▶ Host ─┬─▶ Store: one keyspace ──▶ reads, steps, leases, Watch, while_leading
//!                         ├─▶ Users: the cluster's one table of users
//!                         └─▶ Outbound: connections to what --allow-outbound allows
//! ```
//!
//! Invariants:
//! - CaughtUp         A [`Store`] serves no linearizable read and no write before its member has caught up after a start.
//! - OutboundChecked  [`Outbound`] connects only to the very addresses that it checked, or asks the operator's proxy for them.
//!
//! Not here: routes, or rows that only one service uses.

mod access;
mod accounts;
mod branches;
mod compactor;
mod error;
pub mod fork;
mod go_duration;
mod host;
mod import;
pub mod ops;
mod outbound;
pub mod outbox;
mod peers;
mod planted;
mod shares;
mod step;
mod store;
#[cfg(development)]
pub mod testing;
pub mod topics;
mod users;
mod watch;
pub mod work;

pub use accounts::{
    AccountError, Accounts, CUT_OFF_MAX, Granted, KeyspaceRights, LoginsLapsed, PendingRecheck, USERS_LEASE,
    UnconfirmedUsers, UsersCheck, denial,
};
pub use branches::Branches;
pub use compactor::compact_system;
pub use error::{ApiError, StoreError};
pub use etcd_machine::{BACKUP_ROLE, MIRROR_ROLE, MONITORING_ROLE};
pub use etcd_store::{LeaseTimes, MemberInfo};
pub use go_duration::go_duration;
pub use host::{DEFAULT, Departure, Directory, Host, HostSettings, SYSTEM, no_system};
pub use import::Importer;
pub use node::Feature;
pub use node::cluster_time;
pub use outbound::{
    AllowList, AllowListError, NoProxyError, Outbound, OutboundError, Proxies, Transfer, retry_after,
};
pub use peers::PeerAnswer;
pub use serving::http::json;
pub use shares::SystemShares;
pub use step::{Planner, Step, run_step};
pub use store::{Store, StoreLimits, WithdrawOnDrop};
pub use users::{Identity, LoginError, Users};
pub use watch::Watch;

/// A route on a member's client port.
pub type Route = serving::routes::Route<Identity>;
/// The routes of a member's client port. [`Host::route_table`] builds it.
pub type RouteTable = serving::routes::RouteTable<Identity>;
