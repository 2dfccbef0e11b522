//! The one table of the permissions that each operation needs.

use crate::{
    AuthChange, BranchCommand, Command, DeleteRangeRequest, LeaseId, Prepare, PutRequest, RangeRequest,
    RequestOp, Scope, TxnRequest, Verb,
};

/// Something that a caller must be, or be allowed, before an operation is done for them. Ranges are written as in
/// [`RangeRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// To be some user.
    User,
    /// To read a range.
    Read(&'a [u8], &'a [u8]),
    /// To write a range.
    Write(&'a [u8], &'a [u8]),
    /// To be some user, or an anonymous caller who may write some key.
    GrantLease,
    /// To read every key that is attached to a lease.
    ReadLease(LeaseId),
    /// To write every key that is attached to a lease: they go with it.
    WriteLease(LeaseId),
    /// To read or write a range of names in a scope. Only the keyspace `default` knows all scopes.
    In(&'a Scope, Verb, &'a [u8], &'a [u8]),
    /// To have this built-in role, or role `root`.
    BuiltIn(&'a str),
    /// To be this user, or to have role `root`.
    BeUser(&'a str),
    /// To have this role, or role `root`.
    HaveRole(&'a str),
    /// To have role `root`.
    Root,
}

/// What a command needs; a transaction needs what either branch does, so that a refusal tells nothing about the state.
pub fn needs_of(command: &Command) -> Vec<Need<'_>> {
    match command {
        Command::Put(put) => of_put(put),
        Command::DeleteRange(delete) => of_delete(delete),
        Command::Txn(txn) => needs_of_txn(txn),
        Command::LeaseGrant { .. } => vec![Need::GrantLease],
        Command::LeasedTxn(leased) => [vec![Need::GrantLease], needs_of_txn(&leased.txn)].concat(),
        Command::LeaseRevoke { id } => vec![Need::User, Need::WriteLease(*id)],
        Command::Auth(change) => of_change(change),
        Command::Branch(BranchCommand::Prepare(prepare) | BranchCommand::Commit(prepare)) => {
            needs_of_prepare(prepare)
        }
        Command::Branch(_)
        | Command::Compact { .. }
        | Command::LeaseExpire { .. }
        | Command::LeaseCheckpoint { .. }
        | Command::PublishMember(_)
        | Command::Import(_)
        | Command::Cluster(_)
        | Command::Alarm { .. } => vec![Need::Root],
    }
}

/// What reading a range needs.
pub fn needs_of_range(range: &RangeRequest) -> Vec<Need<'_>> {
    vec![Need::Read(&range.key, &range.range_end)]
}

/// What a transaction needs, nested ones included.
pub fn needs_of_txn(txn: &TxnRequest) -> Vec<Need<'_>> {
    let mut needs = vec![Need::User];
    needs.extend(txn.compare.iter().map(|compare| Need::Read(&compare.key, &compare.range_end)));
    for op in txn.success.iter().chain(&txn.failure) {
        needs.extend(match op {
            RequestOp::Range(range) => needs_of_range(range),
            RequestOp::Put(put) => of_put(put),
            RequestOp::DeleteRange(delete) => of_delete(delete),
            RequestOp::Txn(txn) => needs_of_txn(txn),
        });
    }
    needs
}

pub(crate) fn needs_of_prepare(prepare: &Prepare) -> Vec<Need<'_>> {
    let reads = prepare.reads.iter().map(|read| Need::Read(&read.key, &[]));
    let writes = prepare.writes.iter().map(|write| Need::Write(&write.key, &[]));
    reads.chain(writes).chain([Need::User]).collect()
}

/// `ignore_value` and `ignore_lease` tell whether the key exists, which etcd lets a writer know.
fn of_put(put: &PutRequest) -> Vec<Need<'_>> {
    let mut needs = vec![Need::Write(&put.key, &[])];
    if put.lease != 0 {
        needs.push(Need::WriteLease(put.lease));
    }
    if put.prev_kv {
        needs.push(Need::Read(&put.key, &[]));
    }
    needs
}

fn of_delete(delete: &DeleteRangeRequest) -> Vec<Need<'_>> {
    let mut needs = vec![Need::Write(&delete.key, &delete.range_end)];
    if delete.prev_kv {
        needs.push(Need::Read(&delete.key, &delete.range_end));
    }
    needs
}

fn of_change(change: &AuthChange) -> Vec<Need<'_>> {
    match change {
        AuthChange::Enable { .. }
        | AuthChange::Disable
        | AuthChange::UserAdd { .. }
        | AuthChange::UserDelete { .. }
        | AuthChange::UserChangePassword { .. }
        | AuthChange::Credential { .. }
        | AuthChange::Acl(_)
        | AuthChange::UserGrantRole { .. }
        | AuthChange::UserRevokeRole { .. }
        | AuthChange::RoleAdd { .. }
        | AuthChange::Scoped { .. }
        | AuthChange::RoleDelete { .. }
        | AuthChange::RoleGrantPermission { .. }
        | AuthChange::RoleRevokePermission { .. } => vec![Need::Root],
    }
}
