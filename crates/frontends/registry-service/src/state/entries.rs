//! Changes of Consul's KV store. Locks are advisory: they restrict only who may acquire and release.

use etcd_machine::Revision;
use service_kit::ApiError;

use super::rows::Entry;
use super::transaction::Transaction;
use crate::rejection::rejected;

/// What a client writes to a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    /// In base64.
    pub value: String,
    pub flags: u64,
}

/// Writes a key, leaving its lock as it is.
pub(crate) fn set(txn: &mut Transaction<'_>, key: &str, content: &Content) {
    change(txn, key, content, |_| {});
}

/// The same as a transaction's only operation. It does not conflict with other plain writes of the key.
pub(crate) fn overwrite(txn: &mut Transaction<'_>, key: &str, content: &Content) {
    let exists = txn.entry(key).is_some();
    set(txn, key, content);
    if exists {
        txn.depend_on_lock_only(key);
    }
}

/// Whether a key was last written at `index`; for 0, whether it is missing.
pub(crate) fn has_index(txn: &mut Transaction<'_>, key: &str, index: Revision) -> bool {
    txn.entry(key).map_or(index == 0, |entry| index != 0 && entry.mod_revision == index)
}

pub(crate) fn is_held_by(txn: &mut Transaction<'_>, key: &str, session: &str) -> bool {
    txn.entry(key).is_some_and(|entry| entry.session.as_deref() == Some(session))
}

pub(crate) fn delete(txn: &mut Transaction<'_>, key: &str) {
    if txn.entry(key).is_some() {
        txn.set_entry(key, None);
    }
}

/// Deletes a key if it was last written at `index`. Returns whether it is gone.
pub(crate) fn delete_at_index(txn: &mut Transaction<'_>, key: &str, index: Revision) -> bool {
    let may_delete = txn.entry(key).is_none() || has_index(txn, key, index);
    if may_delete {
        delete(txn, key);
    }
    may_delete
}

/// Locks and writes a key. Returns false if another session holds it or its lock delay is running.
pub(crate) fn acquire(
    txn: &mut Transaction<'_>,
    key: &str,
    content: &Content,
    id: &str,
) -> Result<bool, ApiError> {
    if id.is_empty() {
        return Err(rejected("missing session"));
    }
    txn.living_session(id).ok_or_else(|| rejected(format_args!("invalid session {id:?}")))?;
    if is_held_by(txn, key, id) {
        set(txn, key, content);
        return Ok(true);
    }
    if txn.entry(key).is_some_and(|entry| entry.session.is_some()) || txn.lock_delay(key).is_some() {
        return Ok(false);
    }
    // This write invalidates a concurrent end of the session, which would not know of the new lock.
    txn.renew_session(id);
    change(txn, key, content, |entry| {
        entry.session = Some(id.to_owned());
        entry.lock_index += 1;
    });
    Ok(true)
}

/// Unlocks and writes a key. Returns false if the session does not hold it.
pub(crate) fn release(txn: &mut Transaction<'_>, key: &str, content: &Content, session: &str) -> bool {
    let is_holder = is_held_by(txn, key, session);
    if is_holder {
        change(txn, key, content, |entry| entry.session = None);
    }
    is_holder
}

/// As in Consul, a write that changes nothing leaves the key's index alone.
fn change(txn: &mut Transaction<'_>, key: &str, content: &Content, change_lock: impl FnOnce(&mut Entry)) {
    let old = txn.entry(key);
    let mut entry = Entry {
        value: content.value.clone(),
        flags: content.flags,
        lock_index: old.as_ref().map_or(0, |old| old.lock_index),
        session: old.as_ref().and_then(|old| old.session.clone()),
    };
    change_lock(&mut entry);
    if old.as_deref() != Some(&entry) {
        txn.set_entry(key, Some(entry));
    }
}
