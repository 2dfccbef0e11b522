//! Finishing an XA branch from another connection, and reading how it really ended.

use std::sync::Arc;
use std::time::Duration;

use atomic_commit::Outcome;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use transaction_contract::participant::{BranchError, Ending, ErrorKind, InDoubt};
use transaction_contract::xid::Xid;

use super::connection::{Connection, code, failure};
use super::markers::{self, Marker};
use crate::pool::Pool;

pub const NO_SUCH_THREAD: u16 = 1094;
const XAER_NOTA: u16 = 1397;
const XA_RBROLLBACK: u16 = 1402;

/// A closing connection releases its user locks before it hands its branch over to the storage engine. This is the time
/// that it gets for that. The marker is checked afterwards in any case.
const DETACH_WAIT: Duration = Duration::from_millis(200);

/// The receipt of a branch that was declared read-only, for which both outcomes are the same.
pub const READ_ONLY_RECEIPT: &str = "read-only";

/// XA statements take no parameters. An [`Xid`] has no character that needs escaping.
pub fn xa_name(xid: &Xid) -> String {
    format!("'{}','{}'", xid.transaction, xid.qualifier())
}

pub fn finish_statement(xid: &Xid, decision: Outcome) -> String {
    match decision {
        Outcome::Commit => format!("XA COMMIT {}", xa_name(xid)),
        Outcome::Abort => format!("XA ROLLBACK {}", xa_name(xid)),
    }
}

/// A marker can be visible before a semi-synchronous replica has it. Replicas acknowledge in order, so a commit counts only once a
/// later write has returned.
pub async fn finish(
    pool: &Arc<Pool<Connection>>,
    branch: &InDoubt,
    decision: Outcome,
) -> Result<Ending, BranchError> {
    if branch.receipt.as_deref() == Some(READ_ONLY_RECEIPT) {
        return Ok(decision.into());
    }
    let mut pooled = pool.get().await?;
    let is_semi_synchronous = check_replicas(&mut pooled.connection.conn).await?;
    pooled.release();
    let ending = finish_here(pool, branch, decision).await?;
    if is_semi_synchronous && ending == Ending::Committed {
        let (mut pooled, row) = (pool.get().await?, format!("'barrier-{}'", branch.xid.qualifier()));
        let write = format!(
            "INSERT INTO althing_branches VALUES ({row}); DELETE FROM althing_branches WHERE xid = {row}"
        );
        pooled.connection.conn.query_drop(format!("BEGIN; {write}; COMMIT")).await.map_err(failure)?;
        pooled.release();
    }
    Ok(ending)
}

/// Whether commits wait for a replica. Fails while one has waited for long: ending its session would make it visible too early.
pub async fn check_replicas(conn: &mut Conn) -> Result<bool, BranchError> {
    let names = "('rpl_semi_sync_master_enabled', 'rpl_semi_sync_source_enabled')";
    let settings: Vec<(String, String)> =
        conn.query(format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN {names}")).await.map_err(failure)?;
    if settings.iter().all(|(_, value)| value != "ON") {
        return Ok(false);
    }
    let waiting =
        "SELECT 1 FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%' AND time > 1";
    match conn.query_first::<u8, _>(waiting).await.map_err(failure)? {
        Some(_) => Err(BranchError::unavailable("the server is waiting for a semi-synchronous replica")),
        None => Ok(true),
    }
}

async fn finish_here(
    pool: &Arc<Pool<Connection>>,
    branch: &InDoubt,
    decision: Outcome,
) -> Result<Ending, BranchError> {
    if let Some(token) = &branch.receipt {
        let mut pooled = pool.get().await?;
        let has_committed = markers::read(&mut pooled.connection, &branch.xid).await? == Marker::Present;
        let was_attached = !has_committed && kill_owner(&mut pooled.connection.conn, token).await?;
        pooled.release();
        if has_committed {
            return Ok(Ending::Committed);
        }
        if was_attached {
            return Err(attached());
        }
    }
    tokio::time::sleep(DETACH_WAIT).await;
    let mut pooled = pool.get().await?;
    finish_detached(&mut pooled.connection, branch, decision).await.inspect(|_| pooled.release())
}

/// While the branch's own connection lives, no other can finish it, and it may still prepare. Returns whether it lived.
async fn kill_owner(conn: &mut Conn, token: &str) -> Result<bool, BranchError> {
    let owner: Option<Option<u64>> =
        conn.exec_first("SELECT IS_USED_LOCK(?)", (token,)).await.map_err(failure)?;
    let Some(owner) = owner.flatten() else { return Ok(false) };
    match conn.query_drop(format!("KILL CONNECTION {owner}")).await {
        Err(error) if code(&error) != Some(NO_SUCH_THREAD) => Err(failure(error)),
        _ => Ok(true),
    }
}

async fn finish_detached(
    connection: &mut Connection,
    branch: &InDoubt,
    decision: Outcome,
) -> Result<Ending, BranchError> {
    let conn = &mut connection.conn;
    let answered = match conn.query_drop(finish_statement(&branch.xid, decision)).await {
        Ok(()) => decision.into(),
        Err(error) if code(&error) == Some(XA_RBROLLBACK) => Ending::RolledBack,
        Err(error) if code(&error) != Some(XAER_NOTA) => return Err(failure(error)),
        // "Unknown XID" is also the answer for a branch that another connection still holds.
        Err(_) if prepared(conn).await?.contains(&branch.xid) => {
            // An orphan has no receipt. From cluster version 2, its name is its token.
            return kill_owner(conn, &branch.xid.qualifier()).await.and(Err(attached()));
        }
        Err(_) => Ending::Unknown,
    };
    if branch.receipt.is_none() {
        // The marker of an orphan may be in another database of the same server.
        return Ok(answered);
    }
    match markers::read(connection, &branch.xid).await? {
        Marker::Present => Ok(Ending::Committed),
        Marker::Absent => Ok(Ending::RolledBack),
        Marker::Locked => Err(BranchError::new(ErrorKind::Unavailable, "the branch still holds its locks")),
    }
}

fn attached() -> BranchError {
    BranchError::new(ErrorKind::Unavailable, "the branch is still attached to its connection")
}

/// The format number is left out of account, as the server does when it compares ids.
pub async fn prepared(conn: &mut Conn) -> Result<Vec<Xid>, BranchError> {
    let rows: Vec<(i64, usize, usize, Vec<u8>)> = conn.query("XA RECOVER").await.map_err(failure)?;
    let xids = rows.iter().filter_map(|(_format, gtrid_len, _bqual_len, data)| {
        let (transaction, qualifier) = std::str::from_utf8(data).ok()?.split_at_checked(*gtrid_len)?;
        Xid::parse(&format!("{qualifier}:{transaction}"))
    });
    Ok(xids.collect())
}
