//! Finishing a PostgreSQL branch from any connection, and asking the server how it really ended.

use std::collections::BTreeMap;
use std::time::Duration;

use atomic_commit::Outcome;
use transaction_contract::participant::{BranchError, Ending, InDoubt};
use transaction_contract::xid::Xid;

use super::connection::Connection;
use super::markers::{self, IS_MARKED};
use super::receipt::{Identity, Position, Receipt, Server};
use super::setup::SET_ROLE_RIGHT;

const UNDEFINED_OBJECT: &str = "42704";
const INSUFFICIENT_PRIVILEGE: &str = "42501";
const INVALID_PARAMETER_VALUE: &str = "22023";

/// A prepared branch.
pub struct Listed {
    pub age: Option<Duration>,
    /// Quoted for SQL.
    pub owner: String,
    /// Whether this connection's user is the owner, or can become it.
    pub can_finish: bool,
    pub receipt: Receipt,
}

/// These statements take no parameters. An [`Xid`] has no character that needs escaping.
pub fn finish_statement(xid: &Xid, decision: Outcome) -> String {
    match decision {
        Outcome::Commit => format!("COMMIT PREPARED '{xid}'"),
        Outcome::Abort => format!("ROLLBACK PREPARED '{xid}'"),
    }
}

pub async fn finish(
    connection: &mut Connection,
    branch: &InDoubt,
    decision: Outcome,
    has_markers: bool,
) -> Result<Ending, BranchError> {
    match finish_prepared(connection, &branch.xid, decision).await {
        // Our earlier answer was lost, somebody finished it by hand, or it is not prepared yet.
        Err(error) if error.has_sqlstate(UNDEFINED_OBJECT) => {}
        result => return result.map(|()| decision.into()),
    }
    let ending = match branch.receipt.as_deref().and_then(Receipt::parse) {
        None => Ending::Unknown,
        Some(receipt) if receipt.has_marker && has_markers => {
            ending_by_marker(connection, &receipt, branch).await?
        }
        Some(receipt) => ending_by_status(connection, &receipt, branch.was_prepared).await?,
    };
    if ending == Ending::Committed {
        await_standbys(connection).await?;
    }
    Ok(ending)
}

async fn run_finish(connection: &mut Connection, xid: &Xid, decision: Outcome) -> Result<(), BranchError> {
    let sql = finish_statement(xid, decision);
    match decision {
        Outcome::Commit => connection.wire.commit(&sql).await,
        Outcome::Abort => connection.wire.execute(&sql).await,
    }
}

/// Takes the role of the branch's owner if need be.
pub async fn finish_prepared(
    connection: &mut Connection,
    xid: &Xid,
    decision: Outcome,
) -> Result<(), BranchError> {
    let denied = match run_finish(connection, xid, decision).await {
        Err(error) if error.has_sqlstate(INSUFFICIENT_PRIVILEGE) => error,
        result => return result,
    };
    let owner = match prepared(connection, false).await?.remove(xid) {
        Some(listed) if listed.can_finish => listed.owner,
        Some(listed) => return Err(denied.at(foreign_owner(&listed.owner))),
        None => return Err(denied),
    };
    connection.wire.execute(&format!("SET ROLE {owner}")).await?;
    let result = run_finish(connection, xid, decision).await;
    connection.wire.execute("RESET ROLE").await.and(result)
}

pub fn foreign_owner(owner: &str) -> String {
    format!(
        "the branch belongs to the role {owner}, so the resource must log in as that role or, without a pooler, be allowed to SET ROLE to it"
    )
}

