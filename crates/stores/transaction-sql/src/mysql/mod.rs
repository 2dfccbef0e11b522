//! MySQL and MariaDB: XA transactions, verified by a marker row.

mod arithmetic;
mod binding;
mod branch;
mod cells;
mod comparison;
mod connection;
mod flavor;
mod login;
mod markers;
mod recovery;
mod sessions;

use atomic_commit::{Outcome, Protocol};
use futures_util::future::BoxFuture;
use mysql_async::prelude::Queryable;
use tokio::sync::{Mutex, OnceCell};
use transaction_contract::address::Kind;
use transaction_contract::marker_table::MarkerTable;
use transaction_contract::operation::Action;
use transaction_contract::participant::{
    Answer, Branch, BranchError, BranchStart, Checked, Ending, Enlistable, ErrorKind, InDoubt, Ledger,
    Participant, Prepared, Script, Standing,
};
use transaction_contract::xid::Xid;

use self::branch::MysqlBranch;
use self::connection::{Connection, failure};
use self::flavor::Flavor;
use self::recovery::{finish_statement, xa_name};
use super::pool::Pools;
use super::server_check::ServerCheck;
use super::shared_read::SharedRead;
use super::{Endpoint, Sweeper, statement};

const NON_TRANSACTIONAL_TABLES: &str = "SELECT t.table_name FROM information_schema.tables t \
     JOIN information_schema.engines e ON e.engine = t.engine \
     WHERE t.table_schema = DATABASE() AND e.xa <> 'YES' ORDER BY 1 LIMIT 10";

const MYSQL_WARNINGS: [(&str, &str); 2] = [
    ("@@log_bin AND @@sync_binlog <> 1", "a power failure can lose prepared branches; set sync_binlog = 1"),
    (
        "NOT @@xa_detach_on_prepare",
        "an enlisted branch cannot commit until its connection closes; turn xa_detach_on_prepare on",
    ),
];

/// One MySQL or MariaDB database.
pub struct Mysql {
    pools: Pools<Connection>,
    flavor: OnceCell<Flavor>,
    listing: SharedRead<Vec<Xid>>,
    sweeper: Mutex<Sweeper>,
    server_check: ServerCheck,
}

impl Mysql {
    /// Opens no connection yet.
    pub fn new(endpoint: Endpoint) -> Mysql {
        Mysql {
            pools: Pools::new(endpoint),
            flavor: OnceCell::new(),
            listing: SharedRead::default(),
            sweeper: Mutex::default(),
            server_check: ServerCheck::default(),
        }
    }

    async fn check_settings(&self) -> Result<Checked, BranchError> {
        self.pools.endpoint.check_hosts().await?;
        let mut pooled = self.pools.recovery.get().await?;
        let (conn, flavor) = (&mut pooled.connection.conn, pooled.connection.flavor);
        let refuse = |message| Err(BranchError::new(ErrorKind::Invalid, message));
        if conn.server_version() < flavor.version_min() {
            return refuse("MySQL 8.0.30, MariaDB 10.5.2 or a later version is needed");
        }
        let settings =
            conn.query_first("SELECT @@innodb_flush_log_at_trx_commit, @@log_bin").await.map_err(failure)?;
        let (flush_mode, has_binary_log): (u8, bool) = settings.unwrap_or_default();
        if matches!(flush_mode, 0 | 2) {
            return refuse(
                "a crash can lose prepared branches; run SET GLOBAL innodb_flush_log_at_trx_commit = 1, \
                 and set the same in the server's configuration",
            );
        }
        if recovery::prepared(conn).await.is_err_and(|error| error.kind == ErrorKind::Rejected) {
            return refuse(
                "the user cannot list prepared branches; run GRANT XA_RECOVER_ADMIN ON *.* TO the user",
            );
        }
        markers::install(conn).await?;
        let mut warnings = Vec::new();
        let tables: Vec<String> = conn.query(NON_TRANSACTIONAL_TABLES).await.map_err(failure)?;
        if !tables.is_empty() {
            warnings.push(format!(
                "writes to these tables cannot be rolled back: {}; run ALTER TABLE NAME ENGINE = InnoDB",
                tables.join(", ")
            ));
        }
        if flavor == Flavor::Mysql {
            for (condition, warning) in MYSQL_WARNINGS {
                if conn.query_first(format!("SELECT {condition}")).await.map_err(failure)? == Some(true) {
                    warnings.push(warning.to_owned());
                }
            }
        } else if has_binary_log {
            warnings.push(
                "the binary log is on, and MariaDB's replication of XA transactions has known defects; \
                 do not fail over to a replica while branches are prepared"
                    .to_owned(),
            );
        }
        if !self.pools.endpoint.settings.leave_sessions {
            warnings.extend(sessions::missing_right(conn, flavor).await);
        }
        if !pooled.connection.is_reusable() {
            warnings.push(
                "init_connect is more than a SET statement, so each transaction needs a new connection"
                    .to_owned(),
            );
        }
        pooled.release();
        Ok(Checked { warnings, is_mysql: flavor == Flavor::Mysql, may_prepare: true, has_markers: false })
    }

    async fn list(&self) -> Result<Vec<Xid>, BranchError> {
        let mut pooled = self.pools.recovery.get().await?;
        recovery::prepared(&mut pooled.connection.conn).await.inspect(|_| pooled.release())
    }

