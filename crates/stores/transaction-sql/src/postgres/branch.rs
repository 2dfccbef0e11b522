//! A PostgreSQL transaction on its own connection.

use std::collections::HashMap;
use std::sync::Arc;

use atomic_commit::Outcome;
use transaction_contract::operation::{Action, Output, Statement};
use transaction_contract::participant::{Answer, Branch, BranchError, BranchStart, Ending, ErrorKind};
use transaction_contract::xid::Xid;

use super::connection::{Connection, Description};
use super::receipt::{Position, Receipt};
use super::recovery::finish_statement;
use super::speculation::Speculation;
use super::timeouts::{IDLE_TIMEOUT, lowering};
use super::{binding, markers, types};
use crate::parameter::{Parameter, parameters, refusal, wrong_count};
use crate::pool::Pooled;
use crate::rounding;
use crate::rows::Rows;
use crate::statement::{asks_for_read_only, starts_with, statement_of};

const READ_ONLY_TRANSACTION: &str = "25006";

/// These take no snapshot, so `SET TRANSACTION` may follow them. Asking for the transaction's id would take one.
const BEFORE_SNAPSHOT: [&str; 4] = ["SET", "SHOW", "RESET", "LOCK"];

/// These cannot end a transaction, not even through a function.
const PLAIN: [&str; 6] = ["UPDATE", "INSERT", "SELECT", "DELETE", "WITH", "MERGE"];

/// Deferred triggers run under the client's role. Then the login user takes over, since only a branch's owner can finish it.
const AS_LOGIN_USER: &str = "SET CONSTRAINTS ALL IMMEDIATE; RESET SESSION AUTHORIZATION; RESET ROLE";

/// The parts of `DISCARD ALL` that matter. Unlike it, they can share a message with the end of the transaction, and so reach the
/// same session through a pooler. The role has been reset or rolled back by then.
const RESET: &str = "RESET ALL; CLOSE ALL; UNLISTEN *; DISCARD TEMP; DISCARD SEQUENCES; \
     SELECT pg_advisory_unlock_all()";

pub struct PostgresBranch {
    pooled: Pooled<Connection>,
    xid: Xid,
    key_rows: Vec<String>,
    /// The statement that follows `BEGIN`.
    set_timeout: String,
    has_begun: bool,
    /// Whether all its statements were [`PLAIN`].
    is_plain: bool,
    receipt: Option<Receipt>,
    is_read_only: bool,
    is_prepared: bool,
    has_markers: bool,
}

impl PostgresBranch {
    pub fn new(pooled: Pooled<Connection>, start: &BranchStart, has_markers: bool) -> PostgresBranch {
        let own_ms = pooled.connection.idle_timeout_ms;
        // Behind a pooler, the branch may meet a session with another value.
        let set_timeout = lowering(IDLE_TIMEOUT, own_ms, start)
            .unwrap_or_else(|| format!("SET LOCAL {IDLE_TIMEOUT} = {own_ms}"));
        PostgresBranch {
            pooled,
            xid: start.xid.clone(),
            key_rows: start.key_rows.clone(),
            set_timeout,
            has_begun: false,
            is_plain: true,
            receipt: None,
            is_read_only: false,
            is_prepared: false,
            has_markers,
        }
    }

    async fn run(&mut self, statement: &Statement) -> Result<Output, BranchError> {
        let (sql, parameters) = (&statement.sql, parameters(statement)?);
        let allow_rounding = self.pooled.endpoint().settings.allow_rounding;
        let oids = self.named_types(&parameters).await?;
        if !allow_rounding {
            rounding::check(&mut self.pooled.connection, sql, &parameters).await?;
        }
        self.pooled.connection.wire.check_idle()?;
        let is_plain = starts_with(sql, &PLAIN);
        self.is_plain &= is_plain;
        let may_speculate = is_plain && !self.has_begun;
        if may_speculate && let Some((rows, affected)) = self.speculate(sql, &oids, &parameters).await? {
            return rows.finish(statement, affected);
        }
        let mut preamble = self.take_begin();
        let connection = &mut self.pooled.connection;
        if self.receipt.is_none() && !starts_with(sql, &BEFORE_SNAPSHOT) {
            preamble += &receipt_query(connection);
        }
        if !preamble.is_empty() {
            connection.wire.send_query(&preamble)?;
        }
        connection.send_parse(sql, &oids)?;
        if !preamble.is_empty()
            && let Some(row) = connection.wire.read_rows().await?.pop()
        {
            self.receipt = Some(receipt_in(row)?);
        }
        let described = Arc::new(connection.read_description(sql).await?);
        if may_speculate {
            connection.descriptions.insert(sql, &oids, described.clone());
        }
        let (rows, affected) =
            connection.run(&described, &bind_all(&parameters, &described, allow_rounding)?).await?;
        rows.finish(statement, affected)
    }

