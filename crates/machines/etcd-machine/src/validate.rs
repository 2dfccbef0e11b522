//! What etcd checks of a request before it is proposed, and what `apply` checks again: applying never relies on
//! a check that was made elsewhere.
//!
//! Not here: what depends on the state (revisions, leases, missing keys); `txn.rs` and `write.rs` check that.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;

use crate::intervals::Intervals;
use crate::limits::{KEY_LEN_MAX, LEASE_TTL_MAX_SECONDS, NAME_LEN_MAX};
use crate::users::{AuthChange, AuthError, Permission};
use crate::{
    BranchCommand, Command, DeleteRangeRequest, EventKind, ImportRequest, KeyRange, KvError, LeaseId,
    Prepare, PutRequest, RangeRequest, RequestOp, Revision, TxnRequest,
};

/// The highest revision that can be imported: there must be room for what follows.
const IMPORTED_REVISION_MAX: Revision = 1 << 62;

/// The deepest nesting of transactions. etcd bounds it only through the number of operations.
pub(crate) const TXN_DEPTH_MAX: usize = 100;

/// Checks a command before it is proposed. `ops_max` bounds a transaction's operations (etcd's
/// `--max-txn-ops`).
///
/// # Errors
/// The [`KvError`] to answer.
///
/// # Source
/// etcd `server/etcdserver/api/v3rpc/key.go`, `check*Request`.
pub fn validate(command: &Command, ops_max: usize) -> Result<(), KvError> {
    match command {
        Command::Put(put) => validate_put(put),
        Command::DeleteRange(delete) => validate_delete_range(delete),
        Command::Txn(txn) => validate_txn(txn, ops_max),
        Command::LeaseGrant { id, ttl_seconds } => validate_grant(*id, *ttl_seconds),
        Command::LeasedTxn(leased) => {
            leased.leases.iter().try_for_each(|lease| validate_grant(lease.id, lease.ttl_seconds))?;
            validate_txn(&leased.txn, ops_max)
        }
        Command::Auth(change) => validate_change(change),
        Command::Import(import) => validate_import(import),
        Command::Branch(BranchCommand::Prepare(prepare) | BranchCommand::Commit(prepare)) => {
            validate_prepare(prepare, ops_max)
        }
        Command::Branch(BranchCommand::Finish { id, .. }) => validate_keys(id, &[]),
        Command::Branch(BranchCommand::Forget(ids)) => ids.iter().try_for_each(|id| validate_keys(id, &[])),
        Command::Compact { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseExpire { .. }
        | Command::LeaseCheckpoint { .. }
        | Command::PublishMember(_)
        | Command::Cluster(_)
        | Command::Alarm { .. } => Ok(()),
    }
}

/// Checks a range request.
///
/// # Errors
/// The [`KvError`] to answer.
pub fn validate_range(request: &RangeRequest) -> Result<(), KvError> {
    validate_keys(&request.key, &request.range_end)
}

/// Checks a transaction, nested ones included.
///
/// # Errors
/// The [`KvError`] to answer.
pub fn validate_txn(request: &TxnRequest, ops_max: usize) -> Result<(), KvError> {
    validate_ops(request, ops_max, TXN_DEPTH_MAX)?;
    Footprint::of(&request.success)?;
    Footprint::of(&request.failure)?;
    Ok(())
}

/// Whether a transaction needs no consensus: every operation of both branches is a range (a nested
/// transaction counts as a write).
pub fn is_read_only(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| matches!(op, RequestOp::Range(_)))
}

fn validate_put(request: &PutRequest) -> Result<(), KvError> {
    validate_keys(&request.key, &[])?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(KvError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(KvError::LeaseProvided);
    }
    Ok(())
}

fn validate_delete_range(request: &DeleteRangeRequest) -> Result<(), KvError> {
    validate_keys(&request.key, &request.range_end)
}

fn validate_prepare(Prepare { id, reads, writes, .. }: &Prepare, ops_max: usize) -> Result<(), KvError> {
    if reads.len().max(writes.len()) > ops_max {
        return Err(KvError::TooManyOps);
    }
    let written: BTreeSet<&Bytes> = writes.iter().map(|write| &write.key).collect();
    if written.len() < writes.len() {
        return Err(KvError::DuplicateKey);
    }
    written
        .into_iter()
        .chain(reads.iter().map(|read| &read.key))
        .chain([id])
        .try_for_each(|key| validate_keys(key, &[]))
}

fn validate_import(ImportRequest { changes, revision, compacted }: &ImportRequest) -> Result<(), KvError> {
    let mut keys = BTreeSet::new();
    let mut last = 0;
    for change in changes {
        let kv = &change.kv;
        validate_keys(&kv.key, &[])?;
        if kv.mod_revision != last {
            keys.clear();
        }
        let is_pair = (1..=kv.mod_revision).contains(&kv.create_revision) && kv.version >= 1;
        let is_sound = is_pair || change.kind == EventKind::Delete;
        if kv.mod_revision <= 0 || kv.mod_revision < last || !keys.insert(&kv.key) || !is_sound {
            return Err(KvError::SenselessHistory);
        }
        last = kv.mod_revision;
    }
    if *revision < last || *revision > IMPORTED_REVISION_MAX || !(0..=*revision).contains(compacted) {
        return Err(KvError::SenselessHistory);
    }
    Ok(())
}

