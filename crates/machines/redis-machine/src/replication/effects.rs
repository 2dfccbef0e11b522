//! Expresses what keys hold now as commands for followers. Every function does nothing while the recorder is off.

use crate::context::Context;
use crate::number::Notation;
use crate::rdb;
use crate::store::{Hash, Kind, SortedSet, Stream, StreamId, Value};

impl Context<'_> {
    /// Whether effects are recorded.
    #[inline]
    pub(crate) fn is_followed(&self) -> bool {
        self.effects.recorder.is_on()
    }

    /// Records a command in the selected database.
    #[inline]
    pub(crate) fn replicate(&mut self, args: &[&[u8]]) {
        self.effects.recorder.command(self.caller.db, args);
    }

    /// The same, with further arguments.
    #[inline]
    pub(crate) fn replicate_with(&mut self, head: &[&[u8]], tail: impl ExactSizeIterator<Item: AsRef<[u8]>>) {
        self.effects.recorder.command_with(self.caller.db, head, tail);
    }

    /// The same, with further arguments that are numbers or ids.
    #[inline]
    pub(crate) fn replicate_numbers(&mut self, head: &[&[u8]], numbers: &[impl ToString]) {
        self.replicate_with(head, numbers.iter().map(ToString::to_string));
    }

    /// Copies the keys that were touched outside a command, as by expiry, eviction or memcached.
    #[inline]
    pub(crate) fn replicate_touched(&mut self) {
        if self.is_followed() {
            for (db, key) in self.effects.recorder.take_touched() {
                self.replicate_value(db, &key);
            }
        }
    }

    /// Ends a step, whose effects followers apply together.
    #[inline]
    pub(crate) fn end_replicated_step(&mut self) {
        if self.is_followed() {
            self.replicate_touched();
            self.replicate_libraries();
            self.effects.recorder.end_step();
        }
    }

    /// Copies a key with its expiry times, or deletes it.
    pub(crate) fn replicate_value(&mut self, db: u8, key: &[u8]) {
        let recorder = &mut self.effects.recorder;
        if !recorder.is_on() {
            return;
        }
        let Some(entry) = self.state.databases[usize::from(db)].get(key) else {
            return recorder.command(db, &[b"DEL", key]);
        };
        if !recorder.has_room(entry.measure(key).size.packed) {
            return recorder.interrupt();
        }
        let expiry = entry.expires_ms().map(|ms| ms.to_string());
        match (&entry.value, expiry) {
            (Value::String(value), None) => recorder.command(db, &[b"SET", key, value]),
            (Value::String(value), Some(time)) => {
                recorder.command(db, &[b"SET", key, value, b"PXAT", time.as_bytes()])
            }
            (value, time) => {
                let (time, payload) = (time.as_deref().unwrap_or("0"), rdb::dump_without_field_times(value));
                recorder.command(db, &[b"RESTORE", key, time.as_bytes(), &payload, b"ABSTTL", b"REPLACE"]);
            }
        }
        // Redis and Valkey have no payload for these in common.
        if let Some(hash) = Hash::of(&entry.value).filter(|hash| hash.first_deadline().is_some()) {
            for field in hash.range(0..hash.len()) {
                if let Some(time) = hash.expires_ms(&field.name).map(|ms| ms.to_string()) {
                    recorder
                        .command(db, &[b"HPEXPIREAT", key, time.as_bytes(), b"FIELDS", b"1", &field.name]);
                }
            }
        }
    }

    /// Sends a key's expiry time, or deletes it.
    pub(crate) fn replicate_lifetime(&mut self, db: u8, key: &[u8]) {
        let recorder = &mut self.effects.recorder;
        if !recorder.is_on() {
            return;
        }
        match self.state.databases[usize::from(db)].get(key).map(|entry| entry.expires_ms()) {
            None => recorder.command(db, &[b"DEL", key]),
            Some(None) => recorder.command(db, &[b"PERSIST", key]),
            Some(Some(ms)) => recorder.command(db, &[b"PEXPIREAT", key, ms.to_string().as_bytes()]),
        }
    }

    /// Copies some fields of a hash with their expiry times, or deletes them.
    pub(crate) fn replicate_fields<'f>(&mut self, key: &[u8], fields: impl IntoIterator<Item = &'f [u8]>) {
        let Some(Followed { value: hash, db, recorder }) = self.followed::<Hash>(key) else { return };
        let mut missing = Vec::new();
        for field in fields {
            let Some(value) = hash.get(field) else {
                missing.push(field);
                continue;
            };
            recorder.command(db, &[b"HSET", key, field, &value]);
            if let Some(time) = hash.expires_ms(field).map(|ms| ms.to_string()) {
                recorder.command(db, &[b"HPEXPIREAT", key, time.as_bytes(), b"FIELDS", b"1", field]);
            }
        }
        // Last, or the key could lose its expiry time by being empty for a moment.
        if !missing.is_empty() {
            recorder.command_with(db, &[b"HDEL", key], missing.iter());
        }
    }

    /// Sends the scores of those of `members` that a sorted set has.
    pub(crate) fn replicate_scores<'m>(&mut self, key: &[u8], members: impl Iterator<Item = &'m [u8]>) {
        let Some(Followed { value: set, db, recorder }) = self.followed::<SortedSet>(key) else { return };
        let scored =
            members.filter_map(|member| Some((Notation::Shortest.format(set.score(member)?), member)));
        let scored = Vec::from_iter(scored);
        let args = Vec::from_iter(scored.iter().flat_map(|(score, member)| [score.as_bytes(), member]));
        recorder.command_with(db, &[b"ZADD", key], args.iter());
    }

    /// Sends how far a consumer group has read. `is_new` creates it.
    pub(crate) fn replicate_progress(&mut self, key: &[u8], name: &[u8], is_new: bool) {
        let Some(Followed { value: stream, db, recorder }) = self.followed::<Stream>(key) else { return };
        let Some(group) = stream.groups.get(name) else { return };
        let id = group.last_id.to_string();
        let read = group.entries_read.and_then(|read| i64::try_from(read).ok()).unwrap_or(-1).to_string();
        let head: &[&[u8]] = match is_new {
            true => &[b"XGROUP", b"CREATE", key, name, id.as_bytes(), b"MKSTREAM"],
            false => &[b"XGROUP", b"SETID", key, name, id.as_bytes()],
        };
        recorder.command_with(db, head, ["ENTRIESREAD", &read].iter());
    }

    /// Sends the owners, times and counts of those of `ids` that are pending in a group.
    pub(crate) fn replicate_deliveries(
        &mut self,
        key: &[u8],
        name: &[u8],
        ids: impl Iterator<Item = StreamId>,
    ) {
        let Some(Followed { value: stream, db, recorder }) = self.followed::<Stream>(key) else { return };
        let Some(group) = stream.groups.get(name) else { return };
        let pending = Vec::from_iter(ids.filter_map(|id| Some((id, group.pending().get(&id)?))));
        let runs = pending.chunk_by(|(_, left), (_, right)| {
            left.time_ms == right.time_ms && left.count == right.count && *left.consumer == *right.consumer
        });
        for run in runs {
            let delivery = run[0].1;
            let (time, count) =
                (delivery.time_ms.to_string(), delivery.count.min(i64::MAX as u64).to_string());
            let mut tail = Vec::from_iter(run.iter().map(|(id, _)| id.to_string()));
            tail.extend(["TIME", &time, "RETRYCOUNT", &count, "FORCE", "JUSTID"].map(str::to_owned));
            recorder.command_with(db, &[b"XCLAIM", key, name, &delivery.consumer, b"0"], tail.iter());
        }
    }

    /// Acknowledges, in every group, those of `ids` that are not pending there.
    pub(crate) fn replicate_releases(&mut self, key: &[u8], ids: &[StreamId]) {
        let Some(Followed { value: stream, db, recorder }) = self.followed::<Stream>(key) else { return };
        for (name, group) in stream.groups.iter() {
            let released = Vec::from_iter(ids.iter().filter(|id| group.pending().get(*id).is_none()));
            if !released.is_empty() {
                recorder.command_with(db, &[b"XACK", key, name], released.iter().map(ToString::to_string));
            }
        }
    }

    fn replicate_libraries(&mut self) {
        let (recorder, libraries) = (&mut self.effects.recorder, self.state.libraries());
        if recorder.replace_libraries(libraries) {
            let payload = rdb::dump_libraries(libraries.values().map(|library| &*library.code));
            recorder.global_command(&[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"]);
        }
    }

    /// `None` unless effects are recorded and the key holds a `T`.
    #[inline]
    fn followed<T: Kind>(&mut self, key: &[u8]) -> Option<Followed<'_, T>> {
        if !self.is_followed() {
            return None;
        }
        let value = T::of(&self.state.databases[usize::from(self.caller.db)].get(key)?.value)?;
        Some(Followed { value, db: self.caller.db, recorder: &mut self.effects.recorder })
    }
}

/// A value in the selected database, lent out together with the recorder.
struct Followed<'a, T> {
    value: &'a T,
    db: u8,
    recorder: &'a mut super::Recorder,
}
