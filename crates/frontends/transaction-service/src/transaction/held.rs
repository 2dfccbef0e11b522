//! Keeps a transaction that was open at a fork from calling its databases and services. The undecided ones wait in `undecided`.

use sim_hooks::reached;
use tokio::sync::mpsc;
use transaction_contract::operation::Target;

use super::driver::save_traced;
use crate::live::{Live, Order, Resolution};
use crate::record::{BranchRecord, BranchState, Record, State};
use crate::term::Term;

/// Marks a record that has not been written since the fork. Branches in keyspaces alone concern nobody outside, and go on.
pub fn hold(record: &mut Record) {
    if !record.branches.iter().any(is_pending_outside) {
        return;
    }
    match record.state {
        State::Committed | State::Aborted => {
            reached!("a decided transaction is held after a fork");
            record.is_held = true;
            record.note("in doubt: it was open when the cluster went back in time");
        }
        // A refused pre-commit may still have aborted it.
        State::PreCommitted => record.state = State::Preparing,
        State::Active | State::Preparing => {}
    }
}

/// Returns when the order that resumes a held transaction is durable, and at once for any other transaction.
pub async fn wait_for_operator(term: &Term, live: &Live, orders: &mut mpsc::Receiver<Order>) {
    if !live.record().is_held {
        return;
    }
    live.set_answerable();
    let Order { action, by, reply, .. } = loop {
        let order = orders.recv().await.expect("the transaction holds a sender");
        if order.force {
            break order;
        }
        order
            .reply
            .send(Err("it is in doubt since the cluster went back in time; see `althing fork list`"))
            .ok();
    };
    let mut record = live.record().clone();
    record.is_held = false;
    if action == Resolution::Forget {
        for branch in record.branches.iter_mut().filter(|branch| is_pending_outside(branch)) {
            branch.state = BranchState::Abandoned;
        }
        record.is_forgotten = true;
        record.note(format!("forgotten by {by}"));
    } else {
        record.is_overridden = (action == Resolution::Commit) != (record.state == State::Committed);
        let against = if record.is_overridden { ", against its decision" } else { "" };
        record.note(format!("resumed by {by}{against}"));
    }
    record.apply_findings();
    save_traced(term, live, &record, Vec::new(), "record resumption").await;
    *live.record() = record;
    reply.send(Ok(())).ok();
}

fn is_pending_outside(branch: &BranchRecord) -> bool {
    branch.state.is_pending() && matches!(branch.target, Target::Resource(_))
}
