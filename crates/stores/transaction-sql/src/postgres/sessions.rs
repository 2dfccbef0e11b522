//! Finds and ends the sessions in which applications run enlisted branches.
//!
//! A branch puts its name into `application_name`, which every user can see. `SET LOCAL` lasts as long as the transaction, so a session
//! that a pooler has handed on no longer has the name. An advisory lock would too, but taking one rules out `SET TRANSACTION`.
//! The application can overwrite the name. So a branch also locks [`WITNESS`], which shows that it runs but not which branch it is.
//!
//! An advisory lock, the gate, keeps a session that the coordinator has found from going on to other work before it is ended:
//!
//! ```text
//!   to prepare:    take the gate ─▶ prepare
//!   to roll back:  roll back, but keep the pooler's connection ─▶ take the gate ─▶ let both go
//!   coordinator:   take the gate ─▶ find the session ─▶ end it ─▶ release the gate
//! ```

use transaction_contract::participant::{BranchError, BranchStart};
use transaction_contract::xid::Xid;

use super::setup::{FROM_WITNESS, Setup, WITNESS};
use super::timeouts::{IDLE_TIMEOUT, lowering};
use super::wire::Wire;

const NAMES: &str = "SELECT pid, application_name FROM pg_stat_activity \
                     WHERE datname = current_database() AND application_name LIKE 'althing-%'";

/// The time-outs work without the coordinator, which may be down, or waiting behind a pooler whose connections all hang.
pub fn mark_statements(start: &BranchStart, setup: &Setup) -> Vec<String> {
    let mut statements = vec![format!("SET LOCAL application_name = '{}'", start.xid.qualifier())];
    statements.extend(lowering(IDLE_TIMEOUT, setup.idle_timeout_ms, start));
    statements.extend(
        setup.pooled_statement_timeout_ms.and_then(|own_ms| lowering("statement_timeout", own_ms, start)),
    );
    statements.extend(setup.has_witness.then(|| format!("LOCK TABLE {WITNESS} IN ACCESS SHARE MODE")));
    statements
}

/// An SQL condition that waits for the gate, and is true.
pub fn take_gate(xid: &Xid) -> String {
    format!("pg_advisory_xact_lock({})::text = ''", gate(xid))
}

/// They precede the last `ROLLBACK`.
pub fn leave_statements(xid: &Xid) -> [String; 2] {
    ["ROLLBACK AND CHAIN".to_owned(), format!("SELECT {}", take_gate(xid))]
}

/// The sessions that run a branch under a name that is not a branch's.
///
/// The locks are read before and after the names, so that a branch that begins or ends meanwhile is not taken for one.
pub async fn renamed(wire: &mut Wire) -> Result<Vec<String>, BranchError> {
    let holders = format!(
        "SELECT pid, virtualtransaction FROM pg_locks WHERE relation = (SELECT c.oid {FROM_WITNESS}) AND mode = 'AccessShareLock' \
         AND pid IS NOT NULL AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
    );
    let mut suspects = wire.rows::<2>(&holders).await?;
    if suspects.is_empty() {
        return Ok(Vec::new());
    }
    let names = wire.rows::<2>(NAMES).await?;
    suspects.retain(|[pid, _]| {
        !names.iter().any(|[other, name]| other == pid && Xid::of_enlisted(name).is_some())
    });
    if !suspects.is_empty() {
        let again = wire.rows::<2>(&holders).await?;
        suspects.retain(|suspect| again.contains(suspect));
    }
    Ok(suspects
        .iter()
        .map(|[pid, transaction]| format!("process {pid}, in transaction {transaction}"))
        .collect())
}

pub async fn running(wire: &mut Wire) -> Result<Vec<Xid>, BranchError> {
    Ok(wire.rows(NAMES).await?.iter().filter_map(|[_, name]| Xid::of_enlisted(name)).collect())
}

/// One statement finds and ends the session. A process id from an earlier query could be doing other work by now.
pub async fn end(wire: &mut Wire, xid: &Xid) -> Result<(), BranchError> {
    let sql = format!(
        "SELECT CASE WHEN pg_try_advisory_xact_lock({}) THEN (SELECT count(pg_terminate_backend(pid))::text \
         FROM pg_stat_get_activity(NULL) WHERE application_name = '{}') ELSE 'leaving' END",
        gate(xid),
        xid.qualifier()
    );
    if wire.row::<1>(&sql).await? == ["leaving"] {
        return Err(BranchError::unavailable("the session has begun to leave its branch"));
    }
    Ok(())
}

/// `althing.vote` computes the same number.
fn gate(xid: &Xid) -> String {
    format!("hashtextextended('{}', 0)", xid.qualifier())
}
