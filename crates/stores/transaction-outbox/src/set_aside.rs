//! Dead letters: messages that a subscription has stopped retrying, kept until an operator repeats or discards them.
//!
//! Each is a row of its own, so it holds back no part of its log. They belong to a subscription's name, and outlast an `unsubscribe`.
//!
//! **Invariant** (CopiedFirst): the record writer writes a message's copy no later than the cursor that has passed the message.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{DeleteRangeRequest, RequestOp};
use futures_util::future::BoxFuture;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use service_kit::outbox::{Call, Destination, Queued};
use service_kit::topics::Subscriber;
use service_kit::{ApiError, Store, StoreError, ops};
use tokio::time::Instant;

use crate::logs::has_room;
use crate::subscriptions::SubscriptionName;
use crate::{Outbox, held, rows, sender};

/// Of one subscription. All of them fit into one answer.
const MESSAGES_MAX: usize = 10_000;
const BYTES_MAX: u64 = 8 << 20;
/// All subscriptions together get this many times less room than the logs.
const ROOM_DIVISOR: u64 = 8;

/// The rows that one write of the record writer deletes.
const DELETED_ROWS_MAX: usize = 1024;
/// The rows that it stores, and the ranges that it deletes.
const WRITE_ROWS_MAX: usize = 128;
const WRITE_BYTES_MAX: usize = 256 << 10;
const PAGE_BYTES: usize = 256 << 10;

/// After this time, a request to repeat messages starts no further call.
const RETRY_TIME_MAX: Duration = Duration::from_secs(3);

/// It is stored as it stands here, so fields may be added but not renamed.
#[derive(Serialize, Deserialize)]
pub struct DeadLetter {
    /// Who has set it aside.
    pub subscription: SubscriptionName,
    /// The index that it had in its log.
    pub index: u64,
    /// See [`Call::number`].
    pub number: u64,
    /// The message.
    pub queued: Queued,
    /// Why its last call failed.
    pub error: String,
}

/// The leader's index of the dead letters. It runs ahead of `system`.
#[derive(Default)]
pub(crate) struct SetAside {
    /// The size of each row, by its message's index. No inner map is empty.
    sizes: BTreeMap<SubscriptionName, BTreeMap<u64, u64>>,
    /// Their sums, with the same keys.
    own_bytes: BTreeMap<SubscriptionName, u64>,
    bytes: u64,
    /// The rows that the record writer is to write, and to delete. No key is in both.
    puts: BTreeMap<String, Bytes>,
    deletes: BTreeSet<(SubscriptionName, u64)>,
}

impl SetAside {
    pub async fn load(store: &Store) -> Result<SetAside, ApiError> {
        let mut loaded = SetAside::default();
        let mut rest = ops::prefix_range(rows::SET_ASIDE);
        loop {
            let page = store.page_local(rest.clone(), PAGE_BYTES)?;
            for row in &page {
                match rows::decode(row) {
                    Ok(letter) => loaded.insert(letter, row.value.len()),
                    Err(error) => tracing::error!("{error}"),
                }
            }
            let Some(last) = page.last() else { return Ok(loaded) };
            rest.key = [&last.key[..], b"\0"].concat().into();
            tokio::task::yield_now().await;
        }
    }

    /// Returns whether there was room for it.
    pub fn add(&mut self, letter: DeadLetter, quota_bytes: u64) -> bool {
        let own_bytes = self.own_bytes.get(&letter.subscription).copied().unwrap_or(0);
        let fits = self.count(&letter.subscription) < MESSAGES_MAX
            && own_bytes < BYTES_MAX
            && has_room(own_bytes * ROOM_DIVISOR, self.bytes * ROOM_DIVISOR, quota_bytes)
            && self.puts.len() < WRITE_ROWS_MAX
            && self.puts.values().map(Bytes::len).sum::<usize>() < WRITE_BYTES_MAX;
        if fits {
            let key = key_of(&letter.subscription, letter.index);
            let row = rows::encode(&letter);
            self.deletes.remove(&(letter.subscription.clone(), letter.index));
            self.insert(letter, row.len());
            self.puts.insert(key, row);
        }
        fits
    }

