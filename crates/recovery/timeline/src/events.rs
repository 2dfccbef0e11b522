//! Records mass changes in the index, with what `--before` needs to go back to just before one.

use api_types::backup::archive::Event;
use node::Summary;

use crate::index::{Located, Place};
use crate::recorder::Recorder;

/// Of an index. Past this, the event with the fewest keys goes.
const EVENTS_MAX: usize = 1000;

/// The same command in other shards of a keyspace within this time is one event, as is a fall of keys that goes on.
const SAME_EVENT_MS: i64 = 3000;

/// A change of so many keys is uploaded at once. It is also the least fall that is recorded.
const MANY_KEYS: u64 = 100;

/// A fall is recorded only if it takes one key in so many.
const FALL_ONE_IN: u64 = 10;

const FALL: &str = "many keys were deleted, or expired";

/// The action of the event that ends a keyspace.
pub(crate) const DELETION: &str = "keyspace deleted";
const REPLACEMENT: &str = "keyspace replaced";

impl Recorder {
    /// Records what a replica has said about an entry that was just appended.
    pub fn add_summary(&mut self, group: u64, summary: Summary) {
        let Some(stream) = self.index.streams.get(&group) else { return };
        let Summary { slot, time, action, keys, user, .. } = summary;
        let (place, keyspace) =
            (Place { group, lineage: stream.lineage, slot: slot.0 }, stream.keyspace.clone());
        self.is_urgent |= keys >= MANY_KEYS.min(stream.keys / 2);
        let is_same = |located: &&mut Located| {
            let Located { event, entries, .. } = &**located;
            (&event.keyspace, &event.action) == (&keyspace, &action)
                && (time.0 - event.time_ms).abs() <= SAME_EVENT_MS
                && entries.iter().all(|entry| entry.group != group)
        };
        if let Some(located) = self.index.events.iter_mut().rev().find(is_same) {
            located.entries.push(place);
            (located.event.keys, located.after_ms) = (located.event.keys + keys, None);
            return;
        }
        let event =
            Event { id: format!("{group}-{}", slot.0), time_ms: time.0, keyspace, action, keys, user };
        self.add_event(Located { event, before_ms: self.index.end_ms, after_ms: None, entries: vec![place] });
    }

    /// Records that the next cut, at `time_ms`, lacks a keyspace. Another one may have taken its name.
    pub fn add_deletion(&mut self, time_ms: i64, keyspace: String, keys: u64, user: Option<String>) {
        let is_replaced = self.index.live_streams().any(|(_, stream)| stream.keyspace == keyspace);
        let action = if is_replaced { REPLACEMENT } else { DELETION }.to_owned();
        let event = Event { id: format!("d-{time_ms}"), time_ms, keyspace, action, keys, user };
        self.add_event(Located { event, before_ms: self.index.end_ms, after_ms: None, entries: Vec::new() });
        self.is_urgent = true;
    }

    /// Records a new count of a group's keys. The last one was taken after `since`, a slot and a moment. A large fall that no event
    /// explains becomes one: a script or a loop of single deletions has no entry that stands out.
    pub fn set_keys(&mut self, group: u64, keys: u64, since: Option<(u64, i64)>) {
        let Some(stream) = self.index.streams.get_mut(&group) else { return };
        let (before, keyspace) = (std::mem::replace(&mut stream.keys, keys), stream.keyspace.clone());
        let (fall, time_ms) = (before.saturating_sub(keys), self.index.end_ms);
        let Some((slot, before_ms)) = since.filter(|_| fall >= MANY_KEYS.max(before / FALL_ONE_IN)) else {
            return;
        };
        if self
            .index
            .events
            .iter()
            .flat_map(|located| &located.entries)
            .any(|entry| entry.group == group && entry.slot > slot)
        {
            return;
        }
        let goes_on = |located: &&mut Located| {
            (&located.event.keyspace, &*located.event.action) == (&keyspace, FALL)
                && located.after_ms.is_none_or(|after_ms| before_ms - after_ms <= SAME_EVENT_MS)
        };
        if let Some(located) = self.index.events.iter_mut().rev().find(goes_on) {
            (located.event.keys, located.after_ms) = (located.event.keys + fall, None);
            return;
        }
        let event = Event {
            id: format!("{group}-{slot}"),
            time_ms,
            keyspace,
            action: FALL.to_owned(),
            keys: fall,
            user: None,
        };
        self.add_event(Located { event, before_ms, after_ms: None, entries: Vec::new() });
        self.is_urgent = true;
    }

    fn add_event(&mut self, mut located: Located) {
        // Nothing before it can be restored.
        if self.index.start_ms.is_none() {
            return;
        }
        let events = &mut self.index.events;
        while events.iter().any(|other| other.event.id == located.event.id) {
            located.event.id.push('b');
        }
        events.insert(events.partition_point(|other| other.event.time_ms <= located.event.time_ms), located);
        if events.len() > EVENTS_MAX {
            let smallest = (0..events.len())
                .min_by_key(|at| (events[*at].event.action == DELETION, events[*at].event.keys));
            events.remove(smallest.unwrap_or_default());
        }
    }
}
