//! Stores the session table, a row for each session.

use state_machine::Sessions;
use storage::EngineError;
use types::{buggify, planted};

use crate::layout::{SESSIONS, parse_session_key, session_key, undecodable};
use crate::store::Store;

/// Reads the table.
pub(crate) fn load(store: &Store) -> Result<Sessions, EngineError> {
    let mut sessions = Sessions::default();
    for row in store.scan_all(SESSIONS) {
        let (key, value) = row?;
        sessions.insert_row(parse_session_key(&key)?, value).map_err(|_| undecodable("session"))?;
    }
    Ok(sessions)
}

/// Stages every change since the last commit.
pub(crate) fn write(sessions: &Sessions, store: &mut Store) {
    let writes_all = buggify!(store.buggify, "kv.sessions.writes_all");
    planted!(SessionsNotKept in store.bugs => return);
    if writes_all {
        sessions.rows().for_each(|(id, row)| store.put(SESSIONS, session_key(id), row));
    }
    for id in sessions.changed() {
        match sessions.row(id) {
            Some(row) => store.put(SESSIONS, session_key(id), row),
            None => store.remove(SESSIONS, session_key(id)),
        }
    }
}
