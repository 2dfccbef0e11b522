//! The driver's loop, and what a client's abort or an operator's order does once the commit protocol runs.

use atomic_commit::Outcome;
use tokio::sync::mpsc;

use super::driver::Driver;
use crate::live::{Order, Resolution};
use crate::record::BranchState;

type Verdict = Result<(), &'static str>;

/// Runs a transaction to its end.
pub async fn drive(mut driver: Driver, mut orders: mpsc::Receiver<Order>) {
    let mut replies = Vec::new();
    while driver.flush() {
        if driver.is_durable() {
            for (Order { reply, .. }, verdict) in replies.drain(..) {
                reply.send(verdict).ok();
            }
        }
        tokio::select! {
            event = driver.next_event() => driver.handle(event),
            Some(order) = orders.recv() => {
                let verdict = obey(&mut driver, &order);
                replies.push((order, verdict));
            }
        }
    }
}

fn obey(driver: &mut Driver, order: &Order) -> Verdict {
    match (driver.decision(), order.action) {
        (None, Resolution::Rollback) => driver
            .try_abort(order.reason.clone())
            .then_some(())
            .ok_or("every branch has voted yes, and it is being committed"),
        (None, _) => Err("it is undecided, so it can only be rolled back"),
        (Some(decision), Resolution::Commit) => finish_as(driver, order, decision, Outcome::Commit),
        (Some(decision), Resolution::Rollback) => finish_as(driver, order, decision, Outcome::Abort),
        (Some(decision), Resolution::Forget) => forget(driver, order, decision),
    }
}

fn finish_as(driver: &mut Driver, order: &Order, decision: Outcome, wanted: Outcome) -> Verdict {
    let overrides = wanted != decision;
    let mut record = driver.live.record();
    if overrides && record.pending().next().is_none() {
        return Err("all its branches have ended");
    }
    if overrides && !order.force {
        return Err("it was decided the other way, and only force overrides a decision");
    }
    // A client's abort of an aborted transaction leaves an operator's override alone.
    let is_change = order.force && record.is_overridden != overrides && record.pending().next().is_some();
    if is_change {
        record.is_overridden = overrides;
        let verb = if wanted == Outcome::Commit { "commit" } else { "roll back" };
        record.note(format!("{} forced the remaining branches to {verb}", order.by));
    }
    drop(record);
    if is_change {
        driver.save();
    }
    driver.retry(decision);
    Ok(())
}

fn forget(driver: &mut Driver, order: &Order, decision: Outcome) -> Verdict {
    let mut record = driver.live.record();
    let has_pending = record.pending().next().is_some();
    if has_pending && !order.force {
        return Err("some branches have not ended and may hold locks; only force abandons them");
    }
    if !has_pending && !record.needs_operator() {
        return Ok(());
    }
    for branch in record.branches.iter_mut().filter(|branch| branch.state.is_pending()) {
        branch.state = BranchState::Abandoned;
    }
    record.is_forgotten = true;
    record.note(format!("forgotten by {}", order.by));
    drop(record);
    driver.save();
    driver.retry(decision);
    Ok(())
}
