//! Drives one replica with real threads, disks and sockets.
//!
//! ```text
//!   front-ends ──▶ open round ──▶ the turn: step · send · apply · answer ──▶ front-ends, peers
//!                                  │  ▲                │  ▲
//!                                  ▼  Durable          ▼  Returned
//!                               disk thread         a pool, for long work
//! ```
//!
//! The core thread, which runs the turn, and the disk thread are workers with an inbox. A pool of the [`scheduler`] runs each, or a sender
//! that finds it idle.
//!
//! The node runs any [`state_machine::StateMachine`] that has a [`Binding`]. The core thread is generic over the protocol only, and the
//! machine's driver over the machine only.
//!
//! Invariants:
//! - `GatedOutput`: an output that names a write is held until that write is synced.
//! - `WriteFailureIsCrash`: a failed write or sync stops the replica, which then recovers as after a crash.
//! - `FailStop`: a broken invariant stops this replica and no other, and none of that batch's outputs is released.

mod address_file;
mod applied_mark;
mod audit;
mod backlog;
mod binding;
mod bootstrap;
mod checkpoint_file;
mod checkpoints;
mod cluster;
pub mod cluster_time;
mod combining_lock;
mod commit_notices;
mod config;
mod connections;
mod core_thread;
mod digests;
mod disk_thread;
mod dispatcher;
mod driven;
mod errors;
mod fail_stop;
mod first_version;
mod frame_router;
mod handle;
mod identify;
mod inline_apply;
mod inputs;
mod instants;
mod invariant_record;
mod join;
mod loan;
mod machine_driver;
mod mailbox;
mod member;
mod member_file;
mod member_key;
mod merged;
mod metrics;
mod net;
mod node;
mod old_disk;
mod open_round;
mod pause;
mod planted;
mod rebuild;
mod recovery;
mod repair;
mod replay;
mod replica_hosts;
mod replies;
mod scheduling;
mod scrub;
mod second_clock;
mod shared;
mod shares;
mod staging;
mod starts_file;
mod state;
mod state_store;
mod stores;
mod summaries;
mod sync_mode;
mod tap;
#[cfg(test)]
mod toy;
mod traffic;
mod unsynced_log;
mod version;
mod views;
mod waiters;

pub use binding::{Binding, CommandOf, Extent, Source, Undone};
pub use cluster::{Cluster, ClusterError, InitialMember, added_member_id, cluster_id, member_id};
pub use config::{Config, Durability, GroupConfig, LeaseReads, Storage, check_peer_urls};
pub use consensus::Standing;
pub use disk::{OpenDiskError, StateEngine, StateView};
pub use encryption::Keyring;
pub use errors::{JoinError, NodeError, StartError};
pub use handle::{Handle, Health, MachineHandle, Outage};
pub use identify::{holds_member, stored_token};
pub use invariant_record::InvariantRecord;
pub use join::check_peer_port;
pub use journal::Journal;
pub use member::{MemberInfo, Publication};
pub use merged::{Merged, SharedCommand, Withdrawal};
pub use metrics::Metrics;
pub use net::{BindError, bind_tcp};
pub use node::Node;
pub use pause::PauseSignal;
pub use rebuild::StateFault;
pub use repair::{OfflineContents, OfflineMember, RepairError, Survey};
pub use replay::{ReplayedMachine, Replayer};
pub use replica_hosts::ReplicaHosts;
pub use replies::{AdminError, IncompleteState, ProposeError, ReadError};
pub use scheduling::SharedScheduler;
pub use shared::Notice;
pub use shares::set_hosted_replicas;
pub use state_machine::{Feature, Version};
pub use summaries::{Summarizer, Summarizers, Summary};
pub use tap::{Archiving, CommittedEntries, LogEnd, decode_entry};
pub use traffic::{KeySample, Traffic};
pub use transport::{MemberContext, PeerMetrics, PeerTls};
pub use version::{VersionAnswer, VersionQuery};
pub use views::Checkpoint;
