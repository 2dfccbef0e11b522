//! PostgreSQL: `PREPARE TRANSACTION`, verified by a marker row or by `pg_xact_status`.

mod binding;
mod branch;
mod cancel;
mod cells;
mod connection;
mod handshake;
mod markers;
mod receipt;
mod recovery;
mod schema;
mod sessions;
mod setup;
mod speculation;
mod timeouts;
mod types;
mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;

use ::types::sync::lock;
use atomic_commit::{Outcome, Protocol};
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;
use transaction_contract::address::Kind;
use transaction_contract::marker_table::MarkerTable;
use transaction_contract::operation::Action;
use transaction_contract::participant::{
    Answer, Branch, BranchError, BranchStart, Checked, Ending, Enlistable, ErrorKind, InDoubt,
    LONE_BRANCHES_ONLY, Ledger, Participant, Prepared, Script, Standing,
};
use transaction_contract::xid::Xid;

use self::branch::PostgresBranch;
use self::connection::Connection;
use self::receipt::Receipt;
use self::recovery::{Listed, foreign_owner};
use self::setup::{LatestSetup, Setup};
use super::pool::Pools;
use super::server_check::ServerCheck;
use super::shared_read::SharedRead;
use super::{Endpoint, Sweeper, statement};

/// The first version with `pg_xact_status`, as `server_version_num` has it.
const VERSION_MIN: u32 = 130_000;

/// The `max_prepared_transactions` that warnings advise. It leaves room for applications' own connections beside the default pool.
const ADVISED_SLOTS: u32 = 100;

/// Holds an enlisted branch's name, for as long as the transaction lasts that its `begin` statements began.
const BRANCH_SETTING: &str = "althing.branch";

/// The error of a branch that is not in that transaction any more.
const NOT_BEGUN: &str = "Althing did not begin this transaction: a COMMIT or ROLLBACK has ended the branch";

/// One PostgreSQL database.
pub struct Postgres {
    pools: Pools<Connection>,
    has_markers: bool,
    sweeper: Mutex<Sweeper>,
    server_check: ServerCheck,
    /// That of the server which answered the last check.
    incarnation: std::sync::Mutex<String>,
    /// Whether a server has the functions for applications that vote.
    functions: Mutex<Option<(String, bool)>>,
    setup: LatestSetup,
    listing: SharedRead<BTreeMap<Xid, Listed>>,
    /// The timeline and the end of recovery at the last audit. It starts as those of a server that has never recovered.
    audited: Mutex<(u32, u64)>,
}

impl Postgres {
    /// Opens no connection yet.
    pub fn new(endpoint: Endpoint, has_markers: bool) -> Postgres {
        Postgres {
            pools: Pools::new(endpoint),
            has_markers,
            sweeper: Mutex::default(),
            server_check: ServerCheck::default(),
            incarnation: std::sync::Mutex::default(),
            functions: Mutex::default(),
            setup: LatestSetup::default(),
            listing: SharedRead::default(),
            audited: Mutex::new((1, 0)),
        }
    }

    async fn check_settings(&self) -> Result<Checked, BranchError> {
        self.pools.endpoint.check_hosts().await?;
        let mut pooled = self.pools.recovery.get().await?;
        let settings = "SELECT current_setting('server_version_num'), current_setting('max_prepared_transactions'), \
                        current_setting('fsync')::bool::int";
        let [version, slots, fsync] =
            pooled.connection.wire.row(settings).await?.map(|it| it.parse::<u32>().unwrap_or(0));
        let refuse = |message| Err(BranchError::new(ErrorKind::Invalid, message));
        if version < VERSION_MIN {
            return refuse("PostgreSQL 13 or later is needed");
        }
        let (mut warnings, pool_size) = (Vec::new(), self.pools.endpoint.settings.pool_size);
        if slots < pool_size {
            let effect = if slots == 0 { LONE_BRANCHES_ONLY } else { "transactions may abort under load" };
            let advice = setup::advice_on_slots(&mut pooled.connection, pool_size.max(ADVISED_SLOTS)).await?;
            warnings.push(format!("max_prepared_transactions is {slots}, so {effect}; {advice}"));
        }
        warnings.extend(setup::roles_out_of_reach(&mut pooled.connection).await?);
        if fsync == 0 {
            warnings
                .push("fsync is off, so a power failure can lose prepared branches; turn it on".to_owned());
        }
        if pooled.connection.is_behind_pooler {
            warnings.push(format!(
                "a connection pooler is in between; give it more than {pool_size} server connections or lower --pool-size, \
                 or statements that wait for a prepared branch can keep its commit waiting"
            ));
        }
        let wire = &mut pooled.connection.wire;
        let refusal = schema::install(wire).await?;
        let has_markers = refusal.is_none();
        if let Some(refusal) = refusal {
            warnings.push(format!(
                "the table althing.branches cannot be used, so a commit that a failover loses can go unnoticed: {refusal}; grant the user \
                 CREATE on the database, or SELECT, INSERT and DELETE on that table, and repeat this with --replace"
            ));
        } else {
            schema::complete(wire).await?;
            warnings.extend(schema::rehearse_as_applications(wire).await?);
        }
        if !has_markers && pooled.connection.position == "NULL" {
            warnings.push(
                "the server hides its WAL position, so commits that a failover loses are not detected"
                    .to_owned(),
            );
        }
        pooled.release();
        Ok(Checked { warnings, is_mysql: false, may_prepare: slots > 0, has_markers })
    }