/// How a branch ended, judged by its transaction id alone.
async fn ending_by_status(
    connection: &mut Connection,
    receipt: &Receipt,
    was_prepared: bool,
) -> Result<Ending, BranchError> {
    let identity = receipt.identity(&server(connection).await?, was_prepared);
    match (status(connection, receipt).await?.as_str(), identity) {
        ("aborted", _) | (_, Identity::Lost) => Ok(Ending::RolledBack),
        ("committed", Identity::Ours) => Ok(Ending::Committed),
        ("in progress", Identity::Ours) => Err(terminate(connection, receipt).await?),
        // It may be our commit in one phase, if only the statistics were reset.
        ("in progress", _) if receipt.position.is_some() => Err(id_in_use()),
        ("in progress", _) => Ok(Ending::RolledBack),
        _ => Ok(Ending::Unknown),
    }
}

/// The marker tells, once the branch can no longer be running.
async fn ending_by_marker(
    connection: &mut Connection,
    receipt: &Receipt,
    branch: &InDoubt,
) -> Result<Ending, BranchError> {
    if !branch.was_prepared && status(connection, receipt).await? == "in progress" {
        let is_ours = server(connection).await?.incarnation == receipt.incarnation;
        return Err(if is_ours { terminate(connection, receipt).await? } else { id_in_use() });
    }
    let has_committed = markers::is_present(&mut connection.wire, &branch.xid).await?;
    Ok(if has_committed { Ending::Committed } else { Ending::RolledBack })
}

async fn status(connection: &mut Connection, receipt: &Receipt) -> Result<String, BranchError> {
    match connection.wire.row(&format!("SELECT pg_xact_status('{}')", receipt.xact_id)).await {
        // The id is "in the future": the server has lost the transaction.
        Err(error) if error.has_sqlstate(INVALID_PARAMETER_VALUE) => Ok("aborted".to_owned()),
        status => status.map(|[status]| status),
    }
}

/// Ends the session of a running branch, or a slow prepare could succeed after this rollback and hold its locks. A session that waits
/// for a synchronous standby is left alone. Returns why the branch has not ended yet.
async fn terminate(connection: &mut Connection, receipt: &Receipt) -> Result<BranchError, BranchError> {
    let sql = format!(
        "SELECT CASE WHEN wait_event = 'SyncRep' THEN 'waits' ELSE pg_terminate_backend(pid)::text END \
         FROM pg_stat_activity WHERE backend_xid = '{}'::xid8::xid",
        receipt.xact_id
    );
    let [session] = connection.wire.row(&sql).await?;
    Ok(BranchError::unavailable(match session.as_str() {
        "waits" => "the commit is waiting for a synchronous standby",
        _ => "the branch is still running; terminating its session",
    }))
}

fn id_in_use() -> BranchError {
    BranchError::unavailable("a transaction with its id is running")
}

/// Returns once the synchronous standbys have all that is committed now. A commit is visible without them if its session ended
/// while it waited. They acknowledge the log in order, so one more commit that writes to it shows that they have caught up.
async fn await_standbys(connection: &mut Connection) -> Result<(), BranchError> {
    let [standbys] = connection.wire.row("SHOW synchronous_standby_names").await?;
    if standbys.is_empty() {
        return Ok(());
    }
    let written = connection.wire.execute("SELECT pg_logical_emit_message(true, 'althing', '')").await;
    written.map_err(|error| error.at("waiting for a synchronous standby"))
}

pub async fn server(connection: &mut Connection) -> Result<Server, BranchError> {
    let Connection { wire, incarnation, position, .. } = connection;
    let replayed = if *position == "NULL" {
        "NULL"
    } else {
        "extract(epoch FROM pg_last_xact_replay_timestamp())::int8"
    };
    let [incarnation, position, replayed] =
        wire.row(&format!("SELECT {incarnation}, {position}, {replayed}")).await?;
    Ok(Server { incarnation, position: Position::parse(&position), last_replayed: replayed.parse().ok() })
}

