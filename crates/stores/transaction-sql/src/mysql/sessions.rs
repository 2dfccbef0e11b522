//! Finds and ends the sessions in which applications run enlisted branches.
//!
//! An enlisted branch inserts its marker first, so an uncommitted marker shows that it runs. Two user locks tie it to its connection:
//!
//! ```text
//!   application:  take `session` ─▶ work ─▶ prepare or roll back ─▶ release `session` ─▶ pass `gate` ─▶ other work
//!   coordinator:  take `gate` ─▶ kill the holder of `session` ─▶ release `gate`
//! ```
//!
//! A connection that the coordinator has found holding `session` cannot pass the gate before it is killed.
//!
//! MariaDB evaluates the settings of `SET STATEMENT` just before it runs the statement, so there the locks cost no statements of their
//! own. They cannot be part of the marker's `INSERT`, which a replica may run again.

use std::collections::BTreeSet;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use transaction_contract::marker_table::Selection;
use transaction_contract::participant::{BranchError, CALL_TIMEOUT, Ending, Standing};
use transaction_contract::xid::{QUALIFIER_PREFIX, Xid};

use super::connection::{Connection, code, failure};
use super::flavor::{DETACH, Flavor};
use super::markers::{self, Marker};
use super::recovery::{self, NO_SUCH_THREAD};

/// The names of a branch's user locks, quoted.
struct Locks {
    session: String,
    gate: String,
}

impl Locks {
    /// MySQL allows 64 characters.
    fn of(xid: &Xid) -> Locks {
        let name = xid.qualifier();
        Locks { session: format!("'{name}.s'"), gate: format!("'{name}.g'") }
    }
}

/// The statements that run `start` and take `session`. They fail if the SQL condition `is_other_server` holds. Outside a procedure,
/// only a bad setting raises an error with a text of ours.
///
/// The server parses these for every branch, which costs more than the locks do. So they have few calls and variables.
pub fn enter_statements(flavor: Flavor, xid: &Xid, start: &str, is_other_server: &str) -> Vec<String> {
    // `GET_LOCK` never returns more than 1, so its result does not count.
    let check = |valid: &str| {
        format!(
            "IF({is_other_server} OR GET_LOCK({}, 0) > 1, 'Althing: the resource has another server', {valid})",
            Locks::of(xid).session
        )
    };
    match flavor {
        // This setting ends with the statement, so any valid value will do.
        Flavor::Mariadb => vec![format!("SET STATEMENT sql_notes = {} FOR {start}", check("'ON'"))],
        Flavor::Mysql => vec![start.to_owned(), format!("SET lc_messages = {}", check("@@lc_messages"))],
    }
}

/// The statements that prepare the branch `name`, and leave it.
pub fn prepare_statements(flavor: Flavor, xid: &Xid, name: &str) -> Vec<String> {
    match flavor {
        Flavor::Mariadb => vec![format!("SET STATEMENT {DETACH} = {} FOR XA PREPARE {name}", leave(xid))],
        Flavor::Mysql => vec![flavor.prepare_and_detach(name), leave_statement(xid)],
    }
}

pub fn leave_statement(xid: &Xid) -> String {
    format!("DO {}", leave(xid))
}

/// An SQL expression that releases `session` and passes `gate`. It is 1 whatever the calls return, since each returns 0, 1 or NULL.
///
/// A gate that is free once `session` is released need not be passed: a coordinator that takes it later finds no holder.
fn leave(xid: &Xid) -> String {
    let Locks { session, gate } = Locks::of(xid);
    format!(
        "(RELEASE_LOCK({session}) > 1 OR IS_FREE_LOCK({gate}) OR GET_LOCK({gate}, {}) + RELEASE_LOCK({gate}) < 3) IS NOT FALSE",
        CALL_TIMEOUT.as_secs()
    )
}

