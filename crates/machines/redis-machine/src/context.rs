//! What a command that writes can do.

use std::collections::VecDeque;

use bytes::Bytes;
use state_machine::{EntryContext, Feature};

use crate::clients::Topic;
use crate::error::{Error, Result};
use crate::eviction::EvictionBudget;
use crate::garbage::Garbage;
use crate::glob::matches_once;
use crate::long_script::Tracker;
use crate::lua::Engine;
use crate::outbox::Outbox;
use crate::replication::Recorder;
use crate::request::{ClientId, DbKey, EventKind};
use crate::settings::Policy;
use crate::spec::Table;
use crate::state::State;
use crate::store::{Blob, Database, Entry, Kind, Measure, Name, Value};
use crate::view::{Caller, View};
use crate::{growth, legacy, usage};

/// The class of a keyspace event, as its letter in `notify-keyspace-events`.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(crate) enum Class {
    Generic = b'g',
    String = b'$',
    List = b'l',
    Set = b's',
    Hash = b'h',
    SortedSet = b'z',
    Stream = b't',
    Expired = b'x',
    Evicted = b'e',
    New = b'n',
    Miss = b'm',
}

/// What commands leave for the machine to do after them.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) outbox: Outbox,
    pub(crate) script: Tracker,
    pub(crate) garbage: Garbage,
    pub(crate) recorder: Recorder,
    pub(crate) evictions: EvictionBudget,
    /// Keys that changed while clients wait for them.
    pub(crate) ready: VecDeque<DbKey>,
    /// Whether a front-end tracks keys for its clients' caches.
    pub(crate) reports_changes: bool,
    /// Room for replies that nobody waits for. It is empty between requests.
    pub(crate) unread_replies: Vec<u8>,
    /// Keys whose values were lent out for editing, and their sizes before.
    edited: Vec<(Name, Measure)>,
}

pub(crate) struct Context<'a> {
    pub(crate) at: &'a EntryContext,
    pub(crate) state: &'a mut State,
    pub(crate) caller: Caller<'a>,
    pub(crate) effects: &'a mut Effects,
    pub(crate) engine: &'a mut Engine,
    pub(crate) table: &'static Table,
}

