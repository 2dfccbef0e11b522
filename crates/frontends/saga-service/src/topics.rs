//! dtm's requests about topics, which are named lists of URLs that a message fans out to.

use etcd_machine::{Compare, KeyValue, RangeRequest, Revision, TxnRequest};
use serde_json::{Value, json};
use service_kit::topics::{Subscriber, TOPICS, Topic};
use service_kit::{ApiError, Feature, Host, Step, Store, ops};

use crate::error::DtmError;
use crate::records;
use crate::request::{Subscriptions, checked_id};

/// dtm's name for the topics in its key-value table.
pub(crate) const CATEGORY: &str = "topics";

/// Counts the outbox's messages that waited for one of a topic's subscribers at a revision of `system`.
pub type BacklogCounter = fn(&Store, &Topic, &Subscriber, Revision) -> Result<u64, ApiError>;

/// What has become of the messages that waited for a removed subscriber.
pub(crate) struct Unsubscribed {
    /// The field of the answer: `handed_over`, `kept` or `set_aside`; before cluster version 8 also `dropped`.
    pub fate: &'static str,
    pub messages: Result<u64, ApiError>,
}

fn has_options(subscriber: &Subscriber) -> bool {
    subscriber.accept.is_some() || subscriber.timeout.is_some()
}

/// Creates the topic if need be. For a URL that subscribes already, it changes the options that are given.
pub(crate) async fn subscribe(store: &Store, name: &str, subscriber: &Subscriber) -> Result<(), DtmError> {
    let plan = |store: &Store| -> Result<_, DtmError> {
        let mut topic = Topic::read_local(store, name)?;
        match topic.subscribers.iter_mut().find(|known| known.url == subscriber.url) {
            Some(known) if has_options(subscriber) => {
                known.accept = subscriber.accept.or(known.accept);
                known.timeout = subscriber.timeout.or(known.timeout);
            }
            Some(_) => return Err(DtmError::Invalid("this url subscribes to the topic already".to_owned())),
            None => topic.subscribers.push(subscriber.clone()),
        }
        Ok(Step::Write(topic.to_write()?, ()))
    };
    store.step(key(name)?, plan).await.map(drop)
}

/// Removes a subscriber. As in dtm, it succeeds although messages wait, and the topic stays until it is deleted.
pub(crate) async fn unsubscribe(
    host: &Host,
    store: &Store,
    name: &str,
    url: &str,
    count_backlog: BacklogCounter,
) -> Result<Unsubscribed, DtmError> {
    let key = key(name)?;
    // The count must cover every message that was committed before this request.
    store.barrier().await.map_err(ApiError::from)?;
    let plan = |store: &Store| -> Result<_, DtmError> {
        let before = Topic::read_local(store, name)?;
        let count = |subscriber: &Subscriber| count_backlog(store, &before, subscriber, store.revision());
        // A backlog that cannot be counted may be there.
        let is_empty = |backlog: &Result<u64, ApiError>| matches!(backlog, Ok(0));
        let mut topic = before.clone();
        topic.departed.retain(|departed| !is_empty(&count(departed)));
        let removed = topic.subscribers.remove(position_of(&before, url)?);
        let messages = count(&removed);
        let fate = if topic.hand_over(&removed) {
            "handed_over"
        } else if topic.subscribers.is_empty() {
            "kept"
        } else if host.has(Feature::DepartedSubscribers) {
            if !is_empty(&messages) {
                topic.set_backlog_aside(removed);
            }
            "set_aside"
        } else {
            "dropped"
        };
        Ok(Step::Write(topic.to_write()?, Unsubscribed { fate, messages }))
    };
    Ok(store.step(key, plan).await?.1)
}

/// Finds a subscriber by its URL as it was subscribed, or as it is shown.
fn position_of(topic: &Topic, url: &str) -> Result<usize, DtmError> {
    if let Some(exact) = topic.subscribers.iter().position(|known| known.url.expose() == url) {
        return Ok(exact);
    }
    let mut alike = topic.subscribers.iter().enumerate().filter(|(_, known)| known.url.to_string() == url);
    match (alike.next(), alike.next()) {
        (Some((position, _)), None) => Ok(position),
        (None, _) => Err(ApiError::not_found("this url does not subscribe to the topic").into()),
        (Some(_), Some(_)) => Err(DtmError::Invalid(
            "several subscribers are shown with this url; give it as it was subscribed, or use `althing subscription remove`"
                .to_owned(),
        )),
    }
}

pub(crate) async fn delete(store: &Store, topic: &str) -> Result<(), DtmError> {
    let key = key(topic)?;
    let request = TxnRequest {
        compare: vec![ops::absent(key.clone())],
        success: Vec::new(),
        failure: vec![ops::delete(key)],
    };
    let was_absent = store.txn(request).await?.1.succeeded;
    if was_absent { Err(ApiError::not_found("there is no such topic").into()) } else { Ok(()) }
}

/// The subscribers of `topics`, as this member has applied them, and the comparisons that hold while they stay so.
pub(crate) fn subscriptions<'t>(
    store: &Store,
    topics: impl Iterator<Item = &'t str>,
) -> Result<(Subscriptions, Vec<Compare>), DtmError> {
    let mut found = Subscriptions::new();
    let mut unchanged = Vec::new();
    for name in topics {
        let topic = Topic::read_local(store, checked_id("topic", name)?)?;
        unchanged.push(topic.unchanged());
        found.insert(topic.name, topic.subscribers.into_iter().map(|subscriber| subscriber.url).collect());
    }
    Ok((found, unchanged))
}

/// One topic as a row of dtm's key-value table, or none.
pub(crate) async fn query(store: &Store, topic: &str) -> Result<Vec<Value>, DtmError> {
    store.get(key(topic)?).await?.iter().map(row).collect()
}

/// Up to `limit` such rows that sort after `position`, and the next position; 0: all.
pub(crate) async fn scan(
    store: &Store,
    position: &str,
    limit: usize,
) -> Result<(Vec<Value>, String), DtmError> {
    let range = RangeRequest {
        key: format!("{TOPICS}{position}\0").into(),
        limit: limit as i64,
        ..ops::prefix_range(TOPICS)
    };
    let (_, found) = store.range(&range).await?;
    let next = found.kvs.last().filter(|_| found.more).map(|pair| records::name_in(&pair.key, TOPICS.len()));
    Ok((found.kvs.iter().map(row).collect::<Result<_, _>>()?, next.unwrap_or_default()))
}

fn key(topic: &str) -> Result<String, DtmError> {
    Ok(Topic::key(checked_id("topic", topic)?))
}

fn row(pair: &KeyValue) -> Result<Value, DtmError> {
    let Topic { name, subscribers, .. } = Topic::decode(pair)?;
    let shown = |it: Subscriber| Subscriber {
        url: it.url.to_string().into(),
        remark: it.remark,
        accept: it.accept,
        timeout: it.timeout,
        ..Subscriber::default()
    };
    let subscribers = json!(subscribers.into_iter().map(shown).collect::<Vec<_>>()).to_string();
    Ok(
        json!({ "id": pair.create_revision, "cat": CATEGORY, "k": name, "v": subscribers, "version": pair.version }),
    )
}
