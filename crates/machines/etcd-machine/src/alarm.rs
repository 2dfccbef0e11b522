//! Alarms: what is wrong with a member, and what nobody may do until an operator has taken the alarm back.
//!
//! | alarm | refused |
//! |---|---|
//! | `NoSpace` | what takes space |
//! | `Corrupt` | reading and writing keys and leases; users, members and alarms can still be changed |

use std::ops::Bound;

use bytes::Bytes;
use storage::EngineError;
use types::{Reader, Wire, WireError};

use crate::layout::{META, undecodable};
use crate::store::Store;
use crate::{Alarm, AlarmKind, BranchCommand, Command, KvError, RequestOp, TxnRequest};

/// Which kinds of alarms there are now, whosever they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Raised {
    pub no_space: bool,
    pub corrupt: bool,
}

impl Raised {
    /// Refuses a command that an alarm forbids.
    pub(crate) fn permit(self, command: &Command) -> Result<(), KvError> {
        if self.no_space && takes_space(command) {
            return Err(KvError::NoSpace);
        }
        match command {
            Command::Auth(_) | Command::PublishMember(_) | Command::Alarm { .. } | Command::Cluster(_) => {
                Ok(())
            }
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::LeasedTxn(_)
            | Command::Compact { .. }
            | Command::LeaseGrant { .. }
            | Command::LeaseRevoke { .. }
            | Command::LeaseExpire { .. }
            | Command::LeaseCheckpoint { .. }
            | Command::Branch(_)
            | Command::Import(_) => self.permit_keys(),
        }
    }

    /// Refuses to read or write keys.
    pub(crate) fn permit_keys(self) -> Result<(), KvError> {
        if self.corrupt { Err(KvError::Corrupt) } else { Ok(()) }
    }
}

/// Whether a command may make the state larger.
pub fn takes_space(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::LeaseGrant { .. } | Command::LeasedTxn(_) | Command::Import(_) => true,
        Command::Txn(txn) => has_put(txn),
        Command::Branch(BranchCommand::Prepare(prepare) | BranchCommand::Commit(prepare)) => {
            prepare.writes.iter().any(|write| write.value.is_some())
        }
        // A commit was admitted when it prepared.
        Command::Branch(_)
        | Command::DeleteRange(_)
        | Command::Compact { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseExpire { .. }
        | Command::LeaseCheckpoint { .. }
        | Command::PublishMember(_)
        | Command::Auth(_)
        | Command::Cluster(_)
        | Command::Alarm { .. } => false,
    }
}

fn has_put(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        RequestOp::Put(_) => true,
        RequestOp::Txn(nested) => has_put(nested),
        RequestOp::Range(_) | RequestOp::DeleteRange(_) => false,
    })
}

/// Raises an alarm, or takes it back. Returns whether it was there before.
pub(crate) fn change(
    store: &mut Store,
    raised: &mut Raised,
    alarm: Alarm,
    is_raised: bool,
) -> Result<bool, EngineError> {
    let key = key(alarm);
    let was_raised = store.get(META, &key)?.is_some();
    match is_raised {
        true => store.put(META, key, Bytes::new()),
        false => store.remove(META, key),
    }
    let left = all(store)?;
    let is_there = |kind| left.iter().any(|alarm| alarm.kind == kind);
    *raised = Raised { no_space: is_there(AlarmKind::NoSpace), corrupt: is_there(AlarmKind::Corrupt) };
    Ok(was_raised)
}

/// Every alarm, sorted.
pub(crate) fn all(store: &Store) -> Result<Vec<Alarm>, EngineError> {
    let after = [KEY_PREFIX, &[u8::MAX]].concat();
    let bounds = (Bound::Included(Bytes::from_static(KEY_PREFIX)), Bound::Excluded(Bytes::from(after)));
    store.scan(META, bounds).map(|row| parse_key(&row?.0).ok_or_else(|| undecodable("alarm"))).collect()
}

/// What keys of alarms begin with in `META`: after the first key, which every checkpoint begins with.
const KEY_PREFIX: &[u8] = b"meta.alarm.";

fn key(Alarm { kind, member }: Alarm) -> Bytes {
    Bytes::from([KEY_PREFIX, &[kind as u8], &member.to_be_bytes()].concat())
}

fn parse_key(key: &[u8]) -> Option<Alarm> {
    let (kind, member) = key.strip_prefix(KEY_PREFIX)?.split_first()?;
    let kind = AlarmKind::from_number(*kind)?;
    Some(Alarm { kind, member: u64::from_be_bytes(member.try_into().ok()?) })
}

/// Whether a row of `META` is an alarm.
pub(crate) fn is_alarm_row(key: &[u8], value: &[u8]) -> bool {
    parse_key(key).is_some() && value.is_empty()
}

impl AlarmKind {
    fn from_number(number: u8) -> Option<AlarmKind> {
        [AlarmKind::NoSpace, AlarmKind::Corrupt].into_iter().find(|kind| *kind as u8 == number)
    }
}

impl Wire for Alarm {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.kind as u8);
        self.member.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Alarm, WireError> {
        let tag = u8::decode(input)?;
        let kind = AlarmKind::from_number(tag).ok_or(WireError::Tag { what: "alarm", tag })?;
        Ok(Alarm { kind, member: u64::decode(input)? })
    }
}

impl Wire for Raised {
    fn encode(&self, out: &mut Vec<u8>) {
        self.no_space.encode(out);
        self.corrupt.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Raised, WireError> {
        Ok(Raised { no_space: bool::decode(input)?, corrupt: bool::decode(input)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd-api.md §4.7: NOSPACE blocks Put, Txn containing puts, LeaseGrant; deletes and compaction pass.
    #[test]
    fn what_makes_room_passes() {
        let put = || RequestOp::Put(crate::PutRequest::default());
        let txn = |op| Command::Txn(TxnRequest { failure: vec![op], ..TxnRequest::default() });
        let nested = RequestOp::Txn(TxnRequest { success: vec![put()], ..TxnRequest::default() });
        assert!(takes_space(&txn(nested)) && takes_space(&txn(put())));
        assert!(takes_space(&Command::LeaseGrant { id: 1, ttl_seconds: 1 }));
        assert!(!takes_space(&txn(RequestOp::DeleteRange(crate::DeleteRangeRequest::default()))));
        assert!(!takes_space(&Command::Compact { revision: 1 }));
    }
}