    async fn list(&self) -> Result<BTreeMap<Xid, Listed>, BranchError> {
        let mut pooled = self.pools.recovery.get().await?;
        recovery::prepared(&mut pooled.connection, self.has_markers).await.inspect(|_| pooled.release())
    }

    /// When the server started, in a form that every session reads alike. A physical copy has the same system identifier, but has
    /// started at another time.
    async fn start_time(&self) -> Result<String, BranchError> {
        let started =
            r#"to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US"+00"')"#;
        let mut pooled = self.pools.recovery.get().await?;
        let sql = format!("SELECT {started}, {}", pooled.connection.incarnation);
        let [started, incarnation] = pooled.connection.wire.row(&sql).await?;
        pooled.release();
        *lock(&self.incarnation) = incarnation;
        Ok(started)
    }

    /// It asks each server once, since a standby that takes over may lack them.
    async fn has_functions(&self, server: &str) -> Result<bool, BranchError> {
        let mut known = self.functions.lock().await;
        if let Some((_, has_functions)) = known.as_ref().filter(|(asked, _)| asked == server) {
            return Ok(*has_functions);
        }
        let mut pooled = self.pools.recovery.get().await?;
        let has_functions = schema::complete(&mut pooled.connection.wire).await?;
        pooled.release();
        *known = Some((server.to_owned(), has_functions));
        Ok(has_functions)
    }

    async fn setup(&self) -> Result<Arc<Setup>, BranchError> {
        let read = async {
            let mut pooled = self.pools.recovery.get().await?;
            Setup::read(&mut pooled.connection).await.inspect(|_| pooled.release())
        };
        self.setup.get(read).await
    }

    /// Whether a running branch shows even if no session has its name.
    async fn sees_all_branches(&self) -> Result<bool, BranchError> {
        Ok(!self.pools.endpoint.settings.leave_sessions && self.setup().await?.has_witness)
    }

    /// After each recovery of the server, checks that it still has what was committed: by transaction ids, and by markers.
    async fn audit(&self, ledger: &dyn Ledger) -> Result<(), BranchError> {
        let mut audited = self.audited.lock().await;
        let mut pooled = self.pools.recovery.get().await?;
        let server = recovery::server(&mut pooled.connection).await?;
        if let Some(now) =
            server.position.map(|it| (it.timeline, it.recovered_to)).filter(|now| *now != *audited)
        {
            let committed = ledger.committed_since(transaction_recovery::End::ZERO).await?;
            ledger.report_lost(recovery::lost(&mut pooled.connection, &server, committed).await?).await?;
            *audited = now;
        }
        if self.has_markers {
            self.sweeper.lock().await.sweep(&mut pooled, ledger).await?;
        }
        pooled.release();
        Ok(())
    }
}

