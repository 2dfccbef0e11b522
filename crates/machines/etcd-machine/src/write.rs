//! Puts and deletes: what one revision changes in the engine.

mod delete;

use bytes::Bytes;
use storage::EngineError;

use crate::layout::{
    LATEST, LEASE_KEYS, LEASES, REVISIONS, VALUES, VERSIONS, lease_key, lease_key_key, put_revision_key,
    put_version_key,
};
use crate::range::latest;
use crate::record::{Change, OldPair, Pair, Value};
use crate::store::Store;
use crate::usage::{Charge, version_bytes};
use crate::{
    BranchWrite, Event, EventKind, ImportedChange, KeyValue, KvError, LeaseId, PutRequest, PutResponse,
    Revision, values,
};

/// The changes of one command, all of one revision. No key is changed twice: that is what validation is for.
pub(crate) struct Writer<'s> {
    pub store: &'s mut Store,
    /// The revision before the command.
    pub begin: Revision,
    /// How many keys were changed so far.
    pub changes: u32,
    /// The memory that is left for events. `None` if nobody wants them, or if they have outgrown it.
    pub event_bytes_left: Option<usize>,
    /// What was changed so far, in order.
    events: Vec<Event>,
    /// What the versions are charged that were put, and those that were replaced or deleted (`usage.rs`).
    put_bytes: u64,
    superseded_bytes: u64,
}

/// A refusal, or a failure of the engine.
pub(crate) type Fallible<T> = Result<Result<T, KvError>, EngineError>;

