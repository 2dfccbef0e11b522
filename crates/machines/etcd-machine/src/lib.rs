//! The etcd data model as a deterministic state machine: revisions, transactions, leases, watch history.
//!
//! ```text
//!   entry ──▶ Applier ──▶ Machine ──▶ one atomic engine write {changes, session table, applied slot}
//!                          │
//!                          └──▶ results for waiting clients, events for watchers
//!   Reader (clonable, any thread) ──▶ Range, history of events, at a consistent revision
//! ```
//!
//! Semantics are etcd's to the letter; where etcd is known to be wrong, `docs/reference/etcd-compatibility.md` says what is done
//! instead. **Invariant:** applying a command never panics and never depends on anything but the state and
//! the entry: same log, same bytes.

mod planted;

mod alarm;
mod api;
mod arena;
mod auth;
mod backup;
mod branch;
mod changes;
mod checkpoint;
mod cluster;
mod codec;
mod direct;
#[cfg(development)]
pub mod fuzzing;
mod group;
mod hash;
mod history;
mod intervals;
mod key_range;
mod layout;
mod lease;
mod lessor;
mod limits;
mod listing;
mod machine;
mod meta;
mod migration;
mod proposal;
mod range;
mod read_error;
mod read_limit;
mod reader;
mod record;
mod session;
mod snapshot;
mod store;
mod sweep;
mod txn;
mod usage;
mod users;
mod validate;
mod values;
mod write;
mod write_through;

use state_machine::varint;

pub use alarm::takes_space;
pub use api::*;
pub use auth::{Need, needs_of, needs_of_range, needs_of_txn};
pub use backup::{Backup, NumberedChange};
pub use branch::{Ahead, BranchCommand, BranchId, BranchRead, BranchState, BranchWrite, Prepare};
pub use changes::{Changes, LeaseChange, Reply};
pub use checkpoint::StoreSnapshot;
pub use cluster::{AuthTable, CatalogRow, ClusterChange, ClusterRecord, StoredCatalog};
pub use direct::{ApplyOutput, CheckpointWriter, Executed, Kv, OpenKvError, Outcome};
pub use hash::KvHash;
pub use history::{EventsPage, WatchedRange};
pub use key_range::KeyRange;
pub use layout::SPACES;
pub use lease::{KeptEnd, LeaseInfo};
pub use lessor::Lessor;
pub use limits::{KEY_LEN_MAX, LEASE_TTL_MAX_SECONDS, NAME_LEN_MAX};
pub use listing::{Listing, Measure, Measured, Page};
pub use machine::Machine;
#[cfg(development)]
pub use planted::Planted;
pub use proposal::Proposal;
pub use read_error::{EventsError, ReadError};
pub use read_limit::ReadLimit;
pub use reader::Reader;
pub use state_machine::{
    CheckpointError, CheckpointSummary, ChunkVerifier, Content, InstallError, StagedChunks,
};
pub use storage::EngineError;
pub use usage::Usage;
pub use users::{
    ANONYMOUS_ROLE, BACKUP_ROLE, BUILT_IN_ROLES, MIRROR_ROLE, MONITORING_ROLE, Policy, Rule, Verb,
};
pub use users::{AclAccount, AclChange, AclState};
pub use users::{AuthChange, AuthError, AuthStatus, Caller, Permission, PermissionKind, ROOT, Secret, User};
pub use users::{COMMAND_CATEGORIES, COMMAND_PREFIX, Grant, GrantError, Scope, host_covers};
pub use users::{CredentialChange, CredentialError, OldPassword, TOKENS_MAX, Token};
pub use validate::{is_read_only, validate, validate_range, validate_txn};
