//! The catalog of keyspaces, and the rules that keep every group's members in step with the cluster's.
//!
//! ```text
//!   group 0: members + Catalog ─┐
//!                               ├──▶ Observation ──▶ steps: replace the catalog, change a group, remove a member from group 0
//!   each group's configuration ─┘
//! ```
//!
//! Group 0 stores the [`Catalog`] and replaces it by compare-and-swap, so every change here is a function from one catalog to the next.
//! Only the [`Rows`] that differ are written.
//! Group 0's leader begins the moves that the planner proposes. A group's own leader carries its move out and records the end, so nobody
//! reads a group that it does not host.
//!
//! Invariants:
//! - UniqueIds: neither a group id nor a replica id is used twice.
//! - ServedWhenReady: a group serves only once it is ready, and is replaced only before that.
//! - RemovedLast: a voter of a ready group runs on a member of group 0.
//! - KeepsHosts: no group removes a replica that the catalog has not let go.
//! - KeepsVoters: a placed group loses a voter without gaining one only when a member is removed, or a replica is rebuilt in place.
//! - RetiredMeansRemoved: a replica that [`Catalog::is_retired`] will never vote again.
//! - HealsWithoutLoss: nothing that the planner does unasked removes a member, lowers the number of a group's working voters, or
//!   changes a group without a quorum.
//! - MovesFit: no move begins that would make its target refuse writes, unless a removal could not end otherwise.
//!
//! Not here: running groups (`keyspaces`), and changing one group's configuration safely (`consensus`).

mod automation;
mod catalog;
mod error;
mod group;
mod group_change;
mod healing;
mod keyspace;
mod keyspace_list;
mod leaders;
mod member;
pub mod memory_only;
mod planner;
pub mod ports;
mod reason;
mod reconcile;
mod repair;
mod ring;
mod rows;
mod shards;
mod signals;
mod topology;
mod update;
mod voter_change;
mod voters;

pub use crate::catalog::{Catalog, GROUPS_MAX, ListenerAddress, SHARDS_MAX};
pub use automation::Mode;
pub use error::{CatalogError, PlacementError};
pub use group::{Group, GroupId, Move, Replica};
pub use group_change::GroupChange;
pub use healing::Outage;
pub use keyspace::{DEFAULT, EVENTUAL, Keyspace, SYSTEM, Spec, check_name};
pub use member::{Member, check_zone};
pub use planner::{Lack, Misfit, MoveError, MoveRequest, Split, WaitingRepair};
pub use reason::Reason;
pub use reconcile::{Observation, Step};
pub use ring::Ring;
pub use rows::Rows;
pub use signals::{Fault, Memory, ReplicaFault, ShardLoad, Signals};
pub use topology::{Action, Load, Plan, Topology, ZoneLoss};
pub use update::Update;
pub use voter_change::VoterChangeError;
pub use voters::VOTERS_MAX;

#[cfg(test)]
mod tests;
