//! The rows of the marker table, and the statements by which a branch inserts its own. [`schema`] creates the table and its routines.

use transaction_contract::marker_table::{MarkerTable, Selection};
use transaction_contract::participant::{Answer, BranchError, ErrorKind, InDoubt};
use transaction_contract::xid::Xid;

use super::connection::Connection;
use super::receipt::Receipt;
use super::setup::Setup;
use super::wire::Wire;
use super::{recovery, schema};
use crate::pool::Pooled;

const UNDEFINED_TABLE: &str = "42P01";

/// In a listing of prepared transactions: whether the one called `gid` has a marker.
pub const IS_MARKED: &str = "NOT pg_try_advisory_xact_lock_shared(hashtextextended(gid, 0))";

/// Under `SERIALIZABLE`, reading the table would conflict with every branch. No write here needs to wait for a standby.
pub const OWN_SETTINGS: &str =
    "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = local";

/// `can_finish` is an SQL condition without which the first statement fails.
pub fn mark_statements(xid: &Xid, key_rows: &[String], can_finish: &str) -> Vec<String> {
    let keys = key_rows.iter().map(|row| format!("CALL althing.mark('{row}', true)"));
    [format!("CALL althing.mark('{xid}', {can_finish})")].into_iter().chain(keys).collect()
}

/// The same in one statement, with all that precedes it. It has only constants, so there is next to nothing to plan.
pub fn vote_statement(xid: &Xid, key_rows: &[String], setup: &Setup, started: &str) -> String {
    let Setup { database, user, role_right, .. } = setup;
    let keys = if key_rows.is_empty() { "NULL".to_owned() } else { format!("'{{{}}}'", key_rows.join(",")) };
    let role_right = role_right.as_deref().unwrap_or("NULL");
    format!("SELECT althing.vote('{xid}', {keys}, {database}, {user}, {role_right}, '{started}')")
}

/// The transaction id in what `vote` has returned for this branch.
pub fn xact_id_in(xid: &Xid, vote: &str) -> Option<u64> {
    vote.strip_prefix(&xid.qualifier())?.strip_prefix('/')?.parse().ok()
}

pub async fn is_present(wire: &mut Wire, xid: &Xid) -> Result<bool, BranchError> {
    Ok(!wire
        .rows::<1>(&format!("{OWN_SETTINGS}; SELECT 1 FROM althing.branches WHERE xid = '{xid}'"))
        .await?
        .is_empty())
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
        Box::pin(async move {
            let wire = &mut self.connection.wire;
            if let Some(harm) = schema::harm_to_subscribers(wire).await? {
                return Err(BranchError::new(ErrorKind::Invalid, format_args!("{harm} and --replace")));
            }
            wire.execute(&format!(
                "{}; INSERT INTO althing.branches VALUES ('{row}')",
                schema::create_statements()
            ))
            .await
        })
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
