//! The leader's copy of all logs: what the record writer is to write of them, and how much more they may take.
//!
//! The copy runs ahead of `system`. Only the record writer writes logs, so they are fenced, and a new leader goes on from the stored cursors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use etcd_machine::RequestOp;
use service_kit::outbox::Destination;
use service_kit::topics::{Subscriber, Topic};
use service_kit::{ApiError, Store, ops};
use sim_hooks::{knob, planted};
use tokio::sync::watch;
use types::assert_invariant;

use crate::backlog::Failure;
use crate::coordinator::Published;
use crate::entry::{self, Entry};
use crate::frontier::Frontier;
use crate::log::{Log, Offset};
use crate::parked::{Lot, Mark, Parked, Place};
use crate::set_aside::{DeadLetter, SetAside};
use crate::subscriptions::SubscriptionName;
use crate::{refusal, rows};

/// About what a message takes in `system` besides its body, and a log in the leader's memory.
const MESSAGE_OVERHEAD_BYTES: u64 = 400;
const LOG_OVERHEAD_BYTES: u64 = 16 << 10;

/// Stands in for the quota of a `system` that has none.
const QUOTA_BYTES_DEFAULT: u64 = 2 << 30;

/// Each epoch numbers its new logs within a range of its own, so that no index is used twice.
const EPOCH_INDEX_BITS: u32 = 40;

knob! {
    /// Rows of one log that one write deletes.
    const DELETES_MAX: u64 = 1024, simulated: 16..=64;
    /// Logs whose cursors one write saves.
    const SAVES_MAX: usize = 64, simulated: 1..=2;
}

pub struct Logs {
    /// Under the same lock as the cursors, so that one write has a message's copy and the cursor that passed it.
    pub set_aside: SetAside,
    /// Likewise, for a mark and the frontier that leaves its message out.
    pub parked: Parked,
    open: BTreeMap<Destination, OpenLog>,
    /// Those whose cursors are ahead of their row, or that have rows to delete.
    unsaved: BTreeSet<Destination>,
    /// Those that the write under way appends to.
    appended: BTreeSet<Destination>,
    /// Above every index that has been used.
    next_index: u64,
    /// The sum of [`charge`].
    charged_bytes: u64,
}

/// A log that has rows.
pub struct OpenLog {
    pub log: Log,
    /// By reader, as of the last look. The departed ones are among them.
    pub subscribers: BTreeMap<String, Arc<Subscriber>>,
    /// By reader.
    pub progress: BTreeMap<String, Progress>,
    /// Why the subscribers could not be read at the last look.
    pub topic_failure: Option<Failure>,
    /// How often an operator has discarded messages.
    pub discards: u64,
    has_taken_row: bool,
    /// Where the durable messages end. Its relay runs until this is dropped.
    stored: watch::Sender<Offset>,
}

/// What a reader reports about its waiting messages.
#[derive(Clone, Default)]
pub struct Progress {
    /// When the oldest one was committed.
    pub oldest_ms: Option<u64>,
    pub failure: Option<Failure>,
}

/// A log that needs a relay, and its signal for new messages.
pub type Opened = (Destination, watch::Receiver<Offset>);

impl Logs {
    pub fn new(epoch: u64) -> Logs {
        Logs {
            set_aside: SetAside::default(),
            parked: Parked::default(),
            open: BTreeMap::new(),
            unsaved: BTreeSet::new(),
            appended: BTreeSet::new(),
            next_index: epoch << EPOCH_INDEX_BITS,
            charged_bytes: 0,
        }
    }

    /// An empty log that is not open yet, with unused indexes for so many messages before its start, and as many after it.
    pub fn new_log(&mut self, destination: Destination, messages: u64) -> Log {
        let first = self.next_index + messages;
        self.next_index = first + messages;
        Log::new(destination, first)
    }

    /// Adds a log that is stored as it is, or is empty.
    pub fn open(&mut self, log: Log, has_taken_row: bool) -> Opened {
        let (destination, (stored, signal)) = (log.destination.clone(), watch::channel(log.head()));
        self.charged_bytes += charge(&log);
        self.unsaved.extend(log.has_garbage().then(|| destination.clone()));
        let open = OpenLog {
            log,
            subscribers: BTreeMap::new(),
            progress: BTreeMap::new(),
            topic_failure: None,
            discards: 0,
            has_taken_row,
            stored,
        };
        self.open.insert(destination.clone(), open);
        (destination, signal)
    }

