//! The marker table. It is in a schema of its own, which migration tools leave alone.
//!
//! Branches insert their rows through a procedure, so that an application's user needs no privilege on the table. The procedure also
//! takes an advisory lock, by which others can tell that a prepared branch has a marker. A read-only branch gets neither.
//!
//! An application that votes ends its branch with one call instead of four statements. The server keeps the plans of the two functions:
//!
//! ```text
//!   settle:  is this the transaction that was begun? ─▶ run deferred triggers ─▶ leave any SET ROLE     with the application's rights
//!   seal:    can the coordinator finish it? ─▶ insert its rows ─▶ return its vote                       with the rights of the owner
//! ```

use transaction_contract::marker_table::{MarkerTable, Selection};
use transaction_contract::participant::{Answer, BranchError, ErrorKind, InDoubt};
use transaction_contract::xid::{QUALIFIER_PREFIX, Xid};

use super::connection::Connection;
use super::receipt::Receipt;
use super::setup::FROM_WITNESS;
use super::wire::Wire;
use super::{BRANCH_SETTING, NOT_BEGUN, recovery};
use crate::pool::Pooled;

const UNDEFINED_TABLE: &str = "42P01";

/// The error of an enlisted branch that would hold its locks for good.
pub const CANNOT_FINISH: &str = "Althing could not finish this branch: the resource has another server or database, or a user that may not SET ROLE to this role";

/// In a listing of prepared transactions: whether the one called `gid` has a marker.
pub const IS_MARKED: &str = "NOT pg_try_advisory_xact_lock_shared(hashtextextended(gid, 0))";

/// Under `SERIALIZABLE`, reading the table would conflict with every branch. No write here needs to wait for a standby.
const OWN_SETTINGS: &str =
    "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = local";

/// `can_finish` is an SQL condition without which the first statement fails.
pub fn mark_statements(xid: &Xid, key_rows: &[String], can_finish: &str) -> Vec<String> {
    let keys = key_rows.iter().map(|row| format!("CALL althing.mark('{row}', true)"));
    [format!("CALL althing.mark('{xid}', {can_finish})")].into_iter().chain(keys).collect()
}

/// The same in one statement, with all that precedes it. `CASE` has the condition judge the role that will own the prepared branch.
pub fn seal_statement(xid: &Xid, key_rows: &[String], can_finish: &str) -> String {
    let keys = key_rows.join(",");
    format!(
        "SELECT althing.seal('{xid}', '{{{keys}}}', CASE WHEN althing.settle('{xid}') THEN {can_finish} END)"
    )
}

/// The transaction id in what `seal` has returned for this branch.
pub fn xact_id_in(xid: &Xid, vote: &str) -> Option<u64> {
    vote.strip_prefix(&xid.qualifier())?.strip_prefix('/')?.parse().ok()
}

/// Adds the functions to a schema of an earlier release. Returns false if the server refuses that.
pub async fn install_functions(wire: &mut Wire) -> Result<bool, BranchError> {
    let count = "SELECT count(*) FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace \
                 WHERE nspname = 'althing' AND proname IN ('settle', 'seal')";
    if wire.row::<1>(count).await? == ["2"] {
        return Ok(true);
    }
    match wire.execute(&format!("{OWN_SETTINGS}; {}", create_functions())).await {
        Err(error) if error.kind == ErrorKind::Rejected => {
            tracing::info!(
                "enlisted branches take more statements, since the schema althing cannot be extended: {error}"
            );
            Ok(false)
        }
        result => result.map(|()| true),
    }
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
         END IF; END $$; GRANT EXECUTE ON PROCEDURE althing.mark TO PUBLIC; {}",
        create_functions()
    )
}

/// A branch shows by its setting or by the session's name. One that has been renamed still holds its lock on the witness.
fn create_functions() -> String {
    format!(
        "CREATE OR REPLACE FUNCTION althing.settle(branch text) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN \
         IF (current_setting('application_name') = split_part(branch, ':', 1) \
         OR current_setting('{BRANCH_SETTING}', true) = branch) IS NOT TRUE THEN \
         IF current_setting('application_name') LIKE '{QUALIFIER_PREFIX}%' OR NOT EXISTS \
         (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND relation = (SELECT c.oid {FROM_WITNESS})) \
         THEN RAISE '{NOT_BEGUN}'; END IF; END IF; \
         SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL role TO DEFAULT; RETURN true; END $$; \
         CREATE OR REPLACE FUNCTION althing.seal(branch text, keys text[], can_finish bool) RETURNS text LANGUAGE plpgsql \
         SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$ BEGIN \
         IF can_finish IS NOT TRUE THEN RAISE '{CANNOT_FINISH}'; \
         ELSIF current_setting('transaction_read_only')::bool THEN RETURN NULL; END IF; \
         INSERT INTO althing.branches SELECT unnest(branch || keys) FROM pg_advisory_xact_lock(hashtextextended(branch, 0)); \
         RETURN split_part(branch, ':', 1) || '/' || pg_current_xact_id()::text; END $$; \
         GRANT EXECUTE ON FUNCTION althing.settle, althing.seal TO PUBLIC"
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
