//! What every change of a stored transaction must keep.
//!
//! Invariants:
//! - DecisionStays  A status moves only forwards, only a saga turns back after its submit, and a finished record never changes.
//! - AllOrNothing   The driver ends a transaction only with every forward call done, or every branch that may have run undone.
//! - NoGuessing     The driver delivers or drops a prepared message only on a definite answer of its sender.

use saga_core::{Status, TransType, Transaction};
use types::assert_invariant;

use crate::records::Writer;
use crate::request::has_cycle;

/// Whether a stored record is one that the coordinator can have written. Any other is damaged, and could break an invariant.
pub(crate) fn is_sound(transaction: &Transaction) -> bool {
    let branches = &transaction.branches;
    let may_have_refused = matches!(transaction.status, Status::Aborting | Status::Failed);
    let is_possible = |call: Status, may_fail: bool| {
        matches!(call, Status::Prepared | Status::Succeed) || (may_fail && call == Status::Failed)
    };
    let has_orders = branches.iter().any(|branch| !branch.after.is_empty());
    branches.iter().all(|branch| {
        is_possible(branch.forward.status, may_have_refused)
            && is_possible(branch.undo.status, false)
            && branch.after.iter().all(|step| *step < branches.len())
    }) && !(has_orders && has_cycle(branches))
}

/// Checks a change before it is stored.
pub(crate) fn check_change(before: &Transaction, after: &Transaction, writer: Writer) {
    let gid = &before.gid;
    let is_forwards = match (before.status, after.status) {
        (Status::Succeed | Status::Failed, _) => false,
        (Status::Prepared, _) => true,
        // An operator may stop anything.
        (Status::Submitted, Status::Failed) if writer == Writer::Operator => true,
        (Status::Submitted, Status::Aborting | Status::Failed) => before.trans_type == TransType::Saga,
        (Status::Submitted, next) => next != Status::Prepared,
        (Status::Aborting, next) => matches!(next, Status::Aborting | Status::Failed),
    };
    assert_invariant!(
        is_forwards,
        DecisionStays,
        "{gid} goes from {:?} to {:?}",
        before.status,
        after.status
    );
    if writer != Writer::Driver {
        return;
    }
    let unfinished = after.branches.iter().find(|branch| match after.status {
        Status::Succeed => branch.forward.status != Status::Succeed,
        Status::Failed => branch.needs_undo && branch.undo.status != Status::Succeed,
        Status::Prepared | Status::Submitted | Status::Aborting => false,
    });
    assert_invariant!(
        unfinished.is_none(),
        AllOrNothing,
        "{gid} ends as {:?} without branch {:?}",
        after.status,
        unfinished.map(|branch| &branch.id)
    );
    let decides_message = before.trans_type == TransType::Msg
        && before.status == Status::Prepared
        && after.status != Status::Prepared;
    assert_invariant!(
        !decides_message || after.check_back.status != Status::Prepared,
        NoGuessing,
        "{gid} becomes {:?} without an answer of its sender",
        after.status
    );
}