    /// Returns `None` if the statement is still to be run, and the transaction to be begun.
    async fn speculate(
        &mut self,
        sql: &str,
        oids: &[u32],
        parameters: &[Parameter<'_>],
    ) -> Result<Option<(Rows, u64)>, BranchError> {
        let allow_rounding = self.pooled.endpoint().settings.allow_rounding;
        let connection = &mut self.pooled.connection;
        let Some(expected) = connection.descriptions.get(sql, oids) else { return Ok(None) };
        // Only today's description may refuse a parameter.
        let Ok(texts) = bind_all(parameters, &expected, allow_rounding) else { return Ok(None) };
        let (query, receipt) = (receipt_query(connection), &mut self.receipt);
        let take_receipt = |row| receipt_in(row).map(|taken| *receipt = Some(taken));
        self.has_begun = true;
        let speculation = Speculation { sql, oids, expected: &expected, texts: &texts };
        let result = speculation
            .run(&mut connection.wire, &["BEGIN", &self.set_timeout, &query], take_receipt)
            .await?;
        if result.is_none() {
            connection.wire.execute("ROLLBACK").await?;
            (self.has_begun, self.receipt) = (false, None);
        }
        Ok(result)
    }

    /// What begins the transaction, together with the next statement.
    fn take_begin(&mut self) -> String {
        match std::mem::replace(&mut self.has_begun, true) {
            true => String::new(),
            false => format!("BEGIN; {};", self.set_timeout),
        }
    }

    async fn named_types(&mut self, parameters: &[Parameter<'_>]) -> Result<Vec<u32>, BranchError> {
        let (mut oids, mut known) = (Vec::new(), HashMap::new());
        for (index, parameter) in parameters.iter().enumerate() {
            let Some(mut name) = parameter.type_name else { continue };
            if matches!(parameter.base_type().as_deref(), Some("timestamp" | "datetime"))
                && parameter.has_zone()
            {
                name = "timestamptz";
            }
            let found = match known.get(name) {
                Some(found) => *found,
                None => types::oid_of(&mut self.pooled.connection.wire, name)
                    .await
                    .map_err(|error| error.at(format_args!("parameter {}", index + 1)))?,
            };
            known.insert(name, found);
            oids.resize(index, 0);
            oids.push(found.ok_or_else(|| refusal(index, format_args!("there is no type {name}")))?);
        }
        Ok(oids)
    }

    /// Completes the receipt, then runs `then`.
    ///
    /// `PREPARE TRANSACTION` and `COMMIT` raise no error in a failed transaction or outside one. The query before them fails in the
    /// first case, and returns another id in the second.
    async fn seal(&mut self, then: &str) -> Result<(), BranchError> {
        let (mark, is_marked) = match self.has_markers {
            true => (
                markers::mark_statements(&self.xid, &self.key_rows, "true").join("; "),
                "current_setting('transaction_read_only') = 'off'",
            ),
            false => (String::new(), "false"),
        };
        let begin = self.take_begin();
        let Connection { wire, incarnation, position, .. } = &mut self.pooled.connection;
        // The id cannot have changed then, and SHOW needs no plan.
        if let Some(receipt) = self.receipt.as_mut().filter(|_| self.is_plain && self.has_markers) {
            let [read_only] =
                wire.row(&format!("{AS_LOGIN_USER}; {mark}; SHOW transaction_read_only; {then}")).await?;
            receipt.has_marker = read_only == "off";
            return Ok(());
        }
        let position = if self.has_markers { "NULL" } else { *position };
        let sql = format!(
            "{begin}{AS_LOGIN_USER}; {mark}; SELECT pg_current_xact_id(), {incarnation}, {position}, {is_marked}; {then}"
        );
        let sealed = receipt_in(wire.row(&sql).await?)?;
        if self.receipt.as_ref().is_some_and(|receipt| receipt.xact_id != sealed.xact_id) {
            return Err(BranchError::new(ErrorKind::Rejected, "a statement ended the transaction"));
        }
        self.receipt = Some(sealed);
        Ok(())
    }

    fn with_reset(&self, end: &str) -> String {
        // A pooler sets the encoding by SET, and may keep statements of its own.
        let last = if self.pooled.connection.is_behind_pooler {
            "SET client_encoding = 'UTF8'"
        } else {
            "DEALLOCATE ALL"
        };
        format!("{end}; {RESET}; {last}")
    }

    async fn end(mut self, sql: &str, commits: bool) -> Result<(), BranchError> {
        let wire = &mut self.pooled.connection.wire;
        let result = if commits { wire.commit(sql).await } else { wire.execute(sql).await };
        result.map(|()| self.pooled.release())
    }
}

fn bind_all(
    parameters: &[Parameter<'_>],
    to: &Description,
    allow_rounding: bool,
) -> Result<Vec<Option<String>>, BranchError> {
    if to.parameters.len() != parameters.len() {
        return Err(wrong_count(to.parameters.len(), parameters.len()));
    }
    let bind =
        |(index, to)| binding::bind(parameters[index], to, allow_rounding).map_err(|why| refusal(index, why));
    to.parameters.iter().enumerate().map(bind).collect()
}

fn receipt_query(connection: &Connection) -> String {
    format!("SELECT pg_current_xact_id(), {}", connection.incarnation)
}

fn receipt_in([xact_id, incarnation, position, is_marked]: [String; 4]) -> Result<Receipt, BranchError> {
    let xact_id =
        xact_id.parse().map_err(|_| BranchError::unavailable("the server named no transaction id"))?;
    Ok(Receipt { xact_id, incarnation, position: Position::parse(&position), has_marker: is_marked == "t" })
}

impl Branch for PostgresBranch {
    fn receipt(&self) -> Option<String> {
        self.receipt.as_ref().map(Receipt::to_string)
    }

    fn needs_record(&self) -> bool {
        false
    }

    fn execute<'a>(&'a mut self, action: &'a Action) -> Answer<'a, Output> {
        Box::pin(async move {
            let statement = statement_of(action)?;
            self.is_read_only |= asks_for_read_only(&statement.sql);
            match self.run(statement).await {
                Err(error) if error.has_sqlstate(READ_ONLY_TRANSACTION) && !self.is_read_only => {
                    self.pooled.retire_all();
                    Err(BranchError { kind: ErrorKind::Unavailable, ..error })
                }
                result => result,
            }
        })
    }

    fn prepare(&mut self) -> Answer<'_, ()> {
        Box::pin(async move {
            self.seal(&self.with_reset(&format!("PREPARE TRANSACTION '{}'", self.xid))).await?;
            self.is_prepared = true;
            Ok(())
        })
    }

    fn ready_for_one_phase(&mut self) -> Answer<'_, bool> {
        Box::pin(async move { self.seal("").await.map(|()| true) })
    }

    fn finish(self: Box<Self>, decision: Outcome) -> Answer<'static, Ending> {
        Box::pin(async move {
            let (sql, ending) = match self.is_prepared {
                true => (finish_statement(&self.xid, decision), decision.into()),
                false => (self.with_reset("ROLLBACK"), Ending::RolledBack),
            };
            self.end(&sql, ending == Ending::Committed).await.map(|()| ending)
        })
    }

    fn commit_in_one_phase(self: Box<Self>) -> Answer<'static, ()> {
        let sql = self.with_reset("COMMIT");
        Box::pin(async move { self.end(&sql, true).await })
    }
}
