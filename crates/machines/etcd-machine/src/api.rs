//! What clients can ask and what they get: etcd's requests and responses without their wire form.
//!
//! Field meanings and defaults are those of etcd's `rpc.proto` (v3.5/3.6). Byte strings share the memory of
//! the message they came in.

use bytes::Bytes;
use types::Slot;

use crate::{AuthChange, AuthError, BranchCommand, BranchState, ClusterChange};

/// A lease's id; 0 means "no lease".
pub type LeaseId = i64;

/// A store revision. A fresh store is at 1; every writing transaction adds one.
pub type Revision = i64;

/// A key-value pair as of some revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// Revision of the first put since the key was last deleted.
    pub create_revision: Revision,
    /// Revision of the latest put.
    pub mod_revision: Revision,
    /// Puts since the key was created, from 1.
    pub version: i64,
    /// The value.
    pub value: Bytes,
    /// The lease that the key is attached to, or 0.
    pub lease: LeaseId,
}

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// It was written.
    Put,
    /// It was deleted: `kv` then holds only the key and `mod_revision`.
    Delete,
}

/// One change, as a watcher sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// The pair after the change.
    pub kv: KeyValue,
    /// The pair before the change; `None` if the key did not exist, or that revision is compacted.
    pub prev_kv: Option<KeyValue>,
}

/// Order of a range's results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum SortOrder {
    /// Unsorted: key order, unless a target is named (etcd's quirk, see `etcd-api.md` §4.4).
    #[default]
    None,
    /// Ascending.
    Ascend,
    /// Descending.
    Descend,
}

/// What a range's results are ordered by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// `version`.
    Version,
    /// `create_revision`.
    Create,
    /// `mod_revision`.
    Mod,
    /// The value's bytes.
    Value,
}

/// Read a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RangeRequest {
    /// First key. `range_end` empty: just this key; `"\0"`: every key from here on; else up to there, exclusive.
    pub key: Bytes,
    /// See `key`.
    pub range_end: Bytes,
    /// At most this many pairs; 0 or less: no limit.
    pub limit: i64,
    /// The revision to read at; 0 or less: the latest.
    pub revision: Revision,
    /// Order of the result.
    pub sort_order: SortOrder,
    /// What it is ordered by.
    pub sort_target: SortTarget,
    /// Leave values out.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Lowest `mod_revision` to return; 0: any. Likewise below.
    pub min_mod_revision: Revision,
    /// Highest `mod_revision`.
    pub max_mod_revision: Revision,
    /// Lowest `create_revision`.
    pub min_create_revision: Revision,
    /// Highest `create_revision`.
    pub max_create_revision: Revision,
}

impl RangeRequest {
    /// Whether some revisions are left out.
    pub fn is_filtered(&self) -> bool {
        let bounds = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        bounds.iter().any(|bound| *bound != 0)
    }
}

/// What a range found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RangeResponse {
    /// The pairs, in the order asked for.
    pub kvs: Vec<KeyValue>,
    /// Whether the limit left something out.
    pub more: bool,
    /// How many keys lie in the range at that revision, whatever the limit and the filters.
    pub count: i64,
}

/// Write one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PutRequest {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The lease to attach the key to; 0 detaches it.
    pub lease: LeaseId,
    /// Return the pair as it was before.
    pub prev_kv: bool,
    /// Keep the current value; the key must exist.
    pub ignore_value: bool,
    /// Keep the current lease; the key must exist.
    pub ignore_lease: bool,
}

/// What a put did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PutResponse {
    /// The pair before, if asked for and there was one.
    pub prev_kv: Option<KeyValue>,
}

/// Delete a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct DeleteRangeRequest {
    /// As in [`RangeRequest`].
    pub key: Bytes,
    /// As in [`RangeRequest`].
    pub range_end: Bytes,
    /// Return the pairs as they were.
    pub prev_kv: bool,
}

/// What a delete did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct DeleteRangeResponse {
    /// How many keys were deleted.
    pub deleted: i64,
    /// The pairs before, if asked for.
    pub prev_kvs: Vec<KeyValue>,
}

/// How a compare's operand must stand to the key's property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CompareResult {
    /// Equal.
    Equal,
    /// The key's property is greater.
    Greater,
    /// The key's property is less.
    Less,
    /// Not equal.
    NotEqual,
}

/// Which property is compared, and with what.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CompareTarget {
    /// `version`; 0 for a missing key.
    Version(i64),
    /// `create_revision`; 0 for a missing key.
    Create(Revision),
    /// `mod_revision`; 0 for a missing key.
    Mod(Revision),
    /// The value; a missing key compares false, whatever the operator.
    Value(Bytes),
    /// The lease; 0 for a missing key.
    Lease(LeaseId),
}

