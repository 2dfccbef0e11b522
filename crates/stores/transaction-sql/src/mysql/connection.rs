//! One connection to MySQL or MariaDB.

use std::net::SocketAddr;
use std::sync::Arc;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error, OptsBuilder, Params};
use transaction_contract::participant::{Answer, BranchError, ErrorKind};

use super::binding::Bound;
use super::cells::{cell, type_name};
use super::flavor::Flavor;
use super::login;
use crate::Endpoint;
use crate::pool::Session;
use crate::rounding::{Catalog, Scale, ScaleCache, Scales};
use crate::rows::{MESSAGE_BYTES_MAX, Rows, too_large};
use crate::statement::starts_with;
use crate::tokens::Dialect;

const CACHED_STATEMENTS_MAX: usize = 64;

const SNAPSHOT_CONFLICT: u16 = 1020;
const SERVER_SHUTDOWN: u16 = 1053;
pub const LOCK_WAIT_TIMEOUT: u16 = 1205;
const DEADLOCK: u16 = 1213;
const OPTION_PREVENTS_STATEMENT: u16 = 1290;
const QUERY_INTERRUPTED: u16 = 1317;
const XAER_RMFAIL: u16 = 1399;
const XA_RBDEADLOCK: u16 = 1614;
const READ_ONLY_MODE: u16 = 1836;
const CONNECTION_KILLED: u16 = 1927;
pub const LOCK_NOWAIT: u16 = 3572;

/// An open connection.
pub struct Connection {
    pub conn: Conn,
    pub flavor: Flavor,
    /// Until it has, its server may have restarted unnoticed.
    pub has_swept: bool,
    /// Whether its isolation level is ours, and not the server's default.
    has_own_isolation: bool,
    /// What the server runs at each login. A reset undoes its settings.
    init_connect: String,
    scales: ScaleCache,
}

impl Connection {
    /// Whether a reset can make the session as it was when it was opened.
    pub fn is_reusable(&self) -> bool {
        self.init_connect.trim().is_empty() || self.has_initial_settings()
    }

    /// Returns whether the session is now as it was when it was opened.
    pub async fn reset(&mut self) -> Result<bool, BranchError> {
        let is_reset = self.is_reusable() && self.conn.reset().await.map_err(failure)?;
        if is_reset {
            self.apply_initial_settings().await?;
        }
        Ok(is_reset)
    }

    /// Under a default of READ UNCOMMITTED, the marker of a running branch would look committed. Only connections for recovery call
    /// this, and no reset undoes it there. READ COMMITTED would not work with a binary log of statements.
    pub async fn hide_uncommitted_rows(&mut self) -> Result<(), BranchError> {
        if !self.has_own_isolation {
            self.conn
                .query_drop("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
                .await
                .map_err(failure)?;
            self.has_own_isolation = true;
        }
        Ok(())
    }

    fn has_initial_settings(&self) -> bool {
        starts_with(&self.init_connect, &["SET"])
            && self.init_connect.split(';').all(|part| part.trim().is_empty() || starts_with(part, &["SET"]))
    }

    /// Also for a new session, because the server skips `init_connect` for administrators.
    async fn apply_initial_settings(&mut self) -> Result<(), BranchError> {
        if self.has_initial_settings() {
            let settings = self.init_connect.trim().trim_end_matches(';');
            self.conn.query_drop(format!("{settings}\n; SET autocommit = 1")).await.map_err(failure)?;
        }
        Ok(())
    }

    /// Runs `preamble`, which is ours, and then a client's statement. Returns its rows, and how many it affected.
    pub async fn run(&mut self, preamble: Option<String>, bound: Bound) -> Result<(Rows, u64), BranchError> {
        // This saves two round trips. It is not for rows, because the text protocol rounds FLOAT columns.
        if self.flavor == Flavor::Mariadb && bound.is_plain_write {
            let preamble = preamble.map(|sql| sql + "; ").unwrap_or_default();
            self.conn.query_drop(preamble + &bound.immediate()).await.map_err(failure)?;
            return Ok((Rows::default(), self.conn.affected_rows()));
        }
        if let Some(preamble) = preamble {
            self.conn.query_drop(preamble).await.map_err(failure)?;
        }
        let params = if bound.values.is_empty() { Params::Empty } else { Params::Positional(bound.values) };
        let mut result = self.conn.exec_iter(bound.sql.as_str(), params).await.map_err(failure)?;
        let affected = result.affected_rows();
        let mut rows = Rows::new(
            result.columns_ref().iter().map(|column| (column.name_str().into(), type_name(column).into())),
        );
        while let Some(row) = result.next().await.map_err(failure)? {
            let columns = row.columns();
            rows.push(row.unwrap().into_iter().zip(&*columns).map(|(value, column)| cell(value, column)))?;
        }
        // A procedure may produce more results, or fail after its first.
        result.drop_result().await.map_err(failure)?;
        Ok((rows, affected))
    }
}

impl Session for Connection {
    fn open<'a>(
        endpoint: &'a Arc<Endpoint>,
        name: &'a str,
        addresses: &'a [SocketAddr],
    ) -> Answer<'a, Connection> {
        Box::pin(async move {
            let address = &endpoint.address;
            let options = OptsBuilder::default()
                .ip_or_hostname(name)
                .resolved_ips(Some(addresses.iter().map(SocketAddr::ip).collect::<Vec<_>>()))
                .tcp_port(addresses.first().map_or(0, SocketAddr::port))
                // Otherwise the driver moves to a Unix socket that the server names.
                .prefer_socket(false)
                .user(Some(&address.user))
                .pass(address.password.as_ref().map(|password| password.expose()))
                .db_name(Some(&address.database))
                // Counts matched rows, as PostgreSQL does, and not only those whose values differ.
                .client_found_rows(true)
                .max_allowed_packet(Some(MESSAGE_BYTES_MAX))
                .stmt_cache_size(CACHED_STATEMENTS_MAX);
            let mut conn = tokio::select! {
                biased;
                conn = login::connect(endpoint, options.clone()) => conn?,
                Some(other) = answering_instead(addresses) => {
                    login::connect(endpoint, options.resolved_ips(Some(vec![other.ip()]))).await?
                }
            };
            conn.query_drop("SET autocommit = 1").await.map_err(failure)?;
            let about = conn
                .query_first("SELECT VERSION() LIKE '%MariaDB%', COALESCE(@@global.init_connect, '')")
                .await
                .map_err(failure)?;
            let (is_mariadb, init_connect): (bool, String) = about.unwrap_or_default();
            let mut connection = Connection {
                conn,
                flavor: if is_mariadb { Flavor::Mariadb } else { Flavor::Mysql },
                has_swept: false,
                has_own_isolation: false,
                init_connect,
                scales: ScaleCache::new(),
            };
            connection.apply_initial_settings().await?;
            Ok(connection)
        })
    }

    fn is_writable(&mut self) -> Answer<'_, bool> {
        let sql = "SELECT CONCAT(@@read_only) IN ('0', 'OFF') AND NOT @@innodb_read_only";
        Box::pin(async move { Ok(self.conn.query_first(sql).await.map_err(failure)? == Some(true)) })
    }
}

