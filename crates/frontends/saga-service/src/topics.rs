//! Topics: named lists of URLs that a message fans out to. Each is the row `dtm/topics/NAME` of `system`.

use etcd_machine::{KeyValue, RangeRequest, TxnRequest};
use saga_core::BRANCHES_MAX;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use service_kit::outbox::Accept;
use service_kit::{ApiError, Store, ops};

use crate::delivery::without_password;
use crate::error::DtmError;
use crate::records;
use crate::request::{Subscriptions, checked_id};

const TOPICS: &str = "dtm/topics/";
const VERSION: u32 = 1;
const SUBSCRIBER_BYTES_MAX: usize = 2048;

/// dtm's name for the topics in its key-value table.
pub(crate) const CATEGORY: &str = "topics";

#[derive(Serialize, Deserialize)]
struct Topic {
    version: u32,
    subscribers: Vec<Subscriber>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Subscriber {
    pub url: String,
    pub remark: String,
    /// For the outbox's messages, from `Feature::OutboxCursors` on. Those of dtm's own API keep dtm's rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept: Option<Accept>,
    /// Likewise, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
    /// Likewise. See [`service_kit::outbox::Subscriber::id`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
}

impl Subscriber {
    pub(crate) fn has_options(&self) -> bool {
        self.accept.is_some() || self.timeout.is_some()
    }
}

/// Creates the topic if need be. For a URL that subscribes already, it changes the options that are given.
pub(crate) async fn subscribe(store: &Store, topic: &str, subscriber: &Subscriber) -> Result<(), DtmError> {
    if subscriber.url.is_empty() || subscriber.url.len() + subscriber.remark.len() > SUBSCRIBER_BYTES_MAX {
        return Err(DtmError::Invalid(format!(
            "a subscriber needs a url, which with its remark has at most {SUBSCRIBER_BYTES_MAX} bytes"
        )));
    }
    update(store, topic, |subscribers| {
        if let Some(known) = subscribers.iter_mut().find(|known| known.url == subscriber.url) {
            if !subscriber.has_options() {
                return Err(DtmError::Invalid("this url subscribes to the topic already".to_owned()));
            }
            known.accept = subscriber.accept.or(known.accept);
            known.timeout = subscriber.timeout.or(known.timeout);
            return Ok(());
        }
        if subscribers.len() == BRANCHES_MAX {
            return Err(DtmError::Invalid(format!("a topic has at most {BRANCHES_MAX} subscribers")));
        }
        subscribers.push(subscriber.clone());
        Ok(())
    })
    .await
}

/// Takes the URL as it was subscribed, or as it is shown.
pub(crate) async fn unsubscribe(store: &Store, topic: &str, url: &str) -> Result<(), DtmError> {
    update(store, topic, |subscribers| {
        let exact = subscribers.iter().position(|known| known.url == url);
        let index =
            exact.or_else(|| subscribers.iter().position(|known| without_password(&known.url) == url));
        subscribers
            .remove(index.ok_or_else(|| ApiError::not_found("this url does not subscribe to the topic"))?);
        Ok(())
    })
    .await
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

/// The subscribers of `topics`, as this member has applied them.
pub(crate) fn subscriptions<'t>(
    store: &Store,
    topics: impl Iterator<Item = &'t str>,
) -> Result<Subscriptions, DtmError> {
    let mut found = Subscriptions::new();
    for topic in topics {
        if let Some(pair) = store.get_local(key(topic)?)? {
            found.insert(
                topic.to_owned(),
                decode(&pair)?.into_iter().map(|subscriber| subscriber.url).collect(),
            );
        }
    }
    Ok(found)
}

/// The same for one topic, with their options.
pub(crate) fn subscribers(store: &Store, topic: &str) -> Result<Vec<Subscriber>, DtmError> {
    store.get_local(key(topic)?)?.as_ref().map_or(Ok(Vec::new()), decode)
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

async fn update(
    store: &Store,
    topic: &str,
    change: impl Fn(&mut Vec<Subscriber>) -> Result<(), DtmError>,
) -> Result<(), DtmError> {
    let key = key(topic)?;
    loop {
        let pair = store.get(key.clone()).await?;
        let mut subscribers = pair.as_ref().map(decode).transpose()?.unwrap_or_default();
        change(&mut subscribers)?;
        let value =
            serde_json::to_vec(&Topic { version: VERSION, subscribers }).expect("a topic has only text keys");
        let compare = vec![ops::unchanged(key.clone(), pair.map_or(0, |pair| pair.mod_revision))];
        if store
            .txn(TxnRequest { compare, success: vec![ops::put(key.clone(), value)], failure: Vec::new() })
            .await?
            .1
            .succeeded
        {
            return Ok(());
        }
    }
}

fn key(topic: &str) -> Result<String, DtmError> {
    Ok(format!("{TOPICS}{}", checked_id("topic", topic)?))
}

fn decode(pair: &KeyValue) -> Result<Vec<Subscriber>, DtmError> {
    let topic = serde_json::from_slice::<Topic>(&pair.value).ok().filter(|topic| topic.version == VERSION);
    Ok(topic
        .ok_or_else(|| ApiError::internal("the topic's record is damaged, or of a newer version"))?
        .subscribers)
}

fn row(pair: &KeyValue) -> Result<Value, DtmError> {
    let mut subscribers = decode(pair)?;
    for subscriber in &mut subscribers {
        subscriber.url = without_password(&subscriber.url);
        subscriber.id = None;
    }
    let (name, subscribers) = (records::name_in(&pair.key, TOPICS.len()), json!(subscribers).to_string());
    Ok(
        json!({ "id": pair.create_revision, "cat": CATEGORY, "k": name, "v": subscribers, "version": pair.version }),
    )
}