/// One condition of a transaction. With a range it must hold for every key in it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Compare {
    /// The key, or first key.
    pub key: Bytes,
    /// As in [`RangeRequest`].
    pub range_end: Bytes,
    /// The operator.
    pub result: CompareResult,
    /// The property and operand.
    pub target: CompareTarget,
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RequestOp {
    /// Read.
    Range(RangeRequest),
    /// Write.
    Put(PutRequest),
    /// Delete.
    DeleteRange(DeleteRangeRequest),
    /// A transaction inside the transaction.
    Txn(TxnRequest),
}

/// If every compare holds do `success`, else `failure`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TxnRequest {
    /// The conditions; all are evaluated against the state before the transaction.
    pub compare: Vec<Compare>,
    /// Done if they hold.
    pub success: Vec<RequestOp>,
    /// Done otherwise.
    pub failure: Vec<RequestOp>,
}

/// What one operation of a transaction did, and the store revision after it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ResponseOp {
    /// A read.
    Range(Revision, RangeResponse),
    /// A write.
    Put(Revision, PutResponse),
    /// A delete.
    DeleteRange(Revision, DeleteRangeResponse),
    /// A nested transaction; its header is empty in etcd's API.
    Txn(TxnResponse),
}

/// What a transaction did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TxnResponse {
    /// Whether the compares held.
    pub succeeded: bool,
    /// One response an operation of the chosen branch.
    pub responses: Vec<ResponseOp>,
}

/// One change as another store made it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ImportedChange {
    /// What happened.
    pub kind: EventKind,
    /// The pair after the change, with the other store's revisions and version; of a deleted one the key and
    /// `mod_revision`.
    pub kv: KeyValue,
}

/// A stretch of another store's history, to be written as it was there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ImportRequest {
    /// The changes, by ascending revision. All of them must be new to this store.
    pub changes: Vec<ImportedChange>,
    /// The revision to stand at afterwards: the last change's, or a later one.
    pub revision: Revision,
    /// The history below this revision is incomplete, and is compacted by the same entry. So a watcher that needs it is cancelled, and
    /// never reads past the gaps. 0 compacts nothing; more needs `Feature::CompactingImports`.
    pub compacted: Revision,
}

/// A member of the cluster, as clients see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name; empty until it has started once.
    pub name: String,
    /// Where its peers reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it; empty until it has started once.
    pub client_urls: Vec<String>,
}

/// Grants leases, and then runs a transaction that may attach keys to them. If one of them exists, nothing is done. They stay whatever
/// becomes of the transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeasedTxn {
    /// The leases to grant.
    pub leases: Vec<NewLease>,
    /// The transaction, whose response is the command's.
    pub txn: TxnRequest,
}

/// A lease of a [`LeasedTxn`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NewLease {
    /// The id, not 0.
    pub id: LeaseId,
    /// Seconds to live.
    pub ttl_seconds: i64,
    /// Once it has not been renewed for so many seconds, its end is written to the log, and a new leader keeps that end.
    pub keep_end_after: Option<u32>,
}

/// What is replicated: everything that changes the state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// Write one key.
    Put(PutRequest),
    /// Delete a range.
    DeleteRange(DeleteRangeRequest),
    /// A transaction.
    Txn(TxnRequest),
    /// Forget history below a revision.
    Compact {
        /// The lowest revision that stays readable.
        revision: Revision,
    },
    /// Create a lease. The proposer has chosen the id.
    LeaseGrant {
        /// The id, not 0.
        id: LeaseId,
        /// Seconds to live, already raised to the minimum.
        ttl_seconds: i64,
    },
    /// Delete a lease and its keys.
    LeaseRevoke {
        /// The id.
        id: LeaseId,
    },
    /// Delete leases that have run out, each with its keys in a revision of its own. What is gone already is passed over.
    LeaseExpire {
        /// Their ids.
        ids: Vec<LeaseId>,
    },
    /// Store how long leases have left, so that a new leader does not give them their full time again.
    LeaseCheckpoint {
        /// The slot that the leader had applied when it measured the times.
        as_of: Slot,
        /// Ids and remaining seconds. 0 seconds clear a checkpoint, which a renewal must do before it is confirmed.
        leases: Vec<(LeaseId, i64)>,
    },
    /// A member tells its name and client URLs.
    PublishMember(Member),
    /// A change of users or roles.
    Auth(AuthChange),
    /// Write another store's history.
    Import(ImportRequest),
    /// Raise an alarm, or take it back.
    Alarm {
        /// Which one.
        alarm: Alarm,
        /// Whether it shall be there.
        is_raised: bool,
    },
    /// Change the catalog, or the copy of users and roles.
    Cluster(ClusterChange),
    /// Prepare or finish a branch of a distributed transaction.
    Branch(BranchCommand),
    /// Grant leases and run a transaction.
    LeasedTxn(Box<LeasedTxn>),
}