impl Context<'_> {
    pub(crate) fn now_ms(&self) -> i64 {
        self.state.now_ms
    }

    /// The time that commands record, as of a use or a delivery. It goes on while a shard follows another server.
    pub(crate) fn clock_ms(&self) -> i64 {
        if self.state.keeps_every_key() { self.at.wall.0 } else { self.state.now_ms }
    }

    pub(crate) fn view(&self) -> View<'_> {
        View { state: self.state, caller: &self.caller, now_ms: self.state.now_ms }
    }

    /// Followers do not learn of a change that is made through this, unless the caller replicates it.
    pub(crate) fn database(&mut self) -> &mut Database {
        &mut self.state.databases[usize::from(self.caller.db)]
    }

    /// Runs `work` with another database selected.
    pub(crate) fn in_database<T>(&mut self, db: u8, work: impl FnOnce(&mut Self) -> T) -> T {
        let selected = std::mem::replace(&mut self.caller.db, db);
        let result = work(self);
        self.caller.db = selected;
        result
    }

    pub(crate) fn entry(&self, key: &[u8]) -> Option<&Entry> {
        self.view().database().get(key).filter(|entry| !entry.is_expired(self.now_ms()))
    }

    pub(crate) fn get<T: Kind>(&self, key: &[u8]) -> Result<Option<&T>> {
        self.entry(key).map(|entry| T::of(&entry.value).ok_or(Error::WRONG_TYPE)).transpose()
    }

    /// Lends out a key's value for editing, until [`settle`](Self::settle). Report a change with [`changed`](Self::changed).
    pub(crate) fn edit<T: Kind>(&mut self, key: &[u8]) -> Result<Option<&mut T>> {
        let clock_ms = self.clock_ms();
        let Some(entry) = self.state.databases[usize::from(self.caller.db)].get_mut(key) else {
            return Ok(None);
        };
        if !self.effects.edited.iter().any(|(name, _)| **name == *key) {
            self.effects.edited.push((Name::new(key), entry.measure(key)));
        }
        entry.usage =
            usage::after_use(entry.usage, &self.state.settings, clock_ms, self.caller.rng.get_mut());
        let value = T::of_mut(&mut entry.value).ok_or(Error::WRONG_TYPE)?;
        self.effects.recorder.touch(self.caller.db, key);
        Ok(Some(value))
    }

    /// Like [`edit`](Self::edit), but creates an empty value if there is none.
    pub(crate) fn edit_or_create<T: Kind>(&mut self, key: &[u8]) -> Result<&mut T> {
        if self.entry(key).is_none() {
            self.put(key, T::default().into_value(), None);
        }
        self.edit(key)?.ok_or(Error::NO_SUCH_KEY)
    }

    /// Computes a key's string from its old one. It does what [`get`](Self::get) and [`edit_or_create`](Self::edit_or_create) would, in one lookup.
    pub(crate) fn update_string(
        &mut self,
        key: &[u8],
        update: impl FnOnce(Option<&Blob>) -> Result<Blob>,
    ) -> Result {
        self.settle();
        let clock_ms = self.clock_ms();
        let State { databases, settings, now_ms, .. } = &mut *self.state;
        let (database, rng) = (&mut databases[usize::from(self.caller.db)], self.caller.rng.get_mut());
        let Some(entry) = database.get_mut(key).filter(|entry| !entry.is_expired(*now_ms)) else {
            self.put(key, Value::String(update(None)?), None);
            self.touch(key);
            return Ok(());
        };
        let before = entry.measure(key);
        entry.value = Value::String(update(Some(Blob::of(&entry.value).ok_or(Error::WRONG_TYPE)?))?);
        entry.usage = usage::after_use(entry.usage, settings, clock_ms, rng);
        let after = entry.measure(key);
        database.resized(key, before, after);
        self.effects.recorder.touch(self.caller.db, key);
        Ok(())
    }

    /// Accounts for the values that were edited, and removes the collections that became empty.
    pub(crate) fn settle(&mut self) {
        while let Some((key, old_size)) = self.effects.edited.pop() {
            let (now_ms, database) = (self.now_ms(), self.database());
            let Some(entry) = database.get(&key) else { continue };
            let is_vacant = entry.value.is_vacant() || entry.has_only_expired_fields(now_ms);
            database.resized(&key, old_size, entry.measure(&key));
            if is_vacant && let Some(entry) = database.remove(&key) {
                self.effects.garbage.add_entry(entry);
                self.notify(Class::Generic, "del", &key);
            }
        }
    }

    /// Sets a key's value and expiry time. If the key exists, that counts as a use of it.
    pub(crate) fn put(&mut self, key: &[u8], value: Value, expires_ms: Option<i64>) {
        let usage = match self.at.has(Feature::OverwriteKeepsFrequency) {
            true => self.usage_after_overwrite(key),
            false => legacy::usage_after_overwrite(self.state),
        };
        self.insert(key, Entry::new(value, expires_ms, usage));
    }

    /// As [`put`](Self::put), for a key that takes the place of any other with its name.
    pub(crate) fn put_new(&mut self, key: &[u8], value: Value, expires_ms: Option<i64>) {
        self.insert(
            key,
            Entry::new(value, expires_ms, usage::of_new_key(&self.state.settings, self.clock_ms())),
        );
    }

    /// Only LFU remembers more than the last use, so only it pays for the lookup.
    fn usage_after_overwrite(&mut self, key: &[u8]) -> u32 {
        let (settings, now_ms) = (&self.state.settings, self.clock_ms());
        let old = if settings.policy == Policy::Lfu { self.entry(key) } else { None };
        match old.map(|entry| entry.usage) {
            Some(old) => usage::after_use(old, settings, now_ms, self.caller.rng.get_mut()),
            None => usage::of_new_key(settings, now_ms),
        }
    }

    fn insert(&mut self, key: &[u8], entry: Entry) {
        self.settle();
        self.effects.recorder.touch(self.caller.db, key);
        match self.database().insert(key, entry) {
            Some(old) => self.effects.garbage.add_entry(old),
            None => self.notify(Class::New, "new", key),
        }
    }

    /// Stores a command's result, or deletes `key` if the result is empty.
    pub(crate) fn store(&mut self, key: &[u8], value: Value, class: Class, event: &str) -> Result {
        if value.is_vacant() {
            self.delete(key);
        } else {
            growth::check_result(self, key, &value)?;
            self.put(key, value, None);
            self.changed(key, class, event);
        }
        Ok(())
    }

    /// Removes a key without reporting it.
    pub(crate) fn take(&mut self, key: &[u8]) -> Option<Entry> {
        self.settle();
        self.database().remove(key).inspect(|_| self.effects.recorder.touch(self.caller.db, key))
    }

    /// As [`take`](Self::take), for a value that is not needed. Returns whether the key existed.
    pub(crate) fn discard(&mut self, key: &[u8]) -> bool {
        self.take(key).map(|entry| self.effects.garbage.add_entry(entry)).is_some()
    }

    /// Removes a key, and returns whether it existed.
    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        let existed = self.discard(key);
        if existed {
            self.changed(key, Class::Generic, "del");
        }
        existed
    }

    /// Sets the expiry time of a key, if it exists. A time in the past deletes it.
    pub(crate) fn expire_at(&mut self, key: &[u8], time_ms: i64) {
        if time_ms <= self.now_ms() {
            self.delete(key);
        } else if self.entry(key).is_some() {
            self.set_expiry(key, Some(time_ms));
            self.changed(key, Class::Generic, "expire");
        }
    }

    /// Removes a key's expiry time, and returns whether it had one.
    pub(crate) fn persist(&mut self, key: &[u8]) -> bool {
        let had_expiry = self.entry(key).and_then(Entry::expires_ms).is_some();
        if had_expiry {
            self.set_expiry(key, None);
            self.changed(key, Class::Generic, "persist");
        }
        had_expiry
    }

    fn set_expiry(&mut self, key: &[u8], expires_ms: Option<i64>) {
        self.database().set_expiry(key, expires_ms);
        self.effects.recorder.touch(self.caller.db, key);
    }

    /// Counts as a use of `key` for eviction.
    pub(crate) fn touch(&mut self, key: &[u8]) {
        let clock_ms = self.clock_ms();
        if let Some(entry) = self.state.databases[usize::from(self.caller.db)].get_mut(key) {
            entry.usage =
                usage::after_use(entry.usage, &self.state.settings, clock_ms, self.caller.rng.get_mut());
        }
    }

    /// Reports that the caller changed a key: to watchers, blocked clients, client caches and subscribers.
    pub(crate) fn changed(&mut self, key: &[u8], class: Class, event: &str) {
        self.invalidate(key, Some(self.caller.client));
        self.notify(class, event, key);
    }

    pub(crate) fn invalidate(&mut self, key: &[u8], by: Option<ClientId>) {
        self.state.counters.changes += 1;
        if self.effects.reports_changes {
            self.effects.outbox.push(EventKind::Changed(Bytes::copy_from_slice(key), by));
        }
        if self.state.clients.observes_keys() {
            let key = DbKey::new(self.caller.db, key);
            self.state.clients.invalidate(&key);
            self.mark_ready(key);
        }
    }

    /// Has the clients that wait for `key` looked at after this command.
    pub(crate) fn mark_ready(&mut self, key: DbKey) {
        if self.state.clients.is_awaited(&key) && self.effects.ready.back() != Some(&key) {
            self.effects.ready.push_back(key);
        }
    }

    /// Publishes a keyspace event, if its class is enabled.
    pub(crate) fn notify(&mut self, class: Class, event: &str, key: &[u8]) {
        let classes = self.state.settings.event_classes.as_bytes();
        if !classes.contains(&(class as u8)) {
            return;
        }
        let (by_key, by_event, db) = (classes.contains(&b'K'), classes.contains(&b'E'), self.caller.db);
        if by_key {
            self.publish(&[format!("__keyspace@{db}__:").as_bytes(), key].concat(), event.as_bytes());
        }
        if by_event {
            self.publish(format!("__keyevent@{db}__:{event}").as_bytes(), key);
        }
    }

    /// Sends a message to the subscribers of `channel` and of the patterns that match it, and returns their number.
    pub(crate) fn publish(&mut self, channel: &[u8], payload: &[u8]) -> usize {
        let mut receivers = self.publish_to(Topic::Channel, "message", channel, payload);
        let mut shared: Option<[Bytes; 2]> = None;
        for (pattern, clients) in self.state.clients.subscribers(Topic::Pattern) {
            if matches_once(pattern, channel) {
                let [channel, payload] =
                    shared.get_or_insert_with(|| [channel, payload].map(Bytes::copy_from_slice)).clone();
                let parts = vec!["pmessage".into(), pattern.clone(), channel, payload];
                self.effects
                    .outbox
                    .push(EventKind::Message { clients: clients.iter().copied().collect(), parts });
                receivers += clients.len();
            }
        }
        receivers
    }

    pub(crate) fn publish_to(
        &mut self,
        topic: Topic,
        kind: &'static str,
        channel: &[u8],
        payload: &[u8],
    ) -> usize {
        let Some((channel, clients)) = self.state.clients.subscribers(topic).get_key_value(channel) else {
            return 0;
        };
        let parts = vec![kind.into(), channel.clone(), Bytes::copy_from_slice(payload)];
        self.effects.outbox.push(EventKind::Message { clients: clients.iter().copied().collect(), parts });
        clients.len()
    }
}