    /// The operations for the record writer's next write, which include every new row (CopiedFirst).
    pub fn plan(&mut self) -> Vec<RequestOp> {
        let puts = std::mem::take(&mut self.puts).into_iter().map(|(key, row)| ops::put(key, row));
        puts.chain(self.plan_deletes()).collect()
    }

    /// Rows with no other dead letter between them are deleted as one range.
    fn plan_deletes(&mut self) -> Vec<RequestOp> {
        let mut ranges: Vec<(SubscriptionName, Range<u64>)> = Vec::new();
        for (name, index) in std::iter::from_fn(|| self.deletes.pop_first()).take(DELETED_ROWS_MAX) {
            let is_gap =
                |from: u64| self.sizes.get(&name).is_none_or(|kept| kept.range(from..index).next().is_none());
            match ranges.last_mut() {
                Some((last, range)) if *last == name && is_gap(range.end) => range.end = index + 1,
                _ => ranges.push((name, index..index + 1)),
            }
            if ranges.len() == WRITE_ROWS_MAX {
                break;
            }
        }
        let delete = |(name, range): (SubscriptionName, Range<u64>)| {
            let [key, range_end] = [range.start, range.end].map(|index| Bytes::from(key_of(&name, index)));
            RequestOp::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
        };
        ranges.into_iter().map(delete).collect()
    }

    /// How many dead letters no write has taken yet.
    pub fn unplanned(&self) -> usize {
        self.puts.len()
    }

    pub fn count(&self, subscription: &SubscriptionName) -> usize {
        self.sizes.get(subscription).map_or(0, BTreeMap::len)
    }

    pub fn counts(&self) -> BTreeMap<SubscriptionName, usize> {
        self.sizes.iter().map(|(subscription, sizes)| (subscription.clone(), sizes.len())).collect()
    }

    fn insert(&mut self, letter: DeadLetter, bytes: usize) {
        let own_bytes = self.own_bytes.entry(letter.subscription.clone()).or_default();
        let replaced = self.sizes.entry(letter.subscription).or_default().insert(letter.index, bytes as u64);
        *own_bytes = *own_bytes + bytes as u64 - replaced.unwrap_or(0);
        self.bytes = self.bytes + bytes as u64 - replaced.unwrap_or(0);
    }

    fn remove(&mut self, DeadLetter { subscription, index, .. }: &DeadLetter) {
        let Some(sizes) = self.sizes.get_mut(subscription) else { return };
        let bytes = sizes.remove(index).unwrap_or(0);
        self.bytes -= bytes;
        *self.own_bytes.get_mut(subscription).expect("it has sizes") -= bytes;
        if sizes.is_empty() {
            self.sizes.remove(subscription);
            self.own_bytes.remove(subscription);
        }
        self.puts.remove(&key_of(subscription, *index));
        self.deletes.insert((subscription.clone(), *index));
    }
}

/// A subscription's dead letters, oldest first, or only the one with this id.
pub fn list<'a>(
    outbox: &'a Outbox,
    subscription: &'a SubscriptionName,
    id: Option<&'a str>,
) -> BoxFuture<'a, Result<Vec<DeadLetter>, ApiError>> {
    Box::pin(async move {
        let mut letters: Vec<DeadLetter> = Vec::new();
        if outbox.set_aside_count(subscription) > 0 {
            save(outbox).await;
            let (_, stored) =
                outbox.store.list(rows::set_aside_of(&subscription.topic, &subscription.name)).await?;
            letters = stored.iter().map(rows::decode).collect::<Result<_, _>>()?;
        }
        letters.retain(|letter| id.is_none_or(|id| letter.queued.message.id == id));
        if id.is_some() && letters.is_empty() {
            return Err(ApiError::not_found(format_args!(
                "{subscription} has set aside no message with this id"
            )));
        }
        Ok(letters)
    })
}

/// Whether a topic has a dead letter that was published before the last restore.
pub(crate) fn has_other_origin(outbox: &Outbox, topic: &Destination) -> Result<bool, StoreError> {
    let mut oldest = Vec::new();
    for subscription in outbox.set_aside_counts().keys().filter(|it| it.destination() == *topic) {
        let prefix = rows::set_aside_of(&subscription.topic, &subscription.name);
        oldest.extend(outbox.store.page_local(ops::prefix_range(prefix), 1)?);
    }
    Ok(oldest.iter().flat_map(rows::decode::<DeadLetter>).any(|letter| letter.queued.origin != outbox.origin))
}

