//! Adds, changes and removes subscriptions, and accounts for the messages that wait for them.

use std::fmt;

use etcd_machine::{RangeRequest, Revision};
use futures_util::future::BoxFuture;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use service_kit::outbox::Destination;
use service_kit::topics::{Subscriber, Topic};
use service_kit::{ApiError, Step, Store, ops};

use crate::log::SOLE_READER;
use crate::logs::set_readers;
use crate::{Outbox, decode_log, relay, rows, set_aside};

/// Names a subscription in the cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SubscriptionName {
    /// The topic that it reads.
    pub topic: String,
    /// Unique in that topic.
    pub name: String,
}

impl SubscriptionName {
    /// Its topic.
    pub fn destination(&self) -> Destination {
        Destination::Topic(self.topic.clone())
    }

    /// The error for a subscription that does not exist.
    pub fn not_found(&self) -> ApiError {
        ApiError::not_found(format_args!("the topic {:?} has no subscription {}", self.topic, self.name))
    }

    fn position_in(&self, topic: &Topic) -> Option<usize> {
        topic.subscribers.iter().position(|subscriber| subscriber.name() == self.name)
    }
}

impl fmt::Display for SubscriptionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the subscription {} of the topic {:?}", self.name, self.topic)
    }
}

/// A subscription, unless it has been removed.
pub fn find<'a>(
    outbox: &'a Outbox,
    name: &'a SubscriptionName,
) -> BoxFuture<'a, Result<Option<Subscriber>, ApiError>> {
    Box::pin(async move {
        let mut topic = Topic::read(&outbox.store, &name.topic).await?;
        Ok(name.position_in(&topic).map(|position| topic.subscribers.remove(position)))
    })
}

/// Makes the new state of a subscription from its present one, if it has any.
pub type Change<'a> = &'a (dyn Fn(Option<&Subscriber>) -> Result<Subscriber, ApiError> + Sync);

/// Adds or changes a subscription, and returns it.
pub fn put<'a>(
    outbox: &'a Outbox,
    name: &'a SubscriptionName,
    change: Change<'a>,
) -> BoxFuture<'a, Result<Subscriber, ApiError>> {
    Box::pin(async move {
        let plan = |store: &Store| -> Result<_, ApiError> {
            let mut topic = Topic::read_local(store, &name.topic)?;
            let position = name.position_in(&topic);
            let subscriber = change(position.map(|position| topic.subscribers.remove(position)).as_ref())?;
            if let Some(other) = topic.subscribers.iter().find(|other| other.url == subscriber.url) {
                return Err(ApiError::conflict(format_args!(
                    "the subscription {} has this URL already",
                    other.name()
                )));
            }
            topic.subscribers.insert(position.unwrap_or(topic.subscribers.len()), subscriber.clone());
            Ok(Step::Write(topic.to_write()?, subscriber))
        };
        let (_, subscriber) = outbox.host.system()?.step(Topic::key(&name.topic), plan).await?;
        relay::read_subscribers(outbox, &name.destination())?;
        Ok(subscriber)
    })
}

/// Removes a subscription, and returns how many messages were dropped with it.
///
/// # Errors
/// Messages wait for it or are set aside, and `discard` is false.
pub fn remove<'a>(
    outbox: &'a Outbox,
    name: &'a SubscriptionName,
    discard: bool,
) -> BoxFuture<'a, Result<u64, ApiError>> {
    Box::pin(async move {
        let Removed { waiting, was_subscribed } = unsubscribe(outbox, name, discard).await?;
        if !discard {
            return Ok(0);
        }
        // A topic without subscribers would keep the backlog for the next one. If this one had left before, that backlog is another's.
        if was_subscribed {
            outbox.logs().move_cursors(&name.destination(), |open| open.log.pass_all(SOLE_READER));
        }
        outbox.cursors_moved.notify_one();
        outbox.coordinator.save_logs(vec![name.destination()]).await;
        let letters = set_aside::list(outbox, name, None).await?;
        set_aside::discard(outbox, &letters).await;
        Ok(waiting + letters.len() as u64)
    })
}

struct Removed {
    /// How many messages waited for it.
    waiting: u64,
    /// Otherwise only undelivered messages were left of it.
    was_subscribed: bool,
}

/// Takes a subscription out of its topic. The topic goes with its last subscription.
async fn unsubscribe(outbox: &Outbox, name: &SubscriptionName, discard: bool) -> Result<Removed, ApiError> {
    let destination = name.destination();
    outbox.unreadable.check(&destination)?;
    let plan = |store: &Store| -> Result<_, ApiError> {
        let mut topic = Topic::read_local(store, &name.topic)?;
        let cursor = name.position_in(&topic).map(|position| topic.subscribers.remove(position).cursor());
        // A message that commits after the count changes the log's row, and so fails the guard.
        let revision = outbox.store.get_local(rows::log(&destination))?.map_or(0, |row| row.mod_revision);
        let guard = (!discard).then(|| ops::unchanged(rows::log(&destination), revision));
        relay::read_subscribers(outbox, &destination)?;
        let backlog_of = |cursor: &str| outbox.backlog_of(&destination, cursor).messages;
        let mut waiting = cursor.as_deref().map_or(0, backlog_of);
        // A departed subscriber of this name goes too, and so does one whose backlog has been set aside.
        let mut is_known = cursor.is_some();
        for departed in std::mem::take(&mut topic.departed) {
            let messages = backlog_of(&departed.cursor());
            if departed.name() == name.name {
                waiting += messages;
                is_known = true;
            } else if messages > 0 {
                topic.departed.push(departed);
            }
        }
        let set_aside = outbox.set_aside_count(name);
        if !discard && (waiting > 0 || set_aside > 0) {
            let message = format!(
                "{name} has undelivered messages: {waiting} waiting, {set_aside} set aside; change its URL to deliver them, or remove it with --discard"
            );
            return Err(ApiError::new(StatusCode::CONFLICT, "has_backlog", message));
        }
        let removed = Removed { waiting, was_subscribed: cursor.is_some() };
        if !is_known {
            return if set_aside > 0 { Ok(Step::Answer(removed)) } else { Err(name.not_found()) };
        }
        let mut write = match topic.subscribers.is_empty() && topic.departed.is_empty() {
            true => topic.to_delete(),
            false => topic.to_write()?,
        };
        write.compare.extend(guard);
        Ok(Step::Write(write, removed))
    };
    let (_, removed) = outbox.store.step(Topic::key(&name.topic), plan).await?;
    relay::read_subscribers(outbox, &destination)?;
    Ok(removed)
}

/// How many messages waited for one of a topic's subscribers at a revision of `system`. Any member can tell, from the saved cursors.
///
/// # Errors
/// The topic's log cannot be read.
pub fn stored_backlog(
    system: &Store,
    topic: &Topic,
    subscriber: &Subscriber,
    revision: Revision,
) -> Result<u64, ApiError> {
    let destination = Destination::Topic(topic.name.clone());
    let read = |key: String| {
        system
            .range_local(&RangeRequest { revision, ..ops::key_range(key) })
            .map(|(_, mut found)| found.kvs.pop())
    };
    let Some(row) = read(rows::log(&destination))? else { return Ok(0) };
    let mut log = decode_log(&row)?;
    if let Some(row) = read(rows::taken(&destination))? {
        log.restore_taken(rows::decode(&row)?);
    }
    let head = log.head();
    set_readers(&mut log, topic, head);
    Ok(log.waiting_for(&subscriber.cursor()).messages)
}
