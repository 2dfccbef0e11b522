//! The marker table. Each branch inserts its own row before it prepares, which serves twice: the row exists exactly
//! if the branch committed, and it makes every branch a writer, without which MariaDB would forget it in a crash.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use transaction_contract::marker_table::{MarkerTable, Selection};
use transaction_contract::participant::{Answer, BranchError, ErrorKind, InDoubt};
use transaction_contract::xid::Xid;

use super::connection::{Connection, LOCK_NOWAIT, LOCK_WAIT_TIMEOUT, code, failure};
use super::recovery;
use crate::Endpoint;
use crate::pool::Pooled;

const CREATE: &str =
    "CREATE TABLE IF NOT EXISTS althing_branches (xid VARBINARY(130) PRIMARY KEY) ENGINE = InnoDB";
/// An SQL expression that names the server, in digits, letters and slashes.
const SERVER: &str = "CONCAT_WS('/', @@server_id, HEX(@@hostname), @@port)";
const NO_SUCH_TABLE: u16 = 1146;
const ROWS_PER_STATEMENT: usize = 500;

/// What a branch's row says about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// It committed.
    Present,
    /// It was rolled back, or has not inserted its row yet.
    Absent,
    /// It is running or prepared.
    Locked,
}

/// Creates the table if need be, and tries the privileges that it takes.
pub async fn install(conn: &mut Conn) -> Result<(), BranchError> {
    let trial = "INSERT INTO althing_branches VALUES (''); DELETE FROM althing_branches WHERE xid = ''";
    let trial = format!("BEGIN; {trial}; ROLLBACK");
    if conn.query_drop(&trial).await.is_ok() {
        return Ok(());
    }
    conn.query_drop(format!("ROLLBACK; {CREATE}; {trial}")).await.map_err(|error| {
        let cause = failure(error);
        let advice = format!("run {CREATE}, and grant the user SELECT, INSERT and DELETE on it");
        BranchError::new(ErrorKind::Invalid, format_args!("cannot use the marker table: {cause}; {advice}"))
    })
}

/// An SQL condition that holds on every server but the one with this value of `SERVER`. Every branch runs it, so it calls no function.
pub fn is_other_than(server: &str) -> Option<String> {
    let [id, host_hex, port] = server.split('/').collect::<Vec<_>>()[..] else { return None };
    Some(format!("@@server_id <> {id} OR @@port <> {port} OR @@hostname <> X'{host_hex}'"))
}

/// It names the database, since an application's connection may have selected another.
pub fn insert_statement(endpoint: &Endpoint, xid: &Xid, key_rows: &[String]) -> String {
    let keys: String = key_rows.iter().map(|row| format!(", ('{row}')")).collect();
    format!(
        "INSERT INTO `{}`.althing_branches VALUES ('{xid}'){keys}",
        endpoint.address.database.replace('`', "``")
    )
}

pub async fn read(connection: &mut Connection, xid: &Xid) -> Result<Marker, BranchError> {
    let sql =
        format!("SELECT 1 FROM althing_branches WHERE xid = '{xid}' {}", connection.flavor.share_lock());
    match connection.conn.query::<u8, _>(sql).await {
        Ok(rows) if rows.is_empty() => Ok(Marker::Absent),
        Ok(_) => Ok(Marker::Present),
        Err(error) if matches!(code(&error), Some(LOCK_WAIT_TIMEOUT | LOCK_NOWAIT)) => Ok(Marker::Locked),
        Err(error) => Err(failure(error)),
    }
}

impl MarkerTable for Pooled<Connection> {
    fn begin_sweep(&mut self) -> bool {
        !std::mem::replace(&mut self.connection.has_swept, true)
    }

    fn server(&mut self) -> Answer<'_, String> {
        let sql = format!("SELECT {SERVER}");
        Box::pin(async move {
            Ok(self.connection.conn.query_first(sql).await.map_err(failure)?.unwrap_or_default())
        })
    }

    fn select<'a>(&'a mut self, selection: &'a Selection) -> Answer<'a, Option<Vec<String>>> {
        Box::pin(async move {
            self.connection.hide_uncommitted_rows().await?;
            match self
                .connection
                .conn
                .query::<Vec<u8>, _>(format!("SELECT xid FROM althing_branches {}", selection.clauses()))
                .await
            {
                Err(error) if code(&error) == Some(NO_SUCH_TABLE) => Ok(None),
                rows => Ok(Some(
                    rows.map_err(failure)?
                        .into_iter()
                        .filter_map(|row| String::from_utf8(row).ok())
                        .collect(),
                )),
            }
        })
    }

    fn create<'a>(&'a mut self, row: &'a str) -> Answer<'a, ()> {
        Box::pin(async move {
            self.connection.conn.query_drop(format!("{CREATE} SELECT '{row}' AS xid")).await.map_err(failure)
        })
    }

    fn replace<'a>(&'a mut self, new: &'a [String], old: &'a [String]) -> Answer<'a, ()> {
        Box::pin(async move {
            // Each write that is given up would leave a session waiting for the replica.
            recovery::check_replicas(&mut self.connection.conn).await?;
            self.connection.conn.query_drop("SET innodb_lock_wait_timeout = 1").await.map_err(failure)?;
            for chunk in new.chunks(ROWS_PER_STATEMENT) {
                let insert =
                    format!("INSERT IGNORE INTO althing_branches VALUES ('{}')", chunk.join("'),('"));
                self.connection.conn.query_drop(insert).await.map_err(failure)?;
            }
            // By primary key, since a scan would wait for the rows of prepared branches.
            for chunk in old.chunks(ROWS_PER_STATEMENT) {
                let delete =
                    "DELETE marker FROM althing_branches AS marker FORCE INDEX (PRIMARY) WHERE xid IN";
                self.connection
                    .conn
                    .query_drop(format!("{delete} ('{}')", chunk.join("','")))
                    .await
                    .map_err(failure)?;
            }
            Ok(())
        })
    }

    fn prepared(&mut self) -> Answer<'_, Vec<Xid>> {
        Box::pin(recovery::prepared(&mut self.connection.conn))
    }

    fn release(self: Box<Self>) {
        Pooled::release(*self);
    }

    fn is_from_elsewhere(&self, _: &InDoubt, server: &str, last_server: Option<&str>) -> bool {
        last_server.is_some_and(|last| last != server)
    }
}