/// Only branches of the connection's database, since no other can be finished from here.
pub async fn prepared(
    connection: &mut Connection,
    has_markers: bool,
) -> Result<BTreeMap<Xid, Listed>, BranchError> {
    let Connection { wire, incarnation, position, is_behind_pooler, has_listing, .. } = connection;
    // A prepared transaction is flushed. Beyond that point, a mere crash would look like its loss.
    let (position, is_marked) = match has_markers {
        true => ("NULL".to_owned(), IS_MARKED),
        false => (position.replace("insert_lsn", "flush_lsn"), "false"),
    };
    let can_finish = match is_behind_pooler {
        true => "pg_get_userbyid(ownerid) = current_user OR current_setting('is_superuser')::bool".to_owned(),
        false => format!("pg_has_role(session_user, ownerid, {SET_ROLE_RIGHT})"),
    };
    let sql = format!(
        "SELECT gid, extract(epoch FROM now() - prepared), ownerid::regrole, {can_finish}, transaction, \
         pg_snapshot_xmax(pg_current_snapshot()), {incarnation}, {position}, {is_marked} FROM pg_prepared_xact() \
         WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())"
    );
    // Each enlisted branch is looked up here, and planning costs several times as much as running.
    let name = if has_markers { "althing_marked_branches" } else { "althing_branches" };
    let is_prepared = &mut has_listing[usize::from(has_markers)];
    if !*is_behind_pooler && !*is_prepared {
        wire.execute(&format!("PREPARE {name} AS {sql}")).await?;
        *is_prepared = true;
    }
    let rows = wire.rows(&if *is_prepared { format!("EXECUTE {name}") } else { sql }).await?.into_iter();
    let branches = rows.filter_map(
        |[gid, seconds, owner, can_finish, low_bits, nearby, incarnation, position, is_marked]| {
            let age = seconds.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
            let xact_id = widen(low_bits.parse().ok()?, nearby.parse().ok()?);
            let receipt = Receipt {
                xact_id,
                incarnation,
                position: Position::parse(&position),
                has_marker: is_marked == "t",
            };
            Some((Xid::parse(&gid)?, Listed { age, owner, can_finish: can_finish == "t", receipt }))
        },
    );
    Ok(branches.collect())
}

/// The 64-bit transaction id with these low bits that is closest to `nearby`.
fn widen(low_bits: u32, nearby: u64) -> u64 {
    nearby.wrapping_add_signed((low_bits.wrapping_sub(nearby as u32) as i32).into())
}

/// Those of the committed branches that a server, which may have taken over from another, does not have.
pub async fn lost(
    connection: &mut Connection,
    server: &Server,
    committed: Vec<InDoubt>,
) -> Result<Vec<Xid>, BranchError> {
    let still_prepared = prepared(connection, false).await?;
    let (mut lost, mut to_ask) = (Vec::new(), BTreeMap::new());
    for InDoubt { xid, receipt, .. } in committed {
        let Some(receipt) = receipt.as_deref().and_then(Receipt::parse) else { continue };
        if receipt.position.is_none() || still_prepared.contains_key(&xid) {
            continue;
        }
        if receipt.identity(server, true) == Identity::Lost {
            lost.push(xid);
        } else if receipt.incarnation != server.incarnation {
            to_ask.insert(receipt.xact_id.to_string(), xid);
        }
    }
    let sql = format!(
        "SELECT id FROM unnest('{{{}}}'::xid8[]) id WHERE CASE WHEN id < pg_snapshot_xmax(pg_current_snapshot()) \
         THEN pg_xact_status(id) <> 'committed' ELSE true END",
        to_ask.keys().cloned().collect::<Vec<_>>().join(",")
    );
    let missing = connection.wire.rows(&sql).await?;
    lost.extend(missing.iter().filter_map(|[id]| to_ask.remove(id)));
    Ok(lost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_widened_across_a_wraparound() {
        assert_eq!(widen(u32::MAX, (3 << 32) + 5), (3 << 32) - 1);
        assert_eq!(widen(5, (3 << 32) - 1), (3 << 32) + 5);
    }
}