pub async fn standing(connection: &mut Connection, xid: &Xid) -> Result<Standing, BranchError> {
    let marker = markers::read(connection, xid).await?;
    if recovery::prepared(&mut connection.conn).await?.contains(xid) {
        return Ok(Standing::Prepared);
    }
    Ok(match marker {
        Marker::Locked => Standing::Running,
        Marker::Present => Standing::Ended(Ending::Committed),
        Marker::Absent => Standing::Ended(Ending::RolledBack),
    })
}

/// The server's own lists of transactions and user locks need privileges or plugins, and a dirty read needs neither.
pub async fn running(conn: &mut Conn) -> Result<Vec<Xid>, BranchError> {
    let begun = markers_at(conn, "READ UNCOMMITTED").await?;
    if begun.is_empty() {
        return Ok(Vec::new());
    }
    let prepared = recovery::prepared(conn).await?;
    let committed = markers_at(conn, "READ COMMITTED").await?;
    Ok(begun.into_iter().filter(|xid| !committed.contains(xid) && !prepared.contains(xid)).collect())
}

/// After an error, close the connection: it may hold the gate.
pub async fn end(connection: &mut Connection, xid: &Xid) -> Result<(), BranchError> {
    let Locks { session, gate } = Locks::of(xid);
    let has_gate =
        connection.conn.query_first(format!("SELECT GET_LOCK({gate}, 0) <=> 1")).await.map_err(failure)?
            == Some(true);
    // A client that has rolled back with statements of its own still holds `session`.
    if has_gate && standing(connection, xid).await? == Standing::Running {
        // The server looks the id up itself, because a proxy may take a number for one of its own sessions.
        match connection.conn.query_drop(format!("KILL CONNECTION IS_USED_LOCK({session})")).await {
            Err(error) if code(&error) == Some(NO_SUCH_THREAD) => {
                return Err(BranchError::unavailable("no connection is marked as the branch's"));
            }
            result => result.map_err(failure)?,
        }
    }
    connection.conn.query_drop(format!("DO RELEASE_LOCK({gate})")).await.map_err(failure)
}

/// A warning, unless the user may end other users' sessions. The list of grants includes those of its active roles.
pub async fn missing_right(conn: &mut Conn, flavor: Flavor) -> Option<String> {
    let right = if flavor == Flavor::Mysql { "CONNECTION_ADMIN" } else { "CONNECTION ADMIN" };
    // MariaDB 11 has taken that right out of SUPER.
    let is_in_super = flavor == Flavor::Mysql || conn.server_version().0 < 11;
    let suffices = |name: &str| name == right || name == "ALL PRIVILEGES" || name == "SUPER" && is_in_super;
    let grants_it = |grant: &String| {
        let global = grant.trim_start_matches("GRANT ").split_once(" ON *.* TO ");
        global.is_some_and(|(names, _)| names.split(',').map(str::trim).any(suffices))
    };
    let grants: mysql_async::Result<Vec<String>> = conn.query("SHOW GRANTS").await;
    match grants {
        Ok(grants) if grants.iter().any(grants_it) => None,
        Ok(_) => Some(format!(
            "the user cannot end other users' sessions, so an application that hangs under another login keeps its rows; \
             if there are such logins, run GRANT {right} ON *.* TO the user"
        )),
        Err(error) => Some(format!("cannot tell whether the user may end other users' sessions: {error}")),
    }
}

async fn markers_at(conn: &mut Conn, isolation: &str) -> Result<BTreeSet<Xid>, BranchError> {
    conn.query_drop(format!("SET TRANSACTION ISOLATION LEVEL {isolation}; BEGIN")).await.map_err(failure)?;
    let rows: Vec<Vec<u8>> = conn
        .query(format!("SELECT xid FROM althing_branches {}", Selection::of(QUALIFIER_PREFIX).clauses()))
        .await
        .map_err(failure)?;
    conn.query_drop("COMMIT").await.map_err(failure)?;
    Ok(rows.iter().filter_map(|row| Xid::parse(str::from_utf8(row).ok()?)).collect())
}
