//! The creation and end of sessions.

use registry_catalog::{Catalog, Key, Status};
use service_kit::ApiError;
use sim_hooks::{knob, reached};

use super::identity;
use super::rows::{Behavior, Entry, Session};
use super::transaction::Transaction;
use crate::rejection::rejected;

knob! {
    /// With [`BATCH_BYTES_MAX`], keeps the end of a session with many locks below the store's limits on one transaction.
    const BATCH_KEYS_MAX: usize = 256, simulated: 1..=3;
}
const BATCH_BYTES_MAX: usize = 256 << 10;

pub(crate) fn create(txn: &mut Transaction<'_>, session: &Session) -> Result<(), ApiError> {
    let known = &txn.state().catalog;
    let node = identity::node_name(known, &session.node);
    let checks = session.checks.iter().map(|id| identity::check_key(known, &node, id).id).collect();
    let session = &Session { node, checks, ..session.clone() };
    if txn.node(&session.node).is_none() {
        return Err(rejected(format_args!("Missing node registration: there is no node {:?}", session.node)));
    }
    for id in &session.checks {
        match txn.check(&Key::new(&session.node, id)).map(|check| check.status) {
            None => return Err(rejected(format_args!("Missing check '{id}' registration"))),
            Some(Status::Critical) => {
                return Err(rejected(format_args!("Check '{id}' is in critical state")));
            }
            Some(_) => {}
        }
    }
    txn.set_session(&session.id, Some(session));
    Ok(())
}

/// Whether the session's node is registered, and none of its checks is critical or gone.
pub(crate) fn is_healthy(catalog: &Catalog, session: &Session) -> bool {
    let holds = |id: &String| {
        catalog.check(&Key::new(&session.node, id)).is_some_and(|check| check.status != Status::Critical)
    };
    catalog.node(&session.node).is_some() && session.checks.iter().all(holds)
}

/// Releases or deletes a session's locked keys, and deletes the session. Returns false if it has more locks than fit into
/// one transaction: call again after the commit.
pub(crate) fn end(txn: &mut Transaction<'_>, id: &str) -> bool {
    let Some(session) = txn.session(id) else { return true };
    let mut bytes = 0;
    for (count, key) in txn.state().keys_locked_by(id).enumerate() {
        let Some(entry) = txn.entry(key) else { continue };
        bytes += 2 * key.len() + entry.value.value.len();
        if count == BATCH_KEYS_MAX.get() || (count > 0 && bytes > BATCH_BYTES_MAX) {
            reached!("a session ends in several transactions");
            return false;
        }
        let released = Entry { session: None, ..Entry::clone(&entry) };
        txn.set_entry(key, (session.behavior == Behavior::Release).then_some(released));
        if session.lock_delay_ms > 0 {
            txn.set_lock_delay(key, Some(session.lock_delay_ms));
        }
    }
    txn.set_session(id, None);
    true
}
