//! Confirms that a key, such as a lock's, still exists while a slow entry keeps reads waiting.
//!
//! The leader looks the key up in what it has applied. Like a lease's renewal, that answer may overtake the committed entries that wait,
//! unless one of them may end the key.
//!
//! A key without a lease is renewed by the question itself (`touches.rs`). Only a deletion ends it.
//!
//! **Invariant** `NoHolderAfterRevoke`: a key is confirmed only if no committed entry may have deleted it or moved it to another lease.

use std::time::Instant;

use bytes::Bytes;
use etcd_machine::{BranchCommand, Command, KeyRange, LeaseId, Need, RangeRequest, RequestOp, Revision};
use node::Undone;
use types::{Reader, Wire, WireError};

use crate::leases::LeaseQuestion;
use crate::shared::Shared;

/// They begin the questions. The lower tags are those of [`LeaseQuestion`].
const ON_LEASE: u8 = 2;
const TOUCH: u8 = 3;

/// They begin the subjects of a key, and differ from those of leases.
const DELETED: u8 = 2;
const PUT: u8 = 3;

/// The answers. A zero would mean that the member does not lead.
pub(crate) const UNCONFIRMED: &[u8] = &[1];
pub(crate) const CONFIRMED: &[u8] = &[2];

/// One life of a key. It is also the question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The key.
    pub key: Bytes,
    /// The revision that created it.
    pub create_revision: Revision,
    /// What keeps it alive.
    pub renewal: Renewal,
}

/// How a [`Holder`] is renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// By this lease, to which it is attached.
    Lease(LeaseId),
    /// By being confirmed. See [`Handle::begin_expiry`](crate::Handle::begin_expiry).
    Touch,
}

impl Holder {
    /// Whether it is in the applied state, where no prepared branch is about to write it. If so, a touch counts.
    pub(crate) fn confirm(&self, reader: &etcd_machine::Reader, shared: &Shared) -> bool {
        // First, because a branch releases a key only after it has written it.
        if !reader.blockers(|| vec![Need::Read(&self.key, &[])]).is_empty() {
            return false;
        }
        let Ok(Some(found)) = look_up(reader, &self.key) else { return false };
        match self.renewal {
            _ if found.create_revision != self.create_revision => false,
            Renewal::Lease(id) => found.lease == id,
            Renewal::Touch => shared.touches().as_mut().is_some_and(|touches| {
                touches.prune(|key| may_exist(reader, key));
                touches.touch(&self.key, found.mod_revision, Instant::now())
            }),
        }
    }

    /// See [`node::Binding::subjects_of`].
    pub(crate) fn subjects(&self) -> Vec<Bytes> {
        let deleted = subject(DELETED, &self.key);
        match self.renewal {
            Renewal::Lease(id) => vec![deleted, subject(PUT, &self.key), LeaseQuestion::Renew(id).to_bytes()],
            Renewal::Touch => vec![deleted],
        }
    }
}