/// What a command did.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// Of `Put`.
    Put(PutResponse),
    /// Of `DeleteRange`.
    DeleteRange(DeleteRangeResponse),
    /// Of `Txn`.
    Txn(TxnResponse),
    /// Of `Compact`.
    Compact,
    /// Of `LeaseGrant`.
    LeaseGrant {
        /// The id.
        id: LeaseId,
        /// The granted time to live.
        ttl_seconds: i64,
    },
    /// Of `LeaseRevoke`.
    LeaseRevoke,
    /// Of `LeaseExpire`.
    LeaseExpire,
    /// Of `LeaseCheckpoint`.
    LeaseCheckpoint,
    /// Of `PublishMember`.
    PublishMember,
    /// Of `Auth`.
    Auth,
    /// Of `Import`.
    Import,
    /// Of `Alarm`.
    Alarm {
        /// Whether it was there before.
        was_raised: bool,
    },
    /// Of `Cluster`.
    Cluster {
        /// `false` if another change came first.
        is_changed: bool,
    },
    /// Of `Branch`.
    Branch(BranchState),
}

/// A refusal of the state machine or of the checks before it. The texts and codes that etcd's clients match on
/// belong to the front-end; these are ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum KvError {
    /// A key is empty.
    #[error("key is not provided")]
    EmptyKey,
    /// A key is longer than [`crate::KEY_LEN_MAX`]. Answer as for a request that is too large.
    #[error("key is longer than {} bytes", crate::KEY_LEN_MAX)]
    KeyTooLong,
    /// The name of a new user or role is longer than [`crate::NAME_LEN_MAX`].
    #[error("name is longer than {} bytes", crate::NAME_LEN_MAX)]
    NameTooLong,
    /// A transaction or a delete found more pairs than one answer can hold. Unlike after any other error, its writes have taken effect.
    #[error("the transaction was executed, but its response is too large")]
    ResponseTooLarge,
    /// `ignore_value` or `ignore_lease` on a key that does not exist, or an operation without a member.
    #[error("key not found")]
    KeyNotFound,
    /// `ignore_value` together with a value.
    #[error("value is provided")]
    ValueProvided,
    /// `ignore_lease` together with a lease.
    #[error("lease is provided")]
    LeaseProvided,
    /// More operations than allowed.
    #[error("too many operations in txn request")]
    TooManyOps,
    /// A transaction writes a key twice.
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    /// A sort order or target that does not exist.
    #[error("invalid sort option")]
    InvalidSortOption,
    /// The revision has been compacted away.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision does not exist yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// No such lease.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The lease id is taken.
    #[error("lease already exists")]
    LeaseExists,
    /// The time to live is above the maximum.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// Imported history begins at or below the store's own revision.
    #[error("the revision exists already")]
    RevisionExists,
    /// Imported history goes back, changes a key twice at once, or holds a pair that no store has.
    #[error("the imported history makes no sense")]
    SenselessHistory,
    /// A `NoSpace` alarm forbids what takes space.
    #[error("an alarm says that there is no space")]
    NoSpace,
    /// A `Corrupt` alarm forbids what has to do with keys.
    #[error("an alarm says that the state is corrupt")]
    Corrupt,
    /// A prepared branch holds one of the keys. Nothing was changed.
    #[error("a key is locked by a prepared transaction")]
    Locked,
    /// The caller may not do that, or a change of users and roles makes no sense.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The command's bytes are not a command: a proposer of another version, or damage.
    #[error("the command cannot be decoded")]
    Undecodable,
}

/// All changes of one revision, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionEvents {
    /// The revision.
    pub revision: Revision,
    /// Its events: at least one, but where imported history ends with a revision that nothing is left of.
    pub events: Vec<Event>,
}

/// The kinds of alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AlarmKind {
    /// The store is full.
    NoSpace,
    /// The member's state has diverged, and it is not known which replica is right.
    Corrupt,
}

/// An alarm about one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Alarm {
    /// Its kind.
    pub kind: AlarmKind,
    /// The member's id.
    pub member: u64,
}
