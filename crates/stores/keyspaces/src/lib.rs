//! Runs the consensus groups of all keyspaces in one process, as the catalog in group 0 describes them.
//!
//! ```text
//!   create, delete, remove a member ──▶ catalog in group 0 ──▶ host: starts and stops groups ──▶ Keyspaces::open ──▶ front-ends
//!                                             ▲     └────────▶ reconciler: members and users of each group
//!                                             └────────────────────┘
//!   status messages between members ──▶ who is up, who leads ──▶ the planner, leadership transfers, Keyspaces::locate
//!   load reports between members ──▶ sizes, request rates, room, bad replicas, slow disks, broken links ──▶ the planner, leadership transfers
//!   commit probes between members ──▶ whose commits are slow ──▶ leadership transfers
//! ```
//!
//! Each keyspace has a [`Model`], and each of its replicas here a [`ReplicaHandle`]. Code that works on all keyspaces uses only these.
//!
//! Until an operator asks for a keyspace, a zone or a drain, there is no catalog, and nothing here proposes anything but
//! a new version (`first_raise`, `upgrade`) and the member's start (`starts`).
//!
//! **Invariant:** no periodic task proposes to an idle group or makes a linearizable read of it, so that it stays asleep.
//!
//! The large calls that front-ends and stores await return boxed futures. An `async fn` would be compiled again in each of them.
//!
//! Not here: the rules (`keyspace-catalog`), and any client protocol.

mod actions;
mod addresses;
mod admin;
mod automation;
mod bootstrap;
mod census;
mod cluster;
mod commit_probe;
mod commit_test;
mod commit_times;
mod directory;
mod disk_probe;
mod downtime;
mod drain;
mod error;
mod etcd_model;
pub mod export;
mod first_raise;
pub mod fork;
mod group;
mod group_config;
pub mod history;
mod host;
mod invariants;
mod leadership;
mod loading;
mod locate;
mod measure;
mod members;
mod memory_only;
mod mirror;
mod model;
mod observe;
mod placement;
mod planted;
mod port_changes;
mod power_cut;
mod reconciler;
mod records;
mod remote;
mod repair;
mod replicas;
mod requests;
mod restarts;
mod restore;
mod runner;
mod scale;
mod setting;
mod space;
mod starts;
mod status;
mod stored;
mod survivor;
mod system;
mod timeouts;
mod upgrade;
mod versions;

pub use actions::PastAction;
pub use automation::Outlook;
pub use cluster::{Changes, Keyspaces, OpenKeyspace, Settings};
pub use commit_times::SlowCommits;
pub use directory::{StoredGroup, stored_groups};
pub use disk_probe::DiskFault;
pub use error::{GroupFailure, KeyspaceError};
pub use etcd_model::{ETCD, EtcdModel};
pub use group::RunningGroup;
pub use keyspace_catalog::memory_only::{
    CONFIG_APPLIED_OPTION, DURABILITY_OPTION, SAVED_CONFIG_OPTION, is_memory_only, is_recorded_option,
};
pub use keyspace_catalog::ports;
pub use keyspace_catalog::{
    Action, Catalog, CatalogError, DEFAULT, EVENTUAL, Group, GroupId, Keyspace, ListenerAddress, Load,
    Member, Misfit, Mode, Move, MoveRequest, PlacementError, Plan, Reason, Replica, Ring, SHARDS_MAX, SYSTEM,
    ShardLoad, Spec, Split, Topology, Update, VOTERS_MAX, VoterChangeError, WaitingRepair, ZoneLoss,
    check_name, check_zone,
};
pub use locate::{LocatedKeyspace, ShardLocation};
pub use mirror::{CatalogChange, RELAY, RelayModel};
pub use model::{Model, QUOTA_OPTION, RESTORING_OPTION, Started, Supervisor, quota_bytes};
pub use node::{Feature, Version};
pub use observe::is_voter;
pub use power_cut::{AfterPowerCut, LostWrites};
pub use remote::ShardSamples;
pub use replicas::{LocalReplica, ReplicaHandle, Usage};
pub use restarts::{FailedReplica, Restart};
pub use runner::Runner;
pub use scale::LISTED_GROUPS_MAX;
pub use setting::{Setting, Values, hide_secrets};
pub use survivor::Survivor;
pub use timeouts::{lease_ttl_min_seconds, request_timeout};
pub use upgrade::{GroupVersion, MemberVersions, UpgradeStatus};