impl<'s> Writer<'s> {
    pub(crate) fn new(store: &'s mut Store, begin: Revision, event_bytes_left: Option<usize>) -> Writer<'s> {
        let events = Vec::with_capacity(usize::from(event_bytes_left.is_some()));
        Writer { store, begin, changes: 0, event_bytes_left, events, put_bytes: 0, superseded_bytes: 0 }
    }

    /// What the command changes in the account of the store's size.
    pub(crate) fn charge(&self) -> Charge {
        Charge::Write {
            revision: self.revision(),
            put_bytes: self.put_bytes,
            superseded_bytes: self.superseded_bytes,
        }
    }

    /// The store revision: one more than at the beginning as soon as something was changed.
    pub(crate) fn revision(&self) -> Revision {
        if self.changes == 0 { self.begin } else { self.next_revision() }
    }

    /// What was changed, if anything was and anybody wants to know.
    pub(crate) fn into_events(self) -> Option<Vec<Event>> {
        Some(self.events).filter(|events| !events.is_empty())
    }

    fn next_revision(&self) -> Revision {
        self.begin.saturating_add(1)
    }

    /// A put outside of a transaction: checks first, then changes.
    pub(crate) fn checked_put(&mut self, request: &PutRequest) -> Fallible<PutResponse> {
        if !lease_exists(self.store, request.lease)? {
            return Ok(Err(KvError::LeaseNotFound));
        }
        let before = latest(self.store, &request.key)?;
        if before.is_none() && (request.ignore_value || request.ignore_lease) {
            return Ok(Err(KvError::KeyNotFound));
        }
        self.put_over(request, before).map(Ok)
    }

    /// A put whose checks have passed.
    pub(crate) fn put(&mut self, request: &PutRequest) -> Result<PutResponse, EngineError> {
        let before = latest(self.store, &request.key)?;
        self.put_over(request, before)
    }

    fn put_over(&mut self, request: &PutRequest, before: Option<Pair>) -> Result<PutResponse, EngineError> {
        let revision = self.next_revision();
        let old = before.as_ref();
        let value = match old.filter(|_| request.ignore_value) {
            Some(old) => values::load(self.store, &request.key, old)?,
            None => request.value.clone(),
        };
        let pair = Pair {
            create_revision: old.map_or(revision, |old| old.create_revision),
            mod_revision: revision,
            version: old.map_or(1, |old| old.version.saturating_add(1)),
            lease: old.filter(|_| request.ignore_lease).map_or(request.lease, |old| old.lease),
            value: Value::Inline(value),
        };
        // The engine may keep the key for long: not as a slice of the whole log entry.
        let key = Bytes::copy_from_slice(&request.key);
        let prev_kv =
            old.filter(|_| request.prev_kv).map(|old| values::key_value(self.store, key.clone(), old));
        let prev_kv = prev_kv.transpose()?;
        self.replace(key, before, pair)?;
        Ok(PutResponse { prev_kv })
    }

    /// Gives a key another pair.
    fn replace(&mut self, key: Bytes, before: Option<Pair>, mut pair: Pair) -> Result<(), EngineError> {
        self.move_lease(&key, before.as_ref().map_or(0, |old| old.lease), pair.lease);
        self.put_bytes += version_bytes(&key, &pair);
        let sub = self.note_change(&key, before.as_ref(), Some(&pair))?;
        self.put_history(EventKind::Put, sub, &key, before);
        if self.store.separates_values
            && let Some((row, value)) = values::separate(&key, &mut pair)
        {
            self.store.put(VALUES, row, value);
        }
        self.store.put(LATEST, key, pair.encode());
        Ok(())
    }

    /// Makes a change as another store made it. Its revision must be the next one.
    pub(crate) fn import(&mut self, ImportedChange { kind, kv }: ImportedChange) -> Result<(), EngineError> {
        let KeyValue { key, create_revision, mod_revision, version, value, lease } = kv;
        let before = latest(self.store, &key)?;
        match kind {
            EventKind::Delete => self.delete(&key, before),
            EventKind::Put => {
                let pair =
                    Pair { create_revision, mod_revision, version, lease, value: Value::Inline(value) };
                self.replace(Bytes::copy_from_slice(&key), before, pair)
            }
        }
    }

    /// Makes one write of a branch that commits.
    pub(crate) fn write_key(&mut self, BranchWrite { key, value }: BranchWrite) -> Result<(), EngineError> {
        if let Some(value) = value {
            self.put(&PutRequest { key, value, ..PutRequest::default() })?;
        } else if let Some(pair) = latest(self.store, &key)? {
            self.delete(&key, Some(pair))?;
        }
        Ok(())
    }

    /// Counts a change and makes its event. `after` is `None` for a deletion. Returns the change's number in the revision.
    fn note_change(
        &mut self,
        key: &Bytes,
        before: Option<&Pair>,
        after: Option<&Pair>,
    ) -> Result<u32, EngineError> {
        let sub = self.changes;
        self.changes = sub.checked_add(1).expect("a command changes fewer than 2^32 keys");
        self.superseded_bytes += before.map_or(0, |pair| version_bytes(key, pair));
        let Some(bytes_left) = self.event_bytes_left else { return Ok(sub) };
        // The size of the entry bounds the new value, and an old one of that size.
        let value_len = |pair: Option<&Pair>| pair.map_or(0, |pair| pair.value.len());
        let bytes = size_of::<Event>() + key.len() + value_len(before).saturating_sub(value_len(after));
        self.event_bytes_left = bytes_left.checked_sub(bytes);
        if self.event_bytes_left.is_none() {
            self.events = Vec::new();
            return Ok(sub);
        }
        let read = |pair| values::key_value(self.store, key.clone(), pair);
        let (kind, kv) = match after {
            Some(pair) => (EventKind::Put, read(pair)?),
            None => (
                EventKind::Delete,
                KeyValue { key: key.clone(), mod_revision: self.next_revision(), ..KeyValue::default() },
            ),
        };
        let prev_kv = before.map(read).transpose()?;
        self.events.push(Event { kind, kv, prev_kv });
        Ok(sub)
    }

    /// The change goes to `REVISIONS`, and the pair before it to `VERSIONS`.
    fn put_history(&mut self, kind: EventKind, sub: u32, key: &[u8], before: Option<Pair>) {
        let revision = self.next_revision();
        let previous = before.as_ref().map_or(0, |pair| pair.mod_revision);
        self.store.put_history(
            REVISIONS,
            |out| put_revision_key(out, revision, sub),
            |out| Change::encode_to(kind, previous, key, out),
        );
        if let Some(pair) = before {
            let old = OldPair { superseded: revision, pair };
            self.store.put_history(
                VERSIONS,
                |out| put_version_key(out, key, previous),
                |out| old.encode_to(out),
            );
        }
    }

    fn move_lease(&mut self, key: &[u8], from: LeaseId, to: LeaseId) {
        if from == to {
            return;
        }
        if from != 0 {
            self.store.remove(LEASE_KEYS, lease_key_key(from, key));
        }
        if to != 0 {
            self.store.put(LEASE_KEYS, lease_key_key(to, key), Bytes::new());
        }
    }
}

/// Whether a put may name this lease: it exists, or is 0, "none".
pub(crate) fn lease_exists(store: &Store, id: LeaseId) -> Result<bool, EngineError> {
    Ok(id == 0 || store.get(LEASES, &lease_key(id))?.is_some())
}