/// The address that answers, if the first does not. The driver takes no open socket, and would wait for minutes on a silent address.
/// MySQL counts a probe as an aborted connection, so only a slow login leads to one.
async fn answering_instead(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    let [first, _, ..] = addresses else { return None };
    tokio::time::sleep(dial::QUICK_TIMEOUT).await;
    // If the probe fails, the driver's own attempt reports why.
    let answering = dial::connect_any(addresses).await.and_then(|probe| probe.peer_addr());
    answering.ok().filter(|address| address != first)
}

impl Catalog for Connection {
    const DIALECT: Dialect = Dialect::Mysql;

    fn scales<'a>(&'a mut self, table: &'a str) -> Answer<'a, Scales> {
        Box::pin(async move {
            let statement = match self.conn.prep(format!("SELECT * FROM {table}")).await {
                Err(Error::Server(_)) => return Ok(Scales::new()),
                statement => statement.map_err(failure)?,
            };
            let scale = |column: &mysql_async::Column| match type_name(column) {
                "bigint" | "decimal" => Some(Scale::Fixed(column.decimals().into())),
                "real" => Some(Scale::Real),
                "double" => Some(Scale::Double),
                "timestamp" => Some(Scale::Timestamp),
                _ => None,
            };
            let scales =
                statement.columns().iter().map(|column| (column.name_str().into(), scale(column))).collect();
            self.conn.close(statement).await.map_err(failure)?;
            Ok(scales)
        })
    }

    fn cache(&mut self) -> &mut ScaleCache {
        &mut self.scales
    }
}

/// The server's error number, if the server answered.
pub fn code(error: &Error) -> Option<u16> {
    match error {
        Error::Server(error) => Some(error.code),
        _ => None,
    }
}

/// Classifies an error of the driver.
pub fn failure(error: Error) -> BranchError {
    let server = match error {
        Error::Server(server) => server,
        Error::Io(cause) if cause.to_string().contains("max_allowed_packet") => return too_large(),
        Error::Io(cause) => return BranchError::unavailable(cause),
        Error::Driver(DriverError::ConnectionClosed) => return BranchError::unavailable(error),
        other => return BranchError::new(ErrorKind::Rejected, other),
    };
    let kind = match server.code {
        LOCK_WAIT_TIMEOUT | LOCK_NOWAIT | SNAPSHOT_CONFLICT | DEADLOCK | XA_RBDEADLOCK => ErrorKind::Conflict,
        SERVER_SHUTDOWN | QUERY_INTERRUPTED | CONNECTION_KILLED | READ_ONLY_MODE => ErrorKind::Unavailable,
        OPTION_PREVENTS_STATEMENT if server.message.contains("read-only") => ErrorKind::Unavailable,
        _ => ErrorKind::Rejected,
    };
    let message = match server.code {
        XAER_RMFAIL => "a statement that commits implicitly, such as DDL, cannot run in a branch",
        _ => &server.message,
    };
    let error = BranchError::new(kind, format_args!("{message} (error {})", server.code));
    BranchError { sqlstate: Some(server.state), ..error }
}
