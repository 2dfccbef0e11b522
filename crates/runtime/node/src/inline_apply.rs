//! Decides which entries are cheaper to apply inline than to wake the apply thread for.
//!
//! A command's size does not tell: twenty bytes may delete a million keys. Only commands that name a few single keys qualify
//! (`docs/decisions/0012-combining-lock.md`).

use consensus::{Entry, EntryKind};
use kv::{Caller, Command, Proposal, PutRequest, RequestOp, TxnRequest};
use types::{Batch, Wire};

use crate::inputs::ApplyInput;

/// Keys and leases that are looked up.
const LOOKUPS_MAX: usize = 8;

/// A larger entry is not looked into.
const ENTRY_BYTES_MAX: usize = 16 << 10;

/// Whether all of `inputs` together are small enough to apply inline.
pub(crate) fn can_apply_inline(inputs: &[ApplyInput]) -> bool {
    let mut budget = LookupBudget { lookups: LOOKUPS_MAX };
    inputs.iter().all(|input| match input {
        ApplyInput::Committed { entries, .. } => entries.iter().all(|it| budget.entry(&it.entry)),
        ApplyInput::Lease(_) => budget.lookup(),
        ApplyInput::Checkpoint(_) | ApplyInput::Leading(_) => false,
    })
}

/// What is left. Each method takes what something costs, and returns whether there was as much.
struct LookupBudget {
    lookups: usize,
}

impl LookupBudget {
    fn entry(&mut self, Entry { kind, payload }: &Entry) -> bool {
        if *kind != EntryKind::Commands || payload.len() > ENTRY_BYTES_MAX {
            return false;
        }
        let Ok(Batch { commands, .. }) = Batch::from_bytes(payload.clone()) else { return false };
        commands.len() <= self.lookups
            && commands.into_iter().all(|it| Proposal::from_bytes(it.body).is_ok_and(|it| self.proposal(&it)))
    }

    fn proposal(&mut self, Proposal { caller, command, .. }: &Proposal) -> bool {
        match command {
            Command::Put(put) => self.put(put, caller),
            Command::DeleteRange(delete) => self.range(&delete.range_end),
            Command::Txn(txn) => self.txn(txn, caller),
            Command::LeaseGrant { .. } => self.lookup(),
            _ => false,
        }
    }

    fn txn(&mut self, txn: &TxnRequest, caller: &Caller) -> bool {
        self.lookup() // an empty one is not for free
            && txn.compare.iter().all(|compare| self.range(&compare.range_end))
            && txn.success.iter().chain(&txn.failure).all(|op| match op {
                RequestOp::Range(range) => self.range(&range.range_end),
                RequestOp::Put(put) => self.put(put, caller),
                RequestOp::DeleteRange(delete) => self.range(&delete.range_end),
                RequestOp::Txn(txn) => self.txn(txn, caller),
            })
    }

    /// A user's right to a lease is checked for every key that it has.
    fn put(&mut self, put: &PutRequest, caller: &Caller) -> bool {
        (put.lease == 0 || !matches!(caller, Caller::User { .. })) && self.lookup()
    }

    fn range(&mut self, range_end: &[u8]) -> bool {
        range_end.is_empty() && self.lookup()
    }

    fn lookup(&mut self) -> bool {
        let Some(left) = self.lookups.checked_sub(1) else { return false };
        self.lookups = left;
        true
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use consensus::CommittedEntry;
    use kv::DeleteRangeRequest;
    use types::{Epoch, SessionId, Slot, WallTime};

    use super::*;

    #[test]
    fn a_few_small_puts_are_inline_however_they_are_spread_over_entries() {
        let puts = |count| (0..count).map(|_| committed(1, put(256, 0))).collect::<Vec<_>>();
        assert!(can_apply_inline(&puts(LOOKUPS_MAX)));
        assert!(!can_apply_inline(&puts(LOOKUPS_MAX + 1)));
        assert!(!can_apply_inline(&[committed(1, put(ENTRY_BYTES_MAX, 0))]));
    }

    #[test]
    fn a_range_is_never_inline_even_when_nested() {
        for (range_end, is_inline) in [("", true), ("z", false)] {
            let delete =
                DeleteRangeRequest { key: "a".into(), range_end: range_end.into(), ..Default::default() };
            let otherwise = |op| TxnRequest { failure: vec![op], ..TxnRequest::default() };
            let nested = otherwise(RequestOp::Txn(otherwise(RequestOp::DeleteRange(delete.clone()))));
            assert_eq!(can_apply_inline(&[committed(1, Command::DeleteRange(delete))]), is_inline);
            assert_eq!(can_apply_inline(&[committed(1, Command::Txn(nested))]), is_inline);
        }
    }

    #[test]
    fn nothing_is_inline_that_scans_all_leases_or_all_keys_of_one() {
        let user = Caller::User { name: "ada".into(), revision: 1 };
        assert!(can_apply_inline(&[committed(1, put(1, 7))]));
        assert!(!can_apply_inline(&[committed(1, put(1, 7).by(user))]));
        assert!(!can_apply_inline(&[committed(1, Command::LeaseRevoke { id: 7 })]));
        assert!(!can_apply_inline(&[ApplyInput::Leading(Some(Epoch::of(1)))]));
    }

    pub(crate) fn put(value_len: usize, lease: i64) -> Command {
        let value = vec![0; value_len].into();
        Command::Put(PutRequest { key: "k".into(), value, lease, ..PutRequest::default() })
    }

    /// An entry of one command.
    pub(crate) fn committed(slot: u64, proposal: impl Into<Proposal>) -> ApplyInput {
        let body = proposal.into().to_bytes();
        let commands = vec![types::Command { session: SessionId(1), number: 1, acked_below: 0, body }];
        let payload = Batch { wall: WallTime(0), commands }.to_bytes();
        let entry = Entry { kind: EntryKind::Commands, payload };
        ApplyInput::Committed {
            first: Slot(slot),
            entries: vec![CommittedEntry { epoch: Epoch::of(1), entry }],
        }
    }
}
