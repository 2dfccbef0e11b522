//! The schema `althing`, which holds the marker table apart from the application's tables, and the routines that write to it.
//!
//! The routines that insert run with their owner's rights, so an application's user needs no privilege on the table. A branch's marker
//! comes with an advisory lock, by which others can tell that a prepared branch has one. A read-only branch gets neither.
//!
//! An application that votes ends its branch with one call. All checks are inside the function, so a session plans them once:
//!
//! ```text
//!   vote:  is this the transaction that was begun? ─▶ run deferred triggers ─▶ leave any SET ROLE ─▶ take the gate
//!          ─▶ can the coordinator finish it? ─▶ add_rows ─▶ return the vote
//! ```
//!
//! 0.8.0 adds its own functions, `settle` and `seal`, when it needs them. They are left alone.

use transaction_contract::participant::{BranchError, ErrorKind};
use transaction_contract::xid::QUALIFIER_PREFIX;

use super::markers::OWN_SETTINGS;
use super::setup::{FROM_WITNESS, SET_ROLE_RIGHT};
use super::wire::Wire;
use super::{BRANCH_SETTING, NOT_BEGUN};

/// The error of an enlisted branch that would hold its locks for good.
pub const CANNOT_FINISH: &str = "Althing could not finish this branch: the resource has another server or database, or a user that may not SET ROLE to this role";

const CREATE_TABLE: &str = "CREATE SCHEMA IF NOT EXISTS althing; \
     CREATE TABLE IF NOT EXISTS althing.branches (xid text COLLATE \"C\" PRIMARY KEY)";
const GRANT_USAGE: &str = "GRANT USAGE ON SCHEMA althing TO PUBLIC";
const TRIAL_MARKER: &str = "CALL althing.mark('trial', true)";

/// Each login that is tried costs a round trip, and all checks of a resource share one time-out.
const TRIED_LOGINS_MAX: usize = 20;

/// What to do first, if creating the table would stop logical replication. A subscriber fails at the first row of a table that it lacks,
/// and its slot then keeps the server's log.
pub async fn harm_to_subscribers(wire: &mut Wire) -> Result<Option<String>, BranchError> {
    let sql = "SELECT quote_ident(pubname) FROM pg_publication WHERE puballtables AND current_setting('wal_level') = 'logical' \
               AND NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'althing' AND tablename = 'branches') ORDER BY 1 LIMIT 1";
    Ok(wire.rows::<1>(sql).await?.pop().map(|[publication]| {
        format!(
            "the publication {publication} covers all tables, so Althing's table would stop its subscribers; \
             run {CREATE_TABLE} at each subscriber, and then `althing resource add` with --subscribers-ready"
        )
    }))
}

/// Creates the table if need be, and tries the privileges that it takes. Returns why it cannot be used, if the server refuses.
pub async fn install(wire: &mut Wire) -> Result<Option<BranchError>, BranchError> {
    let trial = format!(
        "BEGIN; {TRIAL_MARKER}; INSERT INTO althing.branches VALUES (''); DELETE FROM althing.branches WHERE xid = ''; ROLLBACK"
    );
    if try_transaction(wire, &trial).await?.is_none() {
        return Ok(None);
    }
    try_transaction(wire, &format!("BEGIN; {}; COMMIT; {trial}", create_statements())).await
}

/// Adds what an earlier release, or a dump without privileges, has left out of the schema. Returns whether applications can call `vote`.
pub async fn complete(wire: &mut Wire) -> Result<bool, BranchError> {
    let sql = "SELECT nspacl IS NULL, (SELECT count(*) FROM pg_proc WHERE pronamespace = n.oid AND proname IN ('vote', 'add_rows')) \
               FROM pg_namespace n WHERE nspname = 'althing'";
    let Some([has_no_acl, functions]) = wire.rows::<2>(sql).await?.pop() else { return Ok(false) };
    // A `REVOKE` leaves a list of privileges behind, so an administrator's choice is not undone.
    if has_no_acl == "t"
        && let Some(error) =
            try_transaction(wire, &format!("BEGIN; {OWN_SETTINGS}; {GRANT_USAGE}; COMMIT")).await?
    {
        tracing::warn!("cannot let applications use the schema althing: {error}");
    }
    if functions == "2" {
        return Ok(true);
    }
    let refusal =
        try_transaction(wire, &format!("BEGIN; {OWN_SETTINGS}; {}; COMMIT", create_functions())).await?;
    if let Some(error) = &refusal {
        tracing::info!(
            "enlisted branches take more statements, since the schema althing cannot be extended: {error}"
        );
    }
    Ok(refusal.is_none())
}

