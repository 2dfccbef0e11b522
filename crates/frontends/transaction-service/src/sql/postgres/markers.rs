//! The marker table. It is in a schema of its own, which migration tools leave alone.
//!
//! Branches insert their rows through a procedure, so that an application's user needs no privilege on the table. The procedure also
//! takes an advisory lock, by which others can tell that a prepared branch has a marker. A read-only branch gets neither.

use super::connection::Connection;
use super::receipt::Receipt;
use super::recovery;
use super::wire::Wire;
use crate::participant::{Answer, BranchError, ErrorKind, InDoubt};
use crate::sql::pool::Pooled;
use crate::sql::{MarkerTable, Selection};
use crate::xid::Xid;

const UNDEFINED_TABLE: &str = "42P01";

/// The error of an enlisted branch that would hold its locks for good.
pub const CANNOT_FINISH: &str = "Althing could not finish this branch: the resource has another server or database, or a user that is no member of this role";

/// In a listing of prepared transactions: whether the one called `gid` has a marker.
pub const IS_MARKED: &str = "NOT pg_try_advisory_xact_lock_shared(hashtextextended(gid, 0))";

/// Under `SERIALIZABLE`, reading the table would conflict with every branch. No write here needs to wait for a standby.
const OWN_SETTINGS: &str =
    "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = local";

/// `can_finish` is an SQL condition without which the statement fails.
pub fn mark_statement(xid: &Xid, can_finish: &str) -> String {
    format!("CALL althing.mark('{xid}', {can_finish})")
}

/// Creates the table if need be, and tries the privileges that it takes. Returns why it cannot be used, if the server refuses.
pub async fn install(wire: &mut Wire) -> Result<Option<BranchError>, BranchError> {
    let trial = "BEGIN; CALL althing.mark('trial', true); INSERT INTO althing.branches VALUES (''); \
                 DELETE FROM althing.branches WHERE xid = ''; ROLLBACK";
    if wire.execute(trial).await.is_ok() {
        return Ok(None);
    }
    wire.execute("ROLLBACK").await?;
    match wire.execute(&format!("BEGIN; {}; COMMIT; {trial}", create_statements())).await {
        Err(error) if error.kind == ErrorKind::Rejected => {
            wire.execute("ROLLBACK").await.map(|()| Some(error))
        }
        result => result.map(|()| None),
    }
}

pub async fn is_present(wire: &mut Wire, xid: &Xid) -> Result<bool, BranchError> {
    Ok(!wire
        .rows::<1>(&format!("{OWN_SETTINGS}; SELECT 1 FROM althing.branches WHERE xid = '{xid}'"))
        .await?
        .is_empty())
}

fn create_statements() -> String {
    format!(
        "{OWN_SETTINGS}; CREATE SCHEMA IF NOT EXISTS althing; GRANT USAGE ON SCHEMA althing TO PUBLIC; \
         CREATE TABLE IF NOT EXISTS althing.branches (xid text COLLATE \"C\" PRIMARY KEY); \
         CREATE OR REPLACE PROCEDURE althing.mark(branch text, can_finish bool) LANGUAGE plpgsql SECURITY DEFINER \
         SET search_path = pg_catalog, pg_temp AS $$ BEGIN \
         IF NOT can_finish THEN RAISE '{CANNOT_FINISH}'; \
         ELSIF NOT current_setting('transaction_read_only')::bool THEN \
         INSERT INTO althing.branches SELECT branch FROM pg_advisory_xact_lock(hashtextextended(branch, 0)); \
         END IF; END $$; GRANT EXECUTE ON PROCEDURE althing.mark TO PUBLIC"
    )
}

impl MarkerTable for Pooled<Connection> {
    fn begin_sweep(&mut self) -> bool {
        !std::mem::replace(&mut self.connection.has_swept, true)
    }

    fn server(&mut self) -> Answer<'_, String> {
        Box::pin(async move {
            let sql = format!(
                "SELECT {}, extract(epoch FROM pg_postmaster_start_time())",
                self.connection.incarnation
            );
            Ok(self.connection.wire.row::<2>(&sql).await?.join("/"))
        })
    }

    fn select<'a>(&'a mut self, selection: &'a Selection) -> Answer<'a, Option<Vec<String>>> {
        Box::pin(async move {
            match self
                .connection
                .wire
                .rows(&format!("{OWN_SETTINGS}; SELECT xid FROM althing.branches {}", selection.clauses()))
                .await
            {
                Err(error) if error.has_sqlstate(UNDEFINED_TABLE) => Ok(None),
                rows => Ok(Some(rows?.into_iter().map(|[xid]| xid).collect())),
            }
        })
    }

    fn create<'a>(&'a mut self, row: &'a str) -> Answer<'a, ()> {
        let sql = format!("{}; INSERT INTO althing.branches VALUES ('{row}')", create_statements());
        Box::pin(async move { self.connection.wire.execute(&sql).await })
    }

    fn replace<'a>(&'a mut self, new: &'a [String], old: &'a [String]) -> Answer<'a, ()> {
        let sql = format!(
            "{OWN_SETTINGS}; INSERT INTO althing.branches SELECT unnest('{{{}}}'::text[]) ON CONFLICT DO NOTHING; \
             DELETE FROM althing.branches WHERE xid = ANY ('{{{}}}')",
            new.join(","),
            old.join(",")
        );
        Box::pin(async move { self.connection.wire.execute(&sql).await })
    }

    fn prepared(&mut self) -> Answer<'_, Vec<Xid>> {
        Box::pin(
            async move { Ok(recovery::prepared(&mut self.connection, true).await?.into_keys().collect()) },
        )
    }

    fn release(self: Box<Self>) {
        Pooled::release(*self);
    }

    fn is_from_elsewhere(&self, branch: &InDoubt, server: &str, _: Option<&str>) -> bool {
        let receipt = branch.receipt.as_deref().and_then(Receipt::parse);
        receipt.is_some_and(|receipt| server.split('/').next() != Some(&receipt.incarnation))
    }
}