impl Participant for Postgres {
    fn harm_to_subscribers(&self) -> Answer<'_, Option<String>> {
        Box::pin(async move {
            self.pools.endpoint.check_hosts().await?;
            let mut pooled = self.pools.recovery.get().await?;
            schema::harm_to_subscribers(&mut pooled.connection.wire).await.inspect(|_| pooled.release())
        })
    }

    fn check(&self) -> Answer<'_, Checked> {
        Box::pin(self.check_settings())
    }

    fn admit(&self, action: &Action, protocol: Protocol) -> Result<(), BranchError> {
        statement::admit(action, protocol)
    }

    fn begin<'a>(&'a self, start: &'a BranchStart) -> Answer<'a, Box<dyn Branch>> {
        Box::pin(async move {
            Ok(Box::new(PostgresBranch::new(self.pools.get(start).await?, start, self.has_markers))
                as Box<dyn Branch>)
        })
    }

    fn finish<'a>(&'a self, branch: &'a InDoubt, decision: Outcome) -> Answer<'a, Ending> {
        Box::pin(async move {
            let mut pooled = self.pools.recovery.get().await?;
            recovery::finish(&mut pooled.connection, branch, decision, self.has_markers)
                .await
                .inspect(|_| pooled.release())
        })
    }

    fn prepared(&self) -> Answer<'_, Vec<Prepared>> {
        Box::pin(async move {
            let listed = self.list().await?.into_iter();
            Ok(listed
                .map(|(xid, it)| Prepared {
                    xid,
                    age: it.age,
                    obstacle: (!it.can_finish).then(|| foreign_owner(&it.owner)),
                })
                .collect())
        })
    }

    fn clean_up<'a>(&'a self, ledger: &'a dyn Ledger) -> Answer<'a, ()> {
        self.pools.retire_old();
        Box::pin(self.audit(ledger))
    }

    fn marker_table(&self) -> Option<Answer<'_, Box<dyn MarkerTable>>> {
        let connect = async move { Ok(Box::new(self.pools.recovery.get().await?) as Box<dyn MarkerTable>) };
        if self.has_markers { Some(Box::pin(connect)) } else { None }
    }

    fn enlistable(&self) -> Result<&dyn Enlistable, BranchError> {
        Ok(self)
    }
}

/// An SQL expression that is `then` if `is_unbroken`, and fails otherwise. Only a cast can raise an error without a procedure.
fn if_unbroken(is_unbroken: &str, then: &str) -> String {
    format!(
        "CASE WHEN {is_unbroken} THEN ({then}) \
         ELSE concat('{NOT_BEGUN}', left(version(), 0))::bool END"
    )
}

/// An SQL condition: whether this is the transaction that the `begin` statements of `xid` began.
fn is_marked(xid: &Xid) -> String {
    format!("current_setting('{BRANCH_SETTING}', true) = '{xid}'")
}

/// The same, or whether it may be that of a client from before `check`, which may skip `begin`.
///
/// Such a client finds the setting missing, or empty if another has used the session before, as behind a pooler. A rollback leaves it
/// empty too. So all that can be refused then is a transaction that began with this very query and has written nothing.
fn may_be_branch(xid: &Xid) -> String {
    format!(
        "CASE current_setting('{BRANCH_SETTING}', true) \
         WHEN '' THEN transaction_timestamp() <> statement_timestamp() OR pg_current_xact_id_if_assigned() IS NOT NULL \
         ELSE coalesce({}, true) END",
        is_marked(xid)
    )
}

/// What precedes `PREPARE TRANSACTION` where the functions cannot be used.
fn separate_statements(start: &BranchStart, can_finish: &str, has_markers: bool) -> Vec<String> {
    let can_finish = if_unbroken(&may_be_branch(&start.xid), can_finish);
    let mut statements =
        vec!["SET CONSTRAINTS ALL IMMEDIATE".to_owned(), "SET LOCAL role TO DEFAULT".to_owned()];
    match has_markers {
        true => statements.extend(markers::mark_statements(&start.xid, &start.key_rows, &can_finish)),
        false => statements.push(format!(
            "DO $althing$ BEGIN IF NOT ({can_finish}) THEN RAISE '{}'; END IF; END $althing$",
            schema::CANNOT_FINISH
        )),
    }
    statements
}