/// Deletes dead letters, and waits until that is durable.
pub fn discard<'a>(outbox: &'a Outbox, letters: &'a [DeadLetter]) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        letters.iter().for_each(|letter| outbox.logs().set_aside.remove(letter));
        save(outbox).await;
    })
}

/// Sends the first of these messages, one at a time, and deletes those that arrive. Returns how many did.
///
/// # Errors
/// One is in doubt after a fork, or its call fails. That message and the later ones then stay.
pub fn retry<'a>(
    outbox: &'a Outbox,
    subscriber: &'a Subscriber,
    letters: &'a [DeadLetter],
) -> BoxFuture<'a, Result<usize, ApiError>> {
    Box::pin(async move {
        let deadline = Instant::now() + RETRY_TIME_MAX;
        let mut result = Ok(0);
        for (delivered, letter) in letters.iter().enumerate() {
            if let Err(error) = held::check(outbox, &letter.queued) {
                result = Err(ApiError::conflict(error));
                break;
            }
            let call =
                Call { subscriber, number: letter.number, message: &letter.queued.message, is_extra: false };
            if let Err(error) = sender::call(outbox, call).await {
                let message = format!(
                    "the message {} failed again: {error}; it and later ones stay set aside",
                    letter.queued.message.id
                );
                result = Err(ApiError::new(StatusCode::CONFLICT, "delivery_failed", message));
                break;
            }
            outbox.delivered.add(1);
            outbox.logs().set_aside.remove(letter);
            result = Ok(delivered + 1);
            if Instant::now() > deadline {
                break;
            }
        }
        save(outbox).await;
        result
    })
}

/// Waits until all changes so far are durable.
async fn save(outbox: &Outbox) {
    loop {
        let is_last = outbox.logs().set_aside.deletes.is_empty();
        outbox.coordinator.save_logs(Vec::new()).await;
        if is_last {
            return;
        }
    }
}

fn key_of(subscription: &SubscriptionName, index: u64) -> String {
    rows::message_below(&rows::set_aside_of(&subscription.topic, &subscription.name), index)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_subscription_that_fills_its_room_leaves_some_for_another() {
        for (quota_bytes, expected) in [(0, MESSAGES_MAX..=MESSAGES_MAX), (1 << 20, 100..=300)] {
            let mut set_aside = SetAside::default();
            let mut add =
                |name, index| set_aside.add(letter(name, index), quota_bytes) && set_aside.plan().len() == 1;
            assert!(expected.contains(&(0..).take_while(|index| add("full", *index)).count()));
            assert!(add("other", 0));
        }
    }

    #[test]
    fn one_write_never_both_stores_and_deletes_a_row() {
        let mut set_aside = SetAside::default();
        set_aside.add(letter("s", 1), 0);
        set_aside.remove(&letter("s", 1));
        assert_eq!((set_aside.bytes, set_aside.counts().len(), set_aside.puts.len()), (0, 0, 0));
        set_aside.add(letter("s", 1), 0);
        assert!(matches!(set_aside.plan()[..], [RequestOp::Put(_)]));
    }

    #[test]
    fn a_deleted_range_spares_the_letters_that_stay() {
        let mut set_aside = SetAside::default();
        assert!([1, 3, 5, 7, 9].into_iter().all(|index| set_aside.add(letter("s", index), 0)));
        set_aside.plan();
        [1, 3, 7, 9].into_iter().for_each(|index| set_aside.remove(&letter("s", index)));
        let last_digits = set_aside.plan().into_iter().flat_map(|operation| match operation {
            RequestOp::DeleteRange(it) => [it.key, it.range_end].map(|key| char::from(key[key.len() - 1])),
            other => panic!("{other:?}"),
        });
        assert_eq!(String::from_iter(last_digits), "147a");
    }

    fn letter(name: &str, index: u64) -> DeadLetter {
        let message = json!({ "id": "t.1", "destination": { "topic": "t" }, "body": "" });
        let queued = json!({ "origin": 1, "position": "1", "message": message });
        let subscription = json!({ "topic": "t", "name": name });
        let row = json!({ "subscription": subscription, "index": index, "number": 0, "queued": queued, "error": "" });
        serde_json::from_value(row).unwrap()
    }
}
