//! What the statements of an enlisted branch depend on: the server's rights and settings, which an administrator may change at any time.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use transaction_contract::participant::{BranchError, ErrorKind};

use super::connection::Connection;
use super::timeouts::{IDLE_TIMEOUT, milliseconds_of};

/// A table that every database has, that every user may read by default, and that applications do not use.
pub const WITNESS: &str = "information_schema.sql_sizing";
/// Finds it as `c`, in the schema `n`. A cast to `regclass` would need the right to use that schema.
pub const FROM_WITNESS: &str = "FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
                                WHERE nspname = 'information_schema' AND relname = 'sql_sizing'";

/// The right that `SET ROLE` takes, as `pg_has_role` names it. From version 16, a member of a role may lack it, and a user that creates a
/// role becomes such a member.
pub const SET_ROLE_RIGHT: &str =
    "CASE WHEN current_setting('server_version_num')::int < 160000 THEN 'MEMBER' ELSE 'SET' END";

const VALID_FOR: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_millis(500);

pub struct Setup {
    /// The database's name, as an SQL literal.
    pub database: String,
    /// The resource's user, likewise.
    pub user: String,
    /// The right that this user needs to a branch's role, likewise. `None` behind a pooler, where it must be that role.
    pub role_right: Option<String>,
    /// Whether every user may lock [`WITNESS`], and could whenever this was read.
    pub has_witness: bool,
    /// The `idle_in_transaction_session_timeout` of our own sessions; 0 for none. An application's cannot be read in its branch, since
    /// any query rules out `SET TRANSACTION`.
    pub idle_timeout_ms: u64,
    /// The `statement_timeout` of a pooler's sessions; 0 for none. Without a pooler, each application may have its own.
    pub pooled_statement_timeout_ms: Option<u64>,
}

/// The last setup, and when it was asked for.
#[derive(Default)]
pub struct LatestSetup(Mutex<Option<(Instant, Arc<Setup>)>>);

impl Setup {
    /// The names come from the server, since a pooler may have others.
    pub async fn read(connection: &mut Connection) -> Result<Setup, BranchError> {
        let sql = format!(
            "SELECT quote_literal(current_database()), quote_literal(session_user), current_setting('is_superuser'), \
             EXISTS (SELECT {FROM_WITNESS} AND has_schema_privilege('public', n.oid, 'USAGE') \
             AND has_table_privilege('public', c.oid, 'SELECT')), {}, {}, {SET_ROLE_RIGHT}",
            milliseconds_of(IDLE_TIMEOUT),
            milliseconds_of("statement_timeout")
        );
        let [database, user, superuser, witness, idle, statement, right] = connection.wire.row(&sql).await?;
        let can_set_role = !connection.is_behind_pooler || superuser == "on";
        Ok(Setup {
            database,
            user,
            role_right: can_set_role.then(|| format!("'{right}'")),
            has_witness: witness == "t",
            idle_timeout_ms: idle.parse().unwrap_or(0),
            pooled_statement_timeout_ms: statement.parse().ok().filter(|_| connection.is_behind_pooler),
        })
    }

    /// An SQL condition that keeps an application from preparing a branch that would hold its locks for good.
    pub fn can_finish(&self) -> String {
        let Setup { database, user, .. } = self;
        match &self.role_right {
            Some(right) => {
                format!("current_database() = {database} AND pg_has_role({user}, current_user, {right})")
            }
            None => format!("current_database() = {database} AND current_user = {user}"),
        }
    }
}

/// How to raise `max_prepared_transactions`. A standby whose value is lower than the primary's stops replaying.
pub async fn advice_on_slots(connection: &mut Connection, slots: u32) -> Result<String, BranchError> {
    let sql = "SELECT count(*) FROM pg_stat_replication WHERE pid NOT IN \
               (SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'logical' AND active)";
    // A standby that is down or reads the archive does not show, and a hosted server may hide them all.
    let standbys = match connection.wire.row::<1>(sql).await {
        Ok([count]) if count != "0" => format!("its standbys ({count} connected)"),
        Err(error) if error.kind != ErrorKind::Rejected => return Err(error),
        _ => "any standby".to_owned(),
    };
    Ok(format!(
        "run ALTER SYSTEM SET max_prepared_transactions = {slots} and restart PostgreSQL, first on {standbys} and then on the primary, \
         since a standby with a lower value stops replaying"
    ))
}

/// A warning if the user is a member of login roles that it cannot become. Their applications could not prepare a branch.
pub async fn roles_out_of_reach(connection: &mut Connection) -> Result<Option<String>, BranchError> {
    let sql = format!(
        "SELECT quote_ident(rolname), quote_ident(session_user) FROM pg_roles WHERE rolcanlogin \
         AND pg_has_role(session_user, oid, 'MEMBER') AND NOT pg_has_role(session_user, oid, {SET_ROLE_RIGHT}) ORDER BY 1 LIMIT 10"
    );
    let rows = connection.wire.rows::<2>(&sql).await?;
    let Some([_, user]) = rows.first() else { return Ok(None) };
    let roles = Vec::from_iter(rows.iter().map(|[role, _]| role.as_str())).join(", ");
    Ok(Some(format!(
        "the user may not SET ROLE to {roles}, so an application cannot enlist under such a login; \
         if one has to, run GRANT {roles} TO {user} WITH SET TRUE"
    )))
}

impl LatestSetup {
    pub async fn was_read(&self) -> bool {
        self.0.lock().await.is_some()
    }

    /// If the server does not answer soon, the last setup serves: applications may reach a server that the coordinator cannot.
    pub async fn get(
        &self,
        read: impl Future<Output = Result<Setup, BranchError>>,
    ) -> Result<Arc<Setup>, BranchError> {
        let mut last = self.0.lock().await;
        let setup = match last.clone() {
            None => Arc::new(read.await?),
            Some((asked, setup)) if asked.elapsed() < VALID_FOR => return Ok(setup),
            Some((_, old)) => match timeout(WAIT_MAX, read).await {
                // A branch that began without the witness may still run.
                Ok(Ok(new)) => Arc::new(Setup { has_witness: new.has_witness && old.has_witness, ..new }),
                Ok(Err(_)) | Err(_) => old,
            },
        };
        *last = Some((Instant::now(), setup.clone()));
        Ok(setup)
    }
}