/// Writes a marker under each login whose branches the resource's user could finish. Returns a warning if any of them cannot.
pub async fn rehearse_as_applications(wire: &mut Wire) -> Result<Option<String>, BranchError> {
    let sql = format!(
        "SELECT quote_ident(rolname) FROM pg_roles WHERE rolcanlogin AND rolname <> session_user \
         AND pg_has_role(session_user, oid, {SET_ROLE_RIGHT}) AND has_database_privilege(oid, current_database(), 'CONNECT') \
         ORDER BY 1 LIMIT {TRIED_LOGINS_MAX}"
    );
    let mut refused = Vec::new();
    let mut first_error = None;
    for [role] in wire.rows::<1>(&sql).await? {
        let trial = format!("BEGIN; SET LOCAL ROLE {role}; {TRIAL_MARKER}; ROLLBACK");
        if let Some(error) = try_transaction(wire, &trial).await? {
            refused.push(role);
            first_error.get_or_insert(error);
        }
    }
    let roles = refused.join(", ");
    Ok(first_error.map(|error| {
        format!(
            "an application cannot enlist as {roles}: {error}; if one has to, run GRANT USAGE ON SCHEMA althing TO {roles}; \
             GRANT EXECUTE ON ALL ROUTINES IN SCHEMA althing TO {roles}"
        )
    }))
}

pub fn create_statements() -> String {
    format!(
        "{OWN_SETTINGS}; {CREATE_TABLE}; {GRANT_USAGE}; \
         CREATE OR REPLACE PROCEDURE althing.mark(branch text, can_finish bool) LANGUAGE plpgsql SECURITY DEFINER \
         SET search_path = pg_catalog, pg_temp AS $$ BEGIN \
         IF NOT can_finish THEN RAISE '{CANNOT_FINISH}'; \
         ELSIF NOT current_setting('transaction_read_only')::bool THEN \
         INSERT INTO althing.branches SELECT branch FROM pg_advisory_xact_lock(hashtextextended(branch, 0)); \
         END IF; END $$; GRANT EXECUTE ON PROCEDURE althing.mark TO PUBLIC; {}",
        create_functions()
    )
}

/// `add_rows` has its owner's rights, and no `SET search_path`, which would have each call look its names up again. That is safe only
/// while it has no operator, and no name without a schema.
///
/// In `vote`, a branch shows by its setting or by the session's name. One that has been renamed still holds its lock on the witness.
/// `started` is the server's start, which tells it from a copy. The last check judges the role that will own the prepared branch.
///
/// PostgreSQL builds each expression anew in every transaction, and again for `add_rows`. So one
/// expression recognises a branch without a key under the resource's own login, which may insert its marker itself.
fn create_functions() -> String {
    let qualifier = "split_part(branch, ':', 1)";
    // A function that returns `void` does not return NULL.
    let takes_gate = format!("pg_advisory_xact_lock(hashtextextended({qualifier}, 0)) IS NOT NULL");
    let takes_marker_lock = "pg_advisory_xact_lock(hashtextextended(branch, 0)) IS NOT NULL";
    let is_right_place = "current_database() = db AND pg_postmaster_start_time() = started";
    let is_read_only = "current_setting('transaction_read_only') = 'on'";
    format!(
        "CREATE OR REPLACE FUNCTION althing.add_rows(texts text[]) RETURNS bool LANGUAGE plpgsql SECURITY DEFINER AS $$ \
         DECLARE one pg_catalog.text; BEGIN \
         FOREACH one IN ARRAY texts LOOP INSERT INTO althing.branches VALUES (one); END LOOP; RETURN true; END $$; \
         CREATE OR REPLACE FUNCTION althing.vote(branch text, keys text[], db name, coordinator name, role_right text, started timestamptz) \
         RETURNS text LANGUAGE plpgsql AS $$ BEGIN \
         IF current_setting('application_name') <> {qualifier} THEN \
         IF current_setting('{BRANCH_SETTING}', true) IS DISTINCT FROM branch AND (current_setting('application_name') LIKE '{QUALIFIER_PREFIX}%' \
         OR NOT EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND relation = (SELECT c.oid {FROM_WITNESS}))) \
         THEN RAISE '{NOT_BEGUN}'; END IF; END IF; \
         SET CONSTRAINTS ALL IMMEDIATE; \
         IF keys IS NULL AND current_user = coordinator AND session_user = coordinator AND {takes_gate} AND {is_right_place} \
         AND NOT {is_read_only} AND {takes_marker_lock} \
         THEN INSERT INTO althing.branches VALUES (branch); \
         ELSE \
         IF current_user <> session_user THEN SET LOCAL role TO DEFAULT; END IF; \
         IF ({takes_gate} AND {is_right_place} AND (current_user = coordinator OR pg_has_role(coordinator, current_user, role_right))) \
         IS NOT TRUE THEN RAISE '{CANNOT_FINISH}'; \
         ELSIF {is_read_only} OR NOT ({takes_marker_lock} AND althing.add_rows(branch || keys)) THEN RETURN NULL; END IF; \
         END IF; \
         RETURN concat({qualifier}, '/', pg_current_xact_id()); END $$; \
         GRANT EXECUTE ON FUNCTION althing.add_rows, althing.vote TO PUBLIC"
    )
}

/// Runs statements that begin and end a transaction. Returns the server's refusal, if there is one.
async fn try_transaction(wire: &mut Wire, sql: &str) -> Result<Option<BranchError>, BranchError> {
    match wire.execute(sql).await {
        Ok(()) => Ok(None),
        Err(error) if error.kind == ErrorKind::Rejected => {
            wire.execute("ROLLBACK").await.map(|()| Some(error))
        }
        Err(error) => Err(error),
    }
}
