//! Finds and ends the sessions in which applications run enlisted branches.
//!
//! A branch puts its name into `application_name`, which every user can see. `SET LOCAL` lasts as long as the transaction, so a session
//! that a pooler has handed on no longer has the name. An advisory lock would too, but taking one rules out `SET TRANSACTION`.

use super::wire::Wire;
use crate::participant::{BranchError, BranchStart};
use crate::sql::pool::idle_seconds_max;
use crate::xid::Xid;

/// The time-out works without the coordinator, which may be down, or waiting behind a pooler whose connections all hang.
pub fn mark_statements(start: &BranchStart) -> [String; 2] {
    [
        format!("SET LOCAL application_name = '{}'", start.xid.qualifier()),
        format!("SET LOCAL idle_in_transaction_session_timeout = '{}s'", idle_seconds_max(start)),
    ]
}

pub async fn running(wire: &mut Wire) -> Result<Vec<Xid>, BranchError> {
    let sql = "SELECT DISTINCT application_name FROM pg_stat_activity \
               WHERE datname = current_database() AND application_name LIKE 'althing-%'";
    Ok(wire.rows(sql).await?.iter().filter_map(|[name]| Xid::of_enlisted(name)).collect())
}

/// One statement finds and ends the session. A process id from an earlier query could be doing other work by now.
pub async fn end(wire: &mut Wire, xid: &Xid) -> Result<(), BranchError> {
    let name = xid.qualifier();
    wire.execute(&format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL) WHERE application_name = '{name}'"
    ))
    .await
}