impl Wire for Holder {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(if self.renewal == Renewal::Touch { TOUCH } else { ON_LEASE });
        self.key.encode(out);
        self.create_revision.encode(out);
        if let Renewal::Lease(id) = self.renewal {
            id.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Holder, WireError> {
        match u8::decode(input)? {
            tag @ (ON_LEASE | TOUCH) => Ok(Holder {
                key: Bytes::decode(input)?,
                create_revision: Revision::decode(input)?,
                renewal: match tag {
                    ON_LEASE => Renewal::Lease(LeaseId::decode(input)?),
                    _ => Renewal::Touch,
                },
            }),
            tag => Err(WireError::Tag { what: "question about a holder", tag }),
        }
    }
}

/// Whether a key is in the applied state, or that cannot be read.
pub(crate) fn may_exist(reader: &etcd_machine::Reader, key: &Bytes) -> bool {
    !matches!(look_up(reader, key), Ok(None))
}

fn look_up(
    reader: &etcd_machine::Reader,
    key: &Bytes,
) -> Result<Option<etcd_machine::KeyValue>, etcd_machine::ReadError> {
    let request = RangeRequest { key: key.clone(), keys_only: true, ..RangeRequest::default() };
    Ok(reader.range(&request)?.1.kvs.pop())
}

/// Whether an answer confirms a holder.
pub(crate) fn is_confirmed(question: &Bytes, answer: &Bytes) -> bool {
    matches!(question.first(), Some(&(ON_LEASE | TOUCH))) && answer == CONFIRMED
}

/// The keys that a command may write or delete. Those that go with a lease are covered by that lease's subject.
pub(crate) fn undone_by(command: &Command) -> Vec<Undone> {
    match command {
        Command::Put(put) => vec![Undone::One(subject(PUT, &put.key))],
        Command::DeleteRange(delete) => Vec::from_iter(range(&delete.key, &delete.range_end)),
        Command::LeasedTxn(leased) => undone_by_txn(&leased.txn),
        Command::Txn(txn) => undone_by_txn(txn),
        Command::Branch(BranchCommand::Prepare(prepare) | BranchCommand::Commit(prepare)) => {
            prepare.writes.iter().map(|write| Undone::One(subject(DELETED, &write.key))).collect()
        }
        Command::Import(_) => Vec::from_iter(range(&Bytes::new(), &Bytes::from_static(b"\0"))),
        // A branch that finishes was prepared before: by an entry that waits too, or in the applied state.
        Command::Branch(BranchCommand::Finish { .. } | BranchCommand::Forget(_))
        | Command::Compact { .. }
        | Command::LeaseGrant { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseExpire { .. }
        | Command::LeaseCheckpoint { .. }
        | Command::PublishMember(_)
        | Command::Auth(_)
        | Command::Alarm { .. }
        | Command::Cluster(_) => Vec::new(),
    }
}

fn undone_by_txn(txn: &etcd_machine::TxnRequest) -> Vec<Undone> {
    let undone_by_operation = |operation: &RequestOp| match operation {
        RequestOp::Range(_) => Vec::new(),
        RequestOp::Put(put) => vec![Undone::One(subject(PUT, &put.key))],
        RequestOp::DeleteRange(delete) => Vec::from_iter(range(&delete.key, &delete.range_end)),
        RequestOp::Txn(nested) => undone_by_txn(nested),
    };
    txn.success.iter().chain(&txn.failure).flat_map(undone_by_operation).collect()
}

fn range(key: &Bytes, range_end: &Bytes) -> Option<Undone> {
    let deleted = |key: &[u8]| subject(DELETED, key);
    match KeyRange::new(key, range_end) {
        KeyRange::Empty => None,
        KeyRange::Point(key) => Some(Undone::One(deleted(&key))),
        KeyRange::Between(from, end) => Some(Undone::Range(deleted(&from)..deleted(&end))),
        KeyRange::From(from) => Some(Undone::Range(deleted(&from)..subject(DELETED + 1, &[]))),
    }
}

fn subject(kind: u8, key: &[u8]) -> Bytes {
    [&[kind], key].concat().into()
}

#[cfg(test)]
mod tests {
    use etcd_machine::{BranchWrite, DeleteRangeRequest, Prepare, PutRequest, TxnRequest};
    use node::Binding;

    use super::*;
    use crate::KvBinding;

    #[test]
    fn a_holder_is_not_confirmed_ahead_of_any_command_that_may_end_it() {
        let question = |renewal| Holder { key: "job/7".into(), create_revision: 5, renewal }.to_bytes();
        let is_any_of = |subjects: &[Bytes], command: &Command| {
            let undone = KvBinding::renewals_undone_by(&command.clone().by(etcd_machine::Caller::Server));
            undone.iter().any(|undone| match undone {
                Undone::One(subject) => subjects.contains(subject),
                Undone::Range(range) => subjects.iter().any(|subject| range.contains(subject)),
            })
        };
        let delete = |key: &'static str, end: &'static str| DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            prev_kv: false,
        };
        let put = |key: &'static str| PutRequest { key: key.into(), ..PutRequest::default() };
        let nested = |operation| {
            let inner = TxnRequest { failure: vec![operation], ..TxnRequest::default() };
            Command::Txn(TxnRequest { success: vec![RequestOp::Txn(inner)], ..TxnRequest::default() })
        };
        let prepare = |key: &'static str| {
            let writes = vec![BranchWrite { key: key.into(), value: None }];
            Command::Branch(BranchCommand::Prepare(Prepare { writes, ..Prepare::default() }))
        };
        for (command, may_end) in [
            (Command::DeleteRange(delete("job/7", "")), true),
            (Command::DeleteRange(delete("job/", "job0")), true),
            (Command::DeleteRange(delete("a", "\0")), true),
            (Command::DeleteRange(delete("a", "job/7")), false),
            (Command::DeleteRange(delete("job/8", "\0")), false),
            (Command::Put(put("job/7")), true),
            (Command::Put(put("job/8")), false),
            (nested(RequestOp::DeleteRange(delete("j", "k"))), true),
            (nested(RequestOp::Put(put("other"))), false),
            (prepare("job/7"), true),
            (prepare("other"), false),
            (Command::LeaseRevoke { id: 7 }, true),
            (Command::LeaseExpire { ids: vec![6, 7] }, true),
            (Command::LeaseRevoke { id: 8 }, false),
        ] {
            let subjects = KvBinding::subjects_of(&question(Renewal::Lease(7)));
            assert_eq!(is_any_of(&subjects, &command), may_end, "{command:?}");
        }

        let subjects = KvBinding::subjects_of(&question(Renewal::Touch));
        for (command, may_end) in [
            (nested(RequestOp::Put(put("job/7"))), false),
            (nested(RequestOp::DeleteRange(delete("job/7", ""))), true),
            (Command::DeleteRange(delete("a", "\0")), true),
            (prepare("job/7"), true),
        ] {
            assert_eq!(is_any_of(&subjects, &command), may_end, "{command:?}");
        }
    }
}