impl Enlistable for Postgres {
    fn script<'a>(&'a self, start: &'a BranchStart) -> Answer<'a, Script> {
        Box::pin(async move {
            let xid = &start.xid;
            let setup = self.setup().await?;
            let server = self.current_server().await;
            let is_short = match &server {
                Some(server) if self.has_markers => self.has_functions(server).await? && start.is_voting,
                _ => false,
            };
            let marks_session = !self.pools.endpoint.settings.leave_sessions;
            let mut begin = vec!["BEGIN".to_owned()];
            let mut rollback = Vec::new();
            // `vote` can tell the transaction by the session's marks, if it has both.
            if !(is_short && marks_session && setup.has_witness) {
                begin.push(format!("SET LOCAL {BRANCH_SETTING} = '{xid}'"));
            }
            if marks_session {
                begin.extend(sessions::mark_statements(start, &setup));
                rollback.extend(sessions::leave_statements(xid));
            }
            rollback.push("ROLLBACK".to_owned());
            let (check, mut prepare) = match &server {
                Some(started) if is_short => {
                    (Vec::new(), vec![markers::vote_statement(xid, &start.key_rows, &setup, started)])
                }
                _ => {
                    let mut conditions = Vec::from_iter(marks_session.then(|| sessions::take_gate(xid)));
                    conditions.push(setup.can_finish());
                    conditions.extend(
                        server.iter().map(|started| format!("pg_postmaster_start_time() = '{started}'")),
                    );
                    let check = format!("SELECT {}", if_unbroken(&is_marked(xid), "true"));
                    (vec![check], separate_statements(start, &conditions.join(" AND "), self.has_markers))
                }
            };
            prepare.push(format!("PREPARE TRANSACTION '{xid}'"));
            Ok(Script { kind: Kind::Postgresql, begin, check, prepare, rollback, server })
        })
    }

    fn current_server(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(self.server_check.condition(self.start_time()))
    }

    fn receipt_in(&self, xid: &Xid, vote: &str) -> Option<String> {
        let xact_id = markers::xact_id_in(xid, vote)?;
        let incarnation = lock(&self.incarnation).clone();
        Some(Receipt { xact_id, incarnation, position: None, has_marker: true }.to_string())
    }

    fn confirm<'a>(&'a self, xid: &'a Xid) -> Answer<'a, Option<String>> {
        Box::pin(async move {
            match self.listing.get(self.list()).await?.get(xid) {
                Some(listed) if !listed.can_finish => {
                    Err(BranchError::new(ErrorKind::Forbidden, foreign_owner(&listed.owner)))
                }
                listed => Ok(listed.map(|listed| listed.receipt.to_string())),
            }
        })
    }

    fn finish_prepared<'a>(&'a self, xid: &'a Xid, decision: Outcome) -> Answer<'a, ()> {
        Box::pin(async move {
            let mut pooled = self.pools.recovery.get().await?;
            recovery::finish_prepared(&mut pooled.connection, xid, decision).await.map(|()| pooled.release())
        })
    }

    /// Looks in the order in which a branch moves on, so that it cannot pass unseen.
    fn standing<'a>(&'a self, xid: &'a Xid) -> Answer<'a, Standing> {
        Box::pin(async move {
            if self.running().await?.iter().any(|it| (it.attempt, it.branch) == (xid.attempt, xid.branch)) {
                return Ok(Standing::Running);
            }
            let may_run = !self.sees_all_branches().await? || !self.unnamed().await?.is_empty();
            if self.confirm(xid).await?.is_some() {
                return Ok(Standing::Prepared);
            }
            let mut pooled = self.pools.recovery.get().await?;
            let has_committed =
                self.has_markers && markers::is_present(&mut pooled.connection.wire, xid).await?;
            pooled.release();
            Ok(Standing::Ended(match has_committed {
                true => Ending::Committed,
                false if may_run => Ending::Unknown,
                false => Ending::RolledBack,
            }))
        })
    }

    fn running(&self) -> Answer<'_, Vec<Xid>> {
        Box::pin(async move {
            let mut pooled = self.pools.recovery.get().await?;
            sessions::running(&mut pooled.connection.wire).await.inspect(|_| pooled.release())
        })
    }

    fn unnamed(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async move {
            // Without a branch so far, the setup is not read: a missing witness would count for the whole epoch.
            if !self.setup.was_read().await || !self.sees_all_branches().await? {
                return Ok(Vec::new());
            }
            let mut pooled = self.pools.recovery.get().await?;
            sessions::renamed(&mut pooled.connection.wire).await.inspect(|_| pooled.release())
        })
    }

    fn end_session<'a>(&'a self, xid: &'a Xid) -> Answer<'a, ()> {
        Box::pin(async move {
            let mut pooled = self.pools.recovery.get().await?;
            sessions::end(&mut pooled.connection.wire, xid).await.map(|()| pooled.release())
        })
    }
}