    /// The operations that append these messages, and save the cursors of these logs. Call [`written`](Logs::written) when they are durable.
    pub fn plan(
        &mut self,
        messages: Vec<Published>,
        committed_ms: u64,
        saves: BTreeSet<Destination>,
    ) -> (Vec<RequestOp>, Vec<Opened>) {
        let mut operations = self.set_aside.plan();
        operations.extend(self.parked.plan());
        let mut opened = Vec::new();
        for published in messages {
            let (destination, bytes) =
                (&published.queued.message.destination, published.queued.message.bytes());
            if !self.open.contains_key(destination) {
                opened.push(self.open(Log::new(destination.clone(), self.next_index), false));
            }
            self.next_index += 1;
            self.appended.insert(destination.clone());
            let index = self.change(destination, |open| open.log.append(bytes as u64));
            operations.push(entry::put(index.expect("the log is open"), published, committed_ms));
        }
        for destination in &saves {
            let garbage = self.change(destination, |open| open.log.take_garbage(DELETES_MAX.get()));
            operations.extend(garbage.filter(|it| !it.is_empty()).map(|it| entry::delete(destination, it)));
            operations.extend(self.open.get_mut(destination).and_then(OpenLog::save_taken));
        }
        let unplanned = self.set_aside.unplanned();
        assert_invariant!(unplanned == 0, CopiedFirst, "cursors are saved without {unplanned} dead letters");
        for destination in saves.union(&self.appended) {
            let Some(OpenLog { log, .. }) = self.open.get(destination) else { continue };
            if !log.has_garbage() && (saves.contains(destination) || !log.has_taken_ahead()) {
                self.unsaved.remove(destination);
            }
            if log.is_empty() {
                operations.push(ops::delete(rows::log(destination)));
                self.charged_bytes -= charge(log);
                self.open.remove(destination);
                self.parked.schedule_collection(destination);
            } else {
                operations.push(ops::put(rows::log(destination), rows::encode(log)));
            }
        }
        (operations, opened)
    }

    pub fn written(&mut self) {
        self.parked.written();
        for destination in std::mem::take(&mut self.appended) {
            let open = &self.open[&destination];
            open.stored.send_replace(open.log.head());
        }
    }

    /// Moves cursors, which are then to be saved. `None` if the log has no rows.
    pub fn move_cursors<T>(
        &mut self,
        destination: &Destination,
        change: impl FnOnce(&mut OpenLog) -> T,
    ) -> Option<T> {
        let result = self.change(destination, change)?;
        self.mark_unsaved(destination);
        Some(result)
    }

    /// These subscribers were read under the same lock as this call, and so after the stored messages (NoneMissed).
    pub fn set_subscribers(&mut self, destination: &Destination, topic: Topic) {
        let has_changed = self.change(destination, |open| {
            let has_changed = set_readers(&mut open.log, &topic, *open.stored.borrow());
            open.progress.retain(|reader, _| open.log.readable(reader).is_some());
            let subscribers = topic.departed.into_iter().chain(topic.subscribers);
            open.subscribers = subscribers.map(|it| (it.cursor(), Arc::new(it))).collect();
            open.topic_failure = None;
            has_changed
        });
        if has_changed == Some(true) {
            self.parked.schedule_collection(destination);
            self.mark_unsaved(destination);
        }
    }

    pub fn set_frontier(&mut self, destination: &Destination, reader: &str, frontier: Frontier) {
        if self.change(destination, |open| open.log.set_frontier(reader, frontier)) == Some(true) {
            self.mark_unsaved(destination);
        }
    }

    pub fn note_topic_failure(&mut self, destination: &Destination, error: String) {
        if let Some(open) = self.open.get_mut(destination) {
            open.topic_failure = Some(Failure::after(open.topic_failure.take(), error));
        }
    }

    /// Returns what the reader had reported before.
    pub fn set_progress(
        &mut self,
        destination: &Destination,
        reader: &str,
        progress: Progress,
    ) -> Option<Progress> {
        self.open.get_mut(destination)?.progress.insert(reader.to_owned(), progress)
    }

    /// Turns a message that waits for a subscriber into a dead letter, if there is room. Returns whether it did.
    pub fn move_aside(&mut self, reader: &str, entry: Entry, error: String, quota_bytes: u64) -> bool {
        let destination = entry.message().destination.clone();
        let bytes = entry.bytes();
        let Entry { index, published: Published { queued, .. }, .. } = entry;
        let Some(open) = self.open.get(&destination).filter(|open| open.log.waits(reader, index)) else {
            return false;
        };
        let (Destination::Topic(topic), Some(subscriber)) = (&destination, open.subscribers.get(reader))
        else {
            return false;
        };
        let subscription = SubscriptionName { topic: topic.clone(), name: subscriber.name() };
        let letter = DeadLetter { subscription, index, number: open.log.number_of(reader), queued, error };
        let fits = self.set_aside.add(letter, quota_bytes);
        if fits {
            self.move_cursors(&destination, |open| open.log.take(reader, index, bytes));
        }
        fits
    }

    /// Marks a message as parked. Returns whether there was room. Marks may use all that the logs have left free.
    pub fn park(&mut self, store: &Store, lot: &Lot, place: Place, mark: Mark) -> Result<bool, ApiError> {
        // An operator has discarded it meanwhile, and the collector may be past it.
        if has_passed(&self.open, lot, place.index) {
            return Ok(true);
        }
        let free_bytes = free_bytes(self.charged_bytes + self.parked.bytes(None), store.quota_bytes());
        self.parked.put(store, lot, place, mark, free_bytes)
    }