fn validate_keys(key: &[u8], range_end: &[u8]) -> Result<(), KvError> {
    if key.is_empty() {
        return Err(KvError::EmptyKey);
    }
    if key.len().max(range_end.len()) > KEY_LEN_MAX {
        return Err(KvError::KeyTooLong);
    }
    Ok(())
}

/// Each level may hold `ops_max` operations, and the levels inside it what it leaves of them.
fn validate_ops(request: &TxnRequest, ops_max: usize, depth_max: usize) -> Result<(), KvError> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    if ops > ops_max || depth_max == 0 {
        return Err(KvError::TooManyOps);
    }
    for compare in &request.compare {
        validate_keys(&compare.key, &compare.range_end)?;
    }
    for op in request.success.iter().chain(&request.failure) {
        match op {
            RequestOp::Range(range) => validate_range(range)?,
            RequestOp::Put(put) => validate_put(put)?,
            RequestOp::DeleteRange(delete) => validate_delete_range(delete)?,
            RequestOp::Txn(txn) => validate_ops(txn, ops_max - ops, depth_max - 1)?,
        }
    }
    Ok(())
}

/// What operations that may run together write: no key may be put twice, or put and deleted. Deletes may
/// overlap, and the two branches of a transaction exclude each other.
///
/// etcd overlooks two cases that are refused here: a delete up to `"\0"` is a range to infinity (etcd issue
/// 22376), and a put in one nested transaction followed by a delete of its key in the next.
#[derive(Default)]
struct Footprint {
    puts: BTreeSet<Bytes>,
    deletes: Intervals,
}

impl Footprint {
    fn of(ops: &[RequestOp]) -> Result<Footprint, KvError> {
        let mut all = Footprint::default();
        for op in ops {
            let one = Footprint::of_one(op)?;
            if all.conflicts_with(&one) {
                return Err(KvError::DuplicateKey);
            }
            all.add(one);
        }
        Ok(all)
    }

    fn of_one(op: &RequestOp) -> Result<Footprint, KvError> {
        let mut footprint = Footprint::default();
        match op {
            RequestOp::Range(_) => {}
            RequestOp::Put(put) => drop(footprint.puts.insert(put.key.clone())),
            RequestOp::DeleteRange(delete) => {
                footprint.deletes.add_range(&KeyRange::new(&delete.key, &delete.range_end));
            }
            RequestOp::Txn(txn) => {
                footprint = Footprint::of(&txn.success)?;
                footprint.add(Footprint::of(&txn.failure)?);
            }
        }
        Ok(footprint)
    }

    fn conflicts_with(&self, later: &Footprint) -> bool {
        later.puts.iter().any(|key| self.puts.contains(key) || self.deletes.contain(key))
            || later
                .deletes
                .iter()
                .any(|(low, high)| self.puts.range::<Bytes, _>((Bound::Included(low), high)).next().is_some())
    }

    fn add(&mut self, other: Footprint) {
        self.puts.extend(other.puts);
        self.deletes.add_all(other.deletes);
    }
}

/// Checks a lease grant.
fn validate_grant(id: LeaseId, ttl_seconds: i64) -> Result<(), KvError> {
    match (id, ttl_seconds) {
        (0, _) => Err(KvError::LeaseNotFound),
        (_, ttl) if ttl > LEASE_TTL_MAX_SECONDS => Err(KvError::LeaseTtlTooLarge),
        _ => Ok(()),
    }
}

/// Checks what does not depend on the state.
fn validate_change(change: &AuthChange) -> Result<(), KvError> {
    let named = |name: &str, empty: AuthError| match name.len() {
        0 => Err(empty.into()),
        1..=NAME_LEN_MAX => Ok(()),
        _ => Err(KvError::NameTooLong),
    };
    match change {
        AuthChange::UserAdd { name, .. } => named(name, AuthError::UserEmpty),
        AuthChange::Acl(change) => {
            let passwords = change.account.as_ref().map_or(0, |account| account.passwords.len());
            if change.name == crate::ROOT || passwords > crate::AclAccount::PASSWORDS_MAX {
                return Err(AuthError::InvalidManagement.into());
            }
            named(&change.name, AuthError::UserEmpty)
        }
        AuthChange::Scoped { grant, revokes: false, .. } => {
            grant.validate().map_err(|_| AuthError::InvalidManagement.into())
        }
        AuthChange::RoleAdd { name } => named(name, AuthError::RoleEmpty),
        AuthChange::RoleGrantPermission { permission: Permission { key, range_end, .. }, .. } => {
            match KeyRange::new(key, range_end) {
                KeyRange::Empty => Err(AuthError::InvalidManagement.into()),
                _ if key.is_empty() => Err(AuthError::InvalidManagement.into()),
                _ => validate_keys(key, range_end),
            }
        }
        _ => Ok(()),
    }
}
