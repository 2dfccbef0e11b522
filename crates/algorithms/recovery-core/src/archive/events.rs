//! Records mass changes in the index, with what `--before` needs to go back to just before one.

use super::Position;
use super::index::{Event, Located, Place};
use super::recorder::Recorder;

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
pub(super) const DELETION: &str = "keyspace deleted";
/// The same, if another keyspace has its name in the very next cut.
pub(super) const REPLACEMENT: &str = "keyspace replaced";

/// A mass change in one entry, as the replica that executed it describes it.
#[derive(Clone, Debug)]
pub struct Change {
    /// The entry's slot.
    pub slot: u64,
    /// The entry's timestamp.
    pub wall_ms: i64,
    /// As [`Event::action`].
    pub action: String,
    /// As [`Event::keys`].
    pub keys: u64,
    /// As [`Event::user`].
    pub user: Option<String>,
}

impl Recorder {
    /// Records what a replica has said about an entry that was just appended.
    pub(super) fn add_change(&mut self, group: u64, change: Change) {
        let Some(stream) = self.index.streams.get(&group) else { return };
        let Change { slot, wall_ms, action, keys, user } = change;
        let place = Place { group, lineage: stream.lineage, slot };
        let keyspace = stream.keyspace.clone();
        self.is_urgent |= keys >= MANY_KEYS.min(stream.keys / 2);
        let is_same = |located: &&mut Located| {
            let Located { event, entries, .. } = &**located;
            (&event.keyspace, &event.action) == (&keyspace, &action)
                && (wall_ms - event.time_ms).abs() <= SAME_EVENT_MS
                && entries.iter().all(|entry| entry.group != group)
        };
        if let Some(located) = self.index.events.iter_mut().rev().find(is_same) {
            located.entries.push(place);
            located.event.keys += keys;
            located.after_ms = None;
            return;
        }
        let event = Event { id: format!("{group}-{slot}"), time_ms: wall_ms, keyspace, action, keys, user };
        self.add_event(Located { event, before_ms: self.index.end_ms, after_ms: None, entries: vec![place] });
    }

    /// Records that the next cut, at the wall-clock time `time_ms`, lacks a keyspace. Another one may have taken its name.
    pub(super) fn add_deletion(&mut self, time_ms: i64, keyspace: String, keys: u64, user: Option<String>) {
        let is_replaced = self.index.live_streams().any(|(_, stream)| stream.keyspace == keyspace);
        let action = if is_replaced { REPLACEMENT } else { DELETION }.to_owned();
        let event = Event { id: format!("d-{time_ms}"), time_ms, keyspace, action, keys, user };
        self.add_event(Located { event, before_ms: self.index.end_ms, after_ms: None, entries: Vec::new() });
        self.is_urgent = true;
    }

    /// Records a new count of a group's keys. The last one was taken after `since`, a slot and a moment. A large fall that no event
    /// explains becomes one: a script or a loop of single deletions has no entry that stands out.
    pub(super) fn set_keys(&mut self, group: u64, keys: u64, since: Option<(u64, i64)>) {
        let Some(stream) = self.index.streams.get_mut(&group) else { return };
        let before = std::mem::replace(&mut stream.keys, keys);
        let keyspace = stream.keyspace.clone();
        let fall = before.saturating_sub(keys);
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
            located.event.keys += fall;
            located.after_ms = None;
            return;
        }
        let event = Event {
            id: format!("{group}-{slot}"),
            time_ms: self.index.wall_ms(self.index.end_ms),
            keyspace,
            action: FALL.to_owned(),
            keys: fall,
            user: None,
        };
        self.add_event(Located { event, before_ms, after_ms: None, entries: Vec::new() });
        self.is_urgent = true;
    }

    /// Places the events that no cut has passed yet before or after the cut at `time_ms`. Entries are read ahead of the cuts, so
    /// positions decide that, and not the order of arrival.
    pub(super) fn place_events(&mut self, time_ms: i64, positions: &[Position]) {
        let is_in_cut = |entry: &Place| {
            positions.iter().find(|it| it.place.group == entry.group).is_none_or(|it| it.place >= *entry)
        };
        for located in self.index.events.iter_mut().filter(|located| located.after_ms.is_none()) {
            if located.entries.iter().all(is_in_cut) {
                located.after_ms = Some(time_ms);
            } else if !located.entries.iter().any(is_in_cut) {
                located.before_ms = time_ms;
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::testing::Recording;

    #[test]
    fn an_event_that_is_read_early_lies_between_the_cuts_around_its_entry() {
        let mut recording = Recording::new();
        recording.write_at(1000);
        recording.append(3);
        let change = Change { slot: 3, wall_ms: 2500, action: "FLUSHALL".into(), keys: 9, user: None };
        recording.recorder.add_change(0, change);
        [(2000, 2), (3000, 3), (4000, 4)]
            .into_iter()
            .for_each(|(wall_ms, slot)| _ = recording.cut(wall_ms, slot));
        let Located { before_ms, after_ms, .. } = recording.index().events[0];
        assert_eq!((before_ms, after_ms), (2000, Some(3000)));
    }

    #[test]
    fn a_cluster_that_has_lost_its_keys_is_not_empty() {
        let mut recording = Recording::new();
        recording.cut(1000, 0);
        assert!(recording.index().is_empty());
        recording.recorder.set_keys(0, 500, None);
        recording.recorder.set_keys(0, 0, Some((0, 1000)));
        assert_eq!((recording.index().keys(), recording.index().is_empty()), (0, false));
    }
}
