//! An XA transaction on its own connection, which it keeps until the end: a prepared connection can start nothing else.

use atomic_commit::Outcome;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use transaction_contract::operation::{Action, Output, Statement};
use transaction_contract::participant::{
    Answer, Branch, BranchError, BranchStart, Ending, ErrorKind, within_timeout,
};
use transaction_contract::xid::Xid;

use super::connection::{Connection, code, failure};
use super::recovery::{READ_ONLY_RECEIPT, finish_statement, xa_name};
use super::{binding, comparison, markers};
use crate::parameter::parameters;
use crate::pool::{Pooled, idle_seconds_max};
use crate::rounding;
use crate::rows::Rows;
use crate::statement::{asks_for_read_only, starts_with, statement_of};

/// The warning that writes to a non-transactional table outlast a rollback.
const NOT_COMPLETE_ROLLBACK: u16 = 1196;

const INTEGRITY_VIOLATION: &str = "23000";

const SAVEPOINTS: [&str; 3] = ["SAVEPOINT", "ROLLBACK", "RELEASE"];

/// Any other statement may change the session's role, which a reset leaves as it is.
const RESETTABLE: [&str; 9] =
    ["UPDATE", "INSERT", "SELECT", "DELETE", "REPLACE", "VALUES", "WITH", "SHOW", "SET TRANSACTION"];

pub struct MysqlBranch {
    pooled: Pooled<Connection>,
    xid: Xid,
    key_rows: Vec<String>,
    /// The name of a user lock by which recovery finds the connection. Connection ids repeat after a restart; this does not.
    token: String,
    /// Starts the transaction. It waits for the first statement, because `SET TRANSACTION` has to come before it.
    begin: Option<String>,
    /// It can write no marker, and needs none.
    is_read_only: bool,
    is_prepared: bool,
    is_resettable: bool,
}

impl MysqlBranch {
    pub fn new(pooled: Pooled<Connection>, start: &BranchStart) -> MysqlBranch {
        let xid = start.xid.clone();
        let token = xid.qualifier();
        let setting = pooled.connection.flavor.idle_timeout();
        let seconds = idle_seconds_max(start);
        // The server's own time-out is only ever lowered. 0 means none.
        let timeout = format!(
            "CAST(IF(@@global.{setting} BETWEEN 1 AND {seconds}, @@global.{setting}, {seconds}) AS UNSIGNED)"
        );
        let begin = format!(
            "SET NAMES utf8mb4, autocommit = 1, {setting} = {timeout}, @althing = GET_LOCK('{token}', 0); XA START {}",
            xa_name(&xid),
        );
        MysqlBranch {
            pooled,
            xid,
            key_rows: start.key_rows.clone(),
            token,
            begin: Some(begin),
            is_read_only: false,
            is_prepared: false,
            is_resettable: true,
        }
    }

    async fn run(&mut self, statement: &Statement) -> Result<Output, BranchError> {
        let (sql, parameters) = (&statement.sql, parameters(statement)?);
        let tokens = binding::read(sql, parameters.len())?;
        let uses = comparison::uses(&mut self.pooled.connection, &tokens, &parameters).await?;
        let bound = binding::bind(sql, &tokens, &parameters, &uses, self.pooled.connection.flavor)?;
        if starts_with(sql, &SAVEPOINTS) {
            // MySQL cannot prepare these. Without a semicolon, the text is one statement all the same.
            let sql = sql.trim_end().trim_end_matches(';');
            if sql.contains(';') {
                return Err(BranchError::new(ErrorKind::Rejected, "an operation takes one statement"));
            }
            self.run_own(sql).await?;
            return Rows::default().finish(statement, 0);
        }
        if !self.pooled.endpoint().settings.allow_rounding {
            rounding::check(&mut self.pooled.connection, sql, &parameters).await?;
        }
        self.is_resettable &= starts_with(sql, &RESETTABLE);
        let is_characteristic =
            ["SET TRANSACTION ISOLATION", "SET TRANSACTION READ", "SET SESSION TRANSACTION ISOLATION"];
        let preamble = self.begin.take_if(|_| !starts_with(sql, &is_characteristic));
        let (rows, affected) = self.pooled.connection.run(preamble, bound).await?;
        if self.begin.is_some() {
            self.is_read_only =
                asks_for_read_only(sql) || (self.is_read_only && !sql.to_ascii_uppercase().contains("WRITE"));
        }
        rows.finish(statement, affected)
    }

