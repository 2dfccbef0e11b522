//! Ends the database sessions of applications that hang in a transaction which can no longer commit.
//!
//! The scan does this, and not the transaction's task, because there may be no task: a change of leader drops active transactions
//! without a record, and an application can begin its branch after the abort.

use std::collections::BTreeMap;
use std::time::Duration;

use serving::health::{Condition, Report};
use sim_hooks::{planted, reached};
use tokio::time::Instant;
use transaction_contract::operation::Target;
use transaction_contract::participant::{BranchError, Participant};
use transaction_contract::xid::{TransactionId, Xid};

use crate::term::Term;
use crate::twins;

/// A working application rolls back by itself within this time, and keeps its connection.
const GRACE: Duration = Duration::from_millis(1500);
/// A session that lasts this long needs an operator.
const OVERDUE_FOR_MAX: Duration = Duration::from_secs(10);

/// The overdue branches of one database.
#[derive(Clone, Debug, Default)]
pub struct Overdue {
    /// When a scan first saw each.
    since: BTreeMap<Xid, Instant>,
    /// Why the last scan could not end one.
    obstacle: Option<BranchError>,
    /// When a scan first saw each session that does not tell its branch.
    unnamed: BTreeMap<String, Instant>,
}

/// One step of a participant's scan.
pub async fn end_sessions(
    term: &Term,
    target: &Target,
    participant: &dyn Participant,
) -> Result<(), BranchError> {
    let Ok(database) = participant.enlistable() else { return Ok(()) };
    let running = database.running().await?;
    let may_commit = term.attempts_that_may_commit();
    let earlier = term.scans().get(target).map(|scan| scan.overdue.clone()).unwrap_or_default();
    let mut overdue = Overdue::default();
    for xid in running {
        if may_commit.contains(&xid.attempt) || !may_end(term, &xid) {
            continue;
        }
        let since = earlier.since.get(&xid).copied().unwrap_or_else(Instant::now);
        let is_due = since.elapsed() >= GRACE && twins::is_cleared(term, target, xid.attempt);
        planted!(HungClientKeepsItsRows => let is_due = false);
        if is_due {
            reached!("a session outlasts its transaction");
            match database.end_session(&xid).await {
                Ok(()) => tracing::warn!(%xid, "ending a session of {target} that outlasts its transaction"),
                Err(error) => overdue.obstacle = Some(error),
            }
        }
        overdue.since.insert(xid, since);
    }
    for session in database.unnamed().await? {
        let since = earlier.unnamed.get(&session).copied().unwrap_or_else(Instant::now);
        overdue.unnamed.insert(session, since);
    }
    if let Some(scan) = term.scans().get_mut(target) {
        scan.overdue = overdue;
    }
    Ok(())
}

/// Names the databases in which sessions do not end.
pub fn report_health(term: &Term, report: &mut Report) {
    let scans = term.scans().clone();
    for (target, scan) in scans.iter().filter(|(_, scan)| scan.error.is_none()) {
        let Overdue { since, obstacle, unnamed } = &scan.overdue;
        // It is older than every transaction that it could belong to here. It is not ended, since it may be another cluster's.
        if let Some((session, since)) = unnamed.iter().min_by_key(|(_, since)| **since)
            && since.elapsed() > term.oldest_undecided_in(target).unwrap_or_default().max(OVERDUE_FOR_MAX)
        {
            let cause = format!(
                "{target} has a renamed session that keeps the locks of an aborted transaction: {session}"
            );
            let advice = "end it with pg_terminate_backend, and do not set application_name inside a branch";
            let condition = Condition::warning("session_outlasts_transaction", cause, advice);
            report.add(crate::gauges::for_users_of(
                target,
                condition,
                "has a renamed session that keeps the locks of an aborted transaction",
            ));
        }
        let count = since.values().filter(|since| since.elapsed() > OVERDUE_FOR_MAX).count();
        if count > 0 {
            let why = obstacle.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
            let cause =
                format!("{target} has sessions that keep the locks of aborted transactions: {count}{why}");
            let advice =
                "restart the application that hangs, or let the resource's database user end its sessions";
            let condition = Condition::warning("session_outlasts_transaction", cause, advice);
            report.add(crate::gauges::for_users_of(
                target,
                condition,
                "has sessions that keep the locks of aborted transactions",
            ));
        }
    }
}

/// Branches from before a restore are left alone, since the cluster that began them may still run. So are those whose record is
/// unreadable.
fn may_end(term: &Term, xid: &Xid) -> bool {
    let is_its_record =
        |id: &TransactionId| *id == xid.transaction || id.sequence() == Some(xid.attempt.sequence);
    term.is_responsible_for(xid) && !term.is_lost(xid) && !term.unreadable().iter().any(is_its_record)
}
