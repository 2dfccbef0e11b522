//! How many lookups a command takes, for the node to decide what it applies inline.
//!
//! A command's size does not tell: twenty bytes may delete a million keys. `None` stands for any number.

use etcd_machine::{BranchCommand, Caller, Command, Proposal, PutRequest, RequestOp, TxnRequest};

pub(crate) fn lookups(Proposal { caller, command, .. }: &Proposal) -> Option<usize> {
    match command {
        Command::Put(put) => of_put(put, caller),
        Command::DeleteRange(delete) => of_range(&delete.range_end),
        Command::Txn(txn) => of_txn(txn, caller),
        Command::LeasedTxn(leased) => Some(leased.leases.len() + of_txn(&leased.txn, caller)?),
        Command::LeaseGrant { .. } => Some(1),
        Command::Branch(BranchCommand::Prepare(prepare) | BranchCommand::Commit(prepare)) => {
            Some(2 + prepare.reads.len() + prepare.writes.len())
        }
        _ => None,
    }
}

fn of_txn(txn: &TxnRequest, caller: &Caller) -> Option<usize> {
    let compares = txn.compare.iter().map(|compare| of_range(&compare.range_end));
    let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
        RequestOp::Range(range) => of_range(&range.range_end),
        RequestOp::Put(put) => of_put(put, caller),
        RequestOp::DeleteRange(delete) => of_range(&delete.range_end),
        RequestOp::Txn(txn) => of_txn(txn, caller),
    });
    // An empty one is not free.
    compares.chain(ops).chain([Some(1)]).sum()
}

/// A user's right to a lease is checked for every key that it has.
fn of_put(put: &PutRequest, caller: &Caller) -> Option<usize> {
    (put.lease == 0 || !matches!(caller, Caller::User { .. })).then_some(1)
}

fn of_range(range_end: &[u8]) -> Option<usize> {
    range_end.is_empty().then_some(1)
}

#[cfg(test)]
mod tests {
    use etcd_machine::DeleteRangeRequest;

    use super::*;

    #[test]
    fn a_range_is_never_inline_even_when_nested() {
        for (range_end, costs) in [("", [Some(1), Some(3)]), ("z", [None, None])] {
            let delete =
                DeleteRangeRequest { key: "a".into(), range_end: range_end.into(), ..Default::default() };
            let otherwise = |op| TxnRequest { failure: vec![op], ..TxnRequest::default() };
            let nested = otherwise(RequestOp::Txn(otherwise(RequestOp::DeleteRange(delete.clone()))));
            assert_eq!(
                [Command::DeleteRange(delete), Command::Txn(nested)].map(|it| lookups(&it.into())),
                costs
            );
        }
    }

    #[test]
    fn nothing_is_inline_that_scans_all_keys_of_a_lease() {
        let user = Caller::User { name: "ada".into(), revision: 1 };
        let put = Command::Put(PutRequest { key: "k".into(), lease: 7, ..PutRequest::default() });
        assert_eq!(lookups(&put.clone().into()), Some(1));
        assert_eq!(lookups(&put.by(user)), None);
        assert_eq!(lookups(&Command::LeaseRevoke { id: 7 }.into()), None);
    }
}