    /// See [`Parked::collect`].
    pub fn collect_marks(&mut self, store: &Store) -> Result<bool, ApiError> {
        self.parked.collect(store, &|lot, index| has_passed(&self.open, lot, index))
    }

    /// Some of the logs that are to be saved: the first ones after `last`, or else the first of all.
    pub fn unsaved_after(&self, last: Option<&Destination>) -> Vec<Destination> {
        let (later, earlier) = (self.unsaved.iter().filter(|it| Some(*it) > last), self.unsaved.iter());
        later.chain(earlier.take_while(|it| Some(*it) <= last)).take(SAVES_MAX.get()).cloned().collect()
    }

    /// Refuses a message for a log that has reached its bound.
    pub fn admit(&self, destination: &Destination, quota_bytes: u64) -> Result<(), ApiError> {
        let open = self.open.get(destination);
        let own_bytes = open.map_or(0, |open| charge(&open.log)) + self.parked.bytes(Some(destination));
        if has_room(own_bytes, self.charged_bytes + self.parked.bytes(None), quota_bytes) {
            return Ok(());
        }
        let Some(open) = open else {
            let waiting = self.open.values().map(|open| open.log.retained().1.messages).sum();
            return Err(refusal(waiting, "other destinations"));
        };
        let (reader, retained) = open.log.retained();
        Err(match open.subscribers.get(reader) {
            Some(subscriber) => {
                let url = &subscriber.url;
                refusal(retained.messages, format_args!("the subscriber {url} of {destination}"))
            }
            None => refusal(retained.messages, destination),
        })
    }

    pub fn get(&self, destination: &Destination) -> Option<&OpenLog> {
        self.open.get(destination)
    }

    pub fn iter(&self) -> impl Iterator<Item = &OpenLog> {
        self.open.values()
    }

    fn mark_unsaved(&mut self, destination: &Destination) {
        if !self.unsaved.contains(destination) {
            self.unsaved.insert(destination.clone());
        }
    }

    fn change<T>(&mut self, destination: &Destination, change: impl FnOnce(&mut OpenLog) -> T) -> Option<T> {
        let open = self.open.get_mut(destination)?;
        let before = charge(&open.log);
        let result = change(open);
        open.log.check();
        self.charged_bytes = self.charged_bytes - before + charge(&open.log);
        Some(result)
    }
}

impl OpenLog {
    /// The operation that brings the row of [`Log::taken`] up to date, if one is needed.
    fn save_taken(&mut self) -> Option<RequestOp> {
        let had_row = std::mem::replace(&mut self.has_taken_row, self.log.has_taken_ahead());
        let key = || rows::taken(&self.log.destination);
        match self.has_taken_row {
            true => Some(ops::put(key(), rows::encode(&self.log.taken()))),
            false => had_row.then(|| ops::delete(key())),
        }
    }
}

/// [`Log::set_readers`], after each subscriber has taken over the cursors that it inherits.
pub fn set_readers(log: &mut Log, topic: &Topic, stored: Offset) -> bool {
    let subscribers = || topic.subscribers.iter().chain(&topic.departed);
    let cursors: Vec<String> = subscribers().map(Subscriber::cursor).collect();
    let mut has_changed = false;
    for (subscriber, heir) in subscribers().zip(&cursors) {
        for former in &subscriber.inherits {
            planted!(UnsubscribeDropsBacklog => continue);
            has_changed |= log.hand_over(former, heir);
        }
    }
    let cursors = Vec::from_iter(cursors.iter().map(String::as_str));
    let (readers, departed) = cursors.split_at(topic.subscribers.len());
    log.set_readers(readers, departed, stored) || has_changed
}

fn has_passed(logs: &BTreeMap<Destination, OpenLog>, lot: &Lot, index: u64) -> bool {
    logs.get(&lot.destination).is_none_or(|open| open.log.has_passed(&lot.reader, index))
}

/// What a log counts against its bound.
fn charge(log: &Log) -> u64 {
    let (_, retained) = log.retained();
    LOG_OVERHEAD_BYTES + retained.messages * MESSAGE_OVERHEAD_BYTES + retained.bytes
}

/// All logs together get half of the quota, and each may hold as much as is still free of that. So one gets a quarter of the quota, and
/// each further one that fills leaves room for the rest.
pub fn has_room(own_bytes: u64, all_bytes: u64, quota_bytes: u64) -> bool {
    own_bytes < free_bytes(all_bytes, quota_bytes)
}

fn free_bytes(all_bytes: u64, quota_bytes: u64) -> u64 {
    let quota_bytes = if quota_bytes == 0 { QUOTA_BYTES_DEFAULT } else { quota_bytes };
    (quota_bytes / 2).saturating_sub(all_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_log_that_fills_leaves_room_for_the_others() {
        let mut all = 0;
        let filled = [(); 3].map(|()| {
            let own = (0..).find(|own| !has_room(*own, all + own, 1024)).unwrap();
            all += own;
            own
        });
        assert_eq!(filled, [256, 128, 64]);
    }
}
