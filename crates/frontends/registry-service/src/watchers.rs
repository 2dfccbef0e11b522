//! Wakes the blocking queries that a change concerns. The others cost a write nothing.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

use etcd_machine::Revision;
use tokio::sync::watch;
use types::sync::lock;

use crate::state::{ENTRIES, State, Update};

/// What a blocking query waits for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Topic {
    Key(String),
    Prefix(String),
    /// In lower case.
    Service(String),
    Sessions,
    Nodes,
    /// The instances and their nodes.
    Instances,
    /// The checks, with their instances and nodes.
    Checks,
}

/// Dropping a topic's sender wakes its subscribers.
#[derive(Default)]
pub(crate) struct Watchers(Mutex<HashMap<Topic, watch::Sender<()>>>);

/// Good for one change.
pub(crate) struct Subscription<'w> {
    watchers: &'w Watchers,
    topic: &'w Topic,
    /// `None` only while it is dropped.
    receiver: Option<watch::Receiver<()>>,
}

impl Topic {
    /// A revision at or after the last change.
    pub fn index(&self, state: &State) -> Revision {
        let tables = state.catalog.indexes();
        match self {
            Topic::Key(key) => state.entry_index(key),
            Topic::Prefix(prefix) => state.prefix_index(prefix),
            Topic::Service(name) => state.catalog.service_index(name),
            Topic::Sessions => state.sessions_index,
            Topic::Nodes => tables.nodes,
            Topic::Instances => tables.nodes.max(tables.instances),
            Topic::Checks => tables.nodes.max(tables.instances).max(tables.checks),
        }
    }

    /// About the size of the longest answer about it.
    pub fn bytes(&self, state: &State) -> usize {
        const RECORD_BYTES: usize = 1 << 10;
        let catalog = &state.catalog;
        let instances = || catalog.services().map(|(_, service)| service.endpoints().len()).sum::<usize>();
        let records = match self {
            Topic::Key(key) => return state.entries.get(key).map_or(0, |entry| entry.value.value.len()),
            Topic::Prefix(prefix) => return state.prefix_bytes(prefix, true),
            Topic::Service(name) => catalog.service(name).map_or(0, |service| service.endpoints().len()),
            Topic::Sessions => state.sessions.len(),
            Topic::Nodes => catalog.nodes().len(),
            Topic::Instances => instances(),
            Topic::Checks => instances() + catalog.checks().len(),
        };
        records * RECORD_BYTES
    }
}

impl Watchers {
    /// Subscribe before reading the state, so that no change falls in between.
    pub fn subscribe<'w>(&'w self, topic: &'w Topic) -> Subscription<'w> {
        let receiver = self.topics().entry(topic.clone()).or_default().subscribe();
        Subscription { watchers: self, topic, receiver: Some(receiver) }
    }

    /// Call after `new` has been published.
    pub fn wake(&self, old: &State, update: &Update, new: &State) {
        let mut topics = self.topics();
        let events = match update {
            Update::Events(_, events) if !topics.is_empty() => events,
            _ => return topics.clear(),
        };
        for table in [Topic::Sessions, Topic::Nodes, Topic::Instances, Topic::Checks] {
            if table.index(old) != table.index(new) {
                topics.remove(&table);
            }
        }
        for name in new.catalog.services_changed_since(&old.catalog) {
            topics.remove(&Topic::Service(name.clone()));
        }
        for key in events.iter().filter_map(|event| str::from_utf8(&event.kv.key).ok()?.strip_prefix(ENTRIES))
        {
            topics.remove(&Topic::Key(key.to_owned()));
            // Whichever are fewer: the topics, or the key's prefixes.
            if topics.capacity() < key.len() {
                topics.retain(|topic, _| !matches!(topic, Topic::Prefix(prefix) if key.starts_with(prefix)));
            } else {
                for prefix in (0..=key.len()).filter_map(|end| key.get(..end)) {
                    topics.remove(&Topic::Prefix(prefix.to_owned()));
                }
            }
        }
    }

    fn topics(&self) -> MutexGuard<'_, HashMap<Topic, watch::Sender<()>>> {
        lock(&self.0)
    }
}

impl Subscription<'_> {
    pub async fn changed(mut self) {
        if let Some(receiver) = &mut self.receiver {
            receiver.changed().await.ok();
        }
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.receiver = None;
        let mut topics = self.watchers.topics();
        if topics.get(self.topic).is_some_and(watch::Sender::is_closed) {
            topics.remove(self.topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_machine::{Event, EventKind, KeyValue};
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_change_wakes_only_its_key_and_prefixes_and_no_topic_is_left_behind() {
        for key in ["a/é".to_owned(), "a/".repeat(50)] {
            let prefix = |text: &str| Topic::Prefix(text.to_owned());
            let topics = [
                Topic::Key(key.clone()),
                prefix(&key),
                prefix(""),
                prefix("b"),
                Topic::Key("a".into()),
                Topic::Checks,
            ];
            let (watchers, state) = (Watchers::default(), State::default());
            let subscriptions = topics.each_ref().map(|topic| watchers.subscribe(topic));
            let kv = KeyValue { key: format!("{ENTRIES}{key}").into(), ..KeyValue::default() };
            watchers.wake(
                &state,
                &Update::Events(1, vec![Event { kind: EventKind::Delete, kv, prev_kv: None }]),
                &state,
            );
            let woken = subscriptions.map(|subscription| subscription.changed().now_or_never().is_some());
            assert_eq!(woken, [true, true, true, false, false, false]);
            assert!(watchers.topics().is_empty());
        }
    }
}