    async fn is_other_server(&self) -> Result<String, BranchError> {
        let mut pooled = self.pools.recovery.get().await?;
        let server = pooled.server().await?;
        pooled.release();
        markers::is_other_than(&server)
            .ok_or_else(|| BranchError::unavailable("the server does not name itself"))
    }

    async fn ask_flavor(&self) -> Result<Flavor, BranchError> {
        let pooled = self.pools.recovery.get().await?;
        let flavor = pooled.connection.flavor;
        pooled.release();
        Ok(flavor)
    }
}

impl Participant for Mysql {
    fn check(&self) -> Answer<'_, Checked> {
        Box::pin(self.check_settings())
    }

    fn admit(&self, action: &Action, protocol: Protocol) -> Result<(), BranchError> {
        statement::admit(action, protocol)
    }

    fn begin<'a>(&'a self, start: &'a BranchStart) -> Answer<'a, Box<dyn Branch>> {
        Box::pin(async move {
            Ok(Box::new(MysqlBranch::new(self.pools.get(start).await?, start)) as Box<dyn Branch>)
        })
    }

    fn finish<'a>(&'a self, branch: &'a InDoubt, decision: Outcome) -> Answer<'a, Ending> {
        Box::pin(recovery::finish(&self.pools.recovery, branch, decision))
    }

    fn prepared(&self) -> Answer<'_, Vec<Prepared>> {
        Box::pin(async move {
            Ok(self
                .list()
                .await?
                .into_iter()
                .map(|xid| Prepared { xid, age: None, obstacle: None })
                .collect())
        })
    }

    fn clean_up<'a>(&'a self, ledger: &'a dyn Ledger) -> Answer<'a, ()> {
        self.pools.retire_old();
        Box::pin(async move {
            let mut sweeper = self.sweeper.lock().await;
            let mut pooled = self.pools.recovery.get().await?;
            sweeper.sweep(&mut pooled, ledger).await.map(|()| pooled.release())
        })
    }

    fn marker_table(&self) -> Option<Answer<'_, Box<dyn MarkerTable>>> {
        let connect = async move { Ok(Box::new(self.pools.recovery.get().await?) as Box<dyn MarkerTable>) };
        Some(Box::pin(connect))
    }

    fn enlistable(&self) -> Result<&dyn Enlistable, BranchError> {
        Ok(self)
    }
}

impl Enlistable for Mysql {
    fn script<'a>(&'a self, start: &'a BranchStart) -> Answer<'a, Script> {
        Box::pin(async move {
            let xid = &start.xid;
            let (flavor, name) = (*self.flavor.get_or_try_init(|| self.ask_flavor()).await?, xa_name(xid));
            let xa_start = format!("XA START {name}");
            let xa_end = format!("XA END {name}");
            let mut script = Script {
                kind: if flavor == Flavor::Mysql { Kind::Mysql } else { Kind::Mariadb },
                begin: Vec::new(),
                // `XA END` fails unless this very transaction is active.
                check: Vec::new(),
                prepare: vec![xa_end.clone()],
                rollback: vec![xa_end, finish_statement(xid, Outcome::Abort)],
                server: None,
            };
            if self.pools.endpoint.settings.leave_sessions {
                script.begin.push(xa_start);
                script.prepare.push(flavor.prepare_and_detach(&name));
            } else {
                script.server = self.current_server().await;
                let is_other_server = script.server.as_deref().unwrap_or("false");
                script.begin = sessions::enter_statements(flavor, xid, &xa_start, is_other_server);
                script.prepare.extend(sessions::prepare_statements(flavor, xid, &name));
                // Clients judge by the last statement, and this one fails if the XA transaction is still open.
                script.rollback.extend([sessions::leave_statement(xid), "ROLLBACK".to_owned()]);
            }
            script.begin.push(markers::insert_statement(&self.pools.endpoint, xid, &start.key_rows));
            Ok(script)
        })
    }

    fn current_server(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(self.server_check.condition(self.is_other_server()))
    }

    fn receipt_in(&self, xid: &Xid, _: &str) -> Option<String> {
        Some(xid.qualifier())
    }

    fn confirm<'a>(&'a self, xid: &'a Xid) -> Answer<'a, Option<String>> {
        Box::pin(
            async move { Ok(self.listing.get(self.list()).await?.contains(xid).then(|| xid.qualifier())) },
        )
    }

    fn finish_prepared<'a>(&'a self, xid: &'a Xid, decision: Outcome) -> Answer<'a, ()> {
        Box::pin(async move {
            let mut pooled = self.pools.recovery.get().await?;
            pooled.connection.conn.query_drop(finish_statement(xid, decision)).await.map_err(failure)?;
            pooled.release();
            Ok(())
        })
    }

    fn standing<'a>(&'a self, xid: &'a Xid) -> Answer<'a, Standing> {
        Box::pin(async move {
            let mut pooled = self.pools.recovery.get().await?;
            sessions::standing(&mut pooled.connection, xid).await.inspect(|_| pooled.release())
        })
    }

    fn running(&self) -> Answer<'_, Vec<Xid>> {
        Box::pin(async move {
            let mut pooled = self.pools.recovery.get().await?;
            sessions::running(&mut pooled.connection.conn).await.inspect(|_| pooled.release())
        })
    }

    fn end_session<'a>(&'a self, xid: &'a Xid) -> Answer<'a, ()> {
        Box::pin(async move {
            let mut pooled = self.pools.recovery.get().await?;
            sessions::end(&mut pooled.connection, xid).await.map(|()| pooled.release())
        })
    }
}