    async fn run_own(&mut self, sql: &str) -> Result<(), BranchError> {
        let begin = self.begin.take().map(|begin| begin + "; ").unwrap_or_default();
        self.pooled.connection.conn.query_drop(begin + sql).await.map_err(failure)
    }

    /// Writes the marker, ends the work, and runs `then`.
    async fn seal(&mut self, then: &str) -> Result<(), BranchError> {
        let insert = markers::insert_statement(self.pooled.endpoint(), &self.xid, &self.key_rows);
        let sealed = self.run_own(&format!("{insert}; XA END {}; {then}", xa_name(&self.xid))).await;
        // A marker is unique by itself, so only a key can be there already.
        sealed.map_err(|error| BranchError { id_taken: error.has_sqlstate(INTEGRITY_VIOLATION), ..error })
    }

    /// No client waits for the reset.
    fn release(self) {
        let MysqlBranch { mut pooled, is_resettable: true, .. } = self else { return };
        serving::spawn(async move {
            if let Ok(true) = within_timeout(pooled.connection.reset()).await {
                pooled.release();
            }
        });
    }
}

impl Branch for MysqlBranch {
    fn receipt(&self) -> Option<String> {
        Some(if self.is_read_only { READ_ONLY_RECEIPT.to_owned() } else { self.token.clone() })
    }

    fn needs_record(&self) -> bool {
        false
    }

    fn execute<'a>(&'a mut self, action: &'a Action) -> Answer<'a, Output> {
        Box::pin(async move {
            let result = self.run(statement_of(action)?).await;
            if result.as_ref().is_err_and(|error| error.kind == ErrorKind::Unavailable) {
                self.pooled.retire_all();
            }
            result
        })
    }

    fn prepare(&mut self) -> Answer<'_, ()> {
        Box::pin(async move {
            if !self.is_read_only {
                self.seal(&format!("XA PREPARE {}", xa_name(&self.xid))).await?;
                self.is_prepared = true;
            }
            Ok(())
        })
    }

    fn ready_for_one_phase(&mut self) -> Answer<'_, bool> {
        Box::pin(std::future::ready(Ok(!self.is_read_only)))
    }

    fn finish(mut self: Box<Self>, decision: Outcome) -> Answer<'static, Ending> {
        Box::pin(async move {
            let outcome = if self.is_prepared { decision } else { Outcome::Abort };
            let mut ending = Ending::from(if self.is_read_only { decision } else { outcome });
            let conn = &mut self.pooled.connection.conn;
            if self.begin.is_none() {
                if !self.is_prepared {
                    // The server refuses this after a deadlock or a failed prepare. The rollback works all the same.
                    match conn.query_drop(format!("XA END {}", xa_name(&self.xid))).await {
                        Err(error) if code(&error).is_none() => return Err(failure(error)),
                        _ => {}
                    }
                }
                conn.query_drop(finish_statement(&self.xid, outcome)).await.map_err(failure)?;
                if outcome == Outcome::Abort && kept_writes(conn).await? {
                    ending = Ending::Mixed;
                }
            }
            self.release();
            Ok(ending)
        })
    }

    fn commit_in_one_phase(mut self: Box<Self>) -> Answer<'static, ()> {
        Box::pin(async move {
            self.seal(&format!("XA COMMIT {} ONE PHASE", xa_name(&self.xid))).await.map(|()| self.release())
        })
    }
}

/// Whether the rollback that has just run left writes behind.
async fn kept_writes(conn: &mut Conn) -> Result<bool, BranchError> {
    if conn.get_warnings() == 0 {
        return Ok(false);
    }
    let warnings: Vec<(String, u16, String)> = conn.query("SHOW WARNINGS").await.map_err(failure)?;
    Ok(warnings.iter().any(|(_, code, _)| *code == NOT_COMPLETE_ROLLBACK))
}
