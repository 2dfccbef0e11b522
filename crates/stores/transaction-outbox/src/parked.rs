//! The rows that mark parked messages: those that wait for a subscriber, and for which its window has no room.
//!
//! The message stays in its log. Its mark is sorted by key and then by index, so the marks of a key are its queue on disk. Only the cursor
//! says whether a message waits: a mark of any other message is ignored, and collected later.
//!
//! **Invariant** (MarkedFirst): a frontier does not name parked messages. So a mark is written no later than the next frontier, and
//! is deleted only when its message waits no longer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use etcd_machine::{RangeRequest, RequestOp};
use serde::{Deserialize, Serialize};
use service_kit::outbox::Destination;
use service_kit::{ApiError, Store, ops};
use sim_hooks::{knob, reached};
use transaction_contract::xid::digest;

use crate::frontier::KeyHash;
use crate::rows;

/// About what a mark takes in `system`.
const MARK_BYTES: u64 = 200;
/// Rows of lots in one write.
const WRITE_LOTS_MAX: usize = 32;
/// Marks that may wait for their deletion before deliveries of parked messages wait for them.
const DELETES_WAITING_MAX: usize = 4096;

knob! {
    /// Marks that one write stores or deletes, and that one step of the collector looks at.
    const WRITE_MARKS_MAX: usize = 480, simulated: 32..=64;
}

/// The marks of one reader of one log. It is stored as it stands here.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lot {
    /// A digest of the other fields.
    name: String,
    pub destination: Destination,
    pub reader: String,
}

/// Names a message within a lot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub key: KeyHash,
    pub index: u64,
}

/// It is stored as it stands here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub committed_ms: u64,
    /// `None` if it has not been tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_calls: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct LotRow {
    lot: Lot,
    marks: u64,
}

#[derive(Default)]
struct Usage {
    /// Only for the quota. A change of leader can leave it wrong by the changes that were not written.
    marks: u64,
    /// Where the collector is to go on.
    collect_from: Option<Place>,
}

/// The leader's view of all marks: those in `system`, and the changes that are on their way there.
#[derive(Default)]
pub struct Parked {
    lots: BTreeMap<Lot, Usage>,
    unsaved_lots: BTreeSet<Lot>,
    /// For the next writes, by the keys of their rows. No key is in both.
    puts: BTreeMap<String, Mark>,
    deletes: BTreeSet<String>,
    /// The changes of the write under way.
    writing: BTreeMap<String, Option<Mark>>,
}

impl Place {
    pub const FIRST: Place = Place { key: 0, index: 0 };
    /// No message has this index.
    pub const LAST: Place = Place { key: KeyHash::MAX, index: u64::MAX };

    pub fn next(self) -> Place {
        Place { index: self.index + 1, ..self }
    }

    fn of_row(row_key: &str) -> Option<Place> {
        let (key, index) = row_key.rsplit_once('/')?.1.split_once('-')?;
        Some(Place { key: u64::from_str_radix(key, 16).ok()?, index: u64::from_str_radix(index, 16).ok()? })
    }
}

impl Lot {
    pub fn new(destination: &Destination, reader: &str) -> Lot {
        let name = digest(&format!("{reader} {}", rows::log(destination)));
        Lot { name, destination: destination.clone(), reader: reader.to_owned() }
    }

    fn row_key(&self, Place { key, index }: Place) -> String {
        format!("{}{}/{key:016x}-{index:016x}", rows::PARKED, self.name)
    }
}

impl Parked {
    /// Reads a row for each lot, and no marks.
    pub fn load(store: &Store) -> Result<Parked, ApiError> {
        let mut loaded = Parked::default();
        for row in &store.range_local(&ops::prefix_range(rows::LOTS))?.1.kvs {
            match rows::decode(row) {
                Ok(LotRow { lot, marks }) => {
                    reached!("a new leader inherits parked messages");
                    loaded.lots.insert(lot, Usage { marks, collect_from: Some(Place::FIRST) });
                }
                Err(error) => tracing::error!("{error}"),
            }
        }
        Ok(loaded)
    }

    pub fn get(&self, store: &Store, lot: &Lot, place: Place) -> Result<Option<Mark>, ApiError> {
        let key = lot.row_key(place);
        match self.change_of(&key) {
            Some(changed) => Ok(changed),
            None => Ok(store.get_local(key)?.map(|row| decode_mark(&row.value))),
        }
    }

    pub fn first_in(
        &self,
        store: &Store,
        lot: &Lot,
        places: RangeInclusive<Place>,
    ) -> Result<Option<(Place, Mark)>, ApiError> {
        let mut from = lot.row_key(*places.start());
        let end = lot.row_key(*places.end()) + "\0";
        while from < end {
            let request = RangeRequest { range_end: end.clone().into(), ..ops::key_range(from.clone()) };
            let page = store.page_local(request, 1)?;
            let stored = page.first().map(|row| String::from_utf8_lossy(&row.key).into_owned());
            let put = self.puts.range::<String, _>(&from..&end).next().map(|(key, _)| key);
            let writing = self.writing.range::<String, _>(&from..&end).next().map(|(key, _)| key);
            let Some(key) = stored.iter().chain(put).chain(writing).min() else { break };
            if let Some(mark) = self.change_of(key).unwrap_or_else(|| Some(decode_mark(&page[0].value))) {
                let place = Place::of_row(key).ok_or_else(|| rows::damaged(&page[0]))?;
                return Ok(Some((place, mark)));
            }
            from = format!("{key}\0");
        }
        Ok(None)
    }

    /// Marks a message, or changes its mark. Returns whether there was room in the next write, and for a new mark in `free_bytes`.
    pub fn put(
        &mut self,
        store: &Store,
        lot: &Lot,
        place: Place,
        mark: Mark,
        free_bytes: u64,
    ) -> Result<bool, ApiError> {
        let before = self.get(store, lot, place)?;
        if before == Some(mark) {
            return Ok(true);
        }
        if self.puts.len() >= WRITE_MARKS_MAX.get() || (before.is_none() && free_bytes < MARK_BYTES) {
            return Ok(false);
        }
        if before.is_none() {
            self.usage_mut(lot).marks += 1;
        }
        let key = lot.row_key(place);
        self.deletes.remove(&key);
        self.puts.insert(key, mark);
        Ok(true)
    }

    /// Deletes a mark that exists, of a message that waits no longer.
    pub fn remove(&mut self, lot: &Lot, place: Place) {
        let key = lot.row_key(place);
        self.puts.remove(&key);
        self.deletes.insert(key);
        let usage = self.usage_mut(lot);
        usage.marks = usage.marks.saturating_sub(1);
        if usage.marks == 0 {
            usage.collect_from.get_or_insert(Place::LAST);
        }
    }

    /// Has the collector go through a log's marks.
    pub fn schedule_collection(&mut self, destination: &Destination) {
        for (_, usage) in self.lots.iter_mut().filter(|(lot, _)| lot.destination == *destination) {
            usage.collect_from = Some(Place::FIRST);
        }
    }

    /// Deletes some marks whose messages wait no longer, or a lot that is empty. Returns whether more may be left to do.
    pub fn collect(
        &mut self,
        store: &Store,
        has_passed: &dyn Fn(&Lot, u64) -> bool,
    ) -> Result<bool, ApiError> {
        if self.deletes.len() >= WRITE_MARKS_MAX.get() {
            return Ok(true);
        }
        let due =
            self.lots.iter_mut().find_map(|(lot, it)| it.collect_from.take().map(|from| (lot.clone(), from)));
        let Some((lot, mut from)) = due else { return Ok(false) };
        for _ in 0..WRITE_MARKS_MAX.get() {
            let Some((place, _)) = self.first_in(store, &lot, from..=Place::LAST)? else {
                from = Place::LAST;
                break;
            };
            if has_passed(&lot, place.index) {
                reached!("the mark of a message that waits no longer is collected");
                self.remove(&lot, place);
            }
            from = place.next();
        }
        // The lot's row goes last, since the next leader's collector finds the marks by it.
        let has_deletes =
            self.deletes.range(lot.row_key(Place::FIRST)..lot.row_key(Place::LAST)).next().is_some();
        if from < Place::LAST || has_deletes {
            self.lots.entry(lot).or_default().collect_from = Some(from);
        } else if self.first_in(store, &lot, Place::FIRST..=Place::LAST)?.is_none() {
            self.lots.remove(&lot);
            self.unsaved_lots.insert(lot);
        }
        Ok(true)
    }

    /// The operations for the record writer's next write, which include every new mark (MarkedFirst).
    pub fn plan(&mut self) -> Vec<RequestOp> {
        let room = WRITE_MARKS_MAX.get() - self.puts.len();
        let deletes = std::iter::from_fn(|| self.deletes.pop_first()).take(room).map(|key| (key, None));
        self.writing = std::mem::take(&mut self.puts)
            .into_iter()
            .map(|(key, mark)| (key, Some(mark)))
            .chain(deletes)
            .collect();
        let marks = self.writing.iter().map(|(key, mark)| match mark {
            Some(mark) => ops::put(key.clone(), rows::encode(mark)),
            None => ops::delete(key.clone()),
        });
        let lots = std::iter::from_fn(|| self.unsaved_lots.pop_first()).take(WRITE_LOTS_MAX).map(|lot| {
            let key = format!("{}{}", rows::LOTS, lot.name);
            match self.lots.get(&lot) {
                Some(usage) => ops::put(key, rows::encode(&LotRow { lot, marks: usage.marks })),
                None => ops::delete(key),
            }
        });
        marks.chain(lots).collect()
    }

    /// The last plan is applied on this member.
    pub fn written(&mut self) {
        self.writing.clear();
    }

    pub fn has_unplanned(&self) -> bool {
        !(self.puts.is_empty() && self.deletes.is_empty() && self.unsaved_lots.is_empty())
    }

    /// Whether marks become needless faster than they are deleted.
    pub fn is_behind(&self) -> bool {
        self.deletes.len() >= DELETES_WAITING_MAX
    }

    /// What the marks of one log, or of all, count against the quota.
    pub fn bytes(&self, only: Option<&Destination>) -> u64 {
        let lots = self.lots.iter().filter(|(lot, _)| only.is_none_or(|only| lot.destination == *only));
        lots.map(|(_, usage)| usage.marks * MARK_BYTES).sum()
    }

    /// What a row is about to become, if it is about to change.
    fn change_of(&self, key: &str) -> Option<Option<Mark>> {
        match self.puts.get(key) {
            Some(mark) => Some(Some(*mark)),
            None if self.deletes.contains(key) => Some(None),
            None => self.writing.get(key).copied(),
        }
    }

    fn usage_mut(&mut self, lot: &Lot) -> &mut Usage {
        self.unsaved_lots.insert(lot.clone());
        self.lots.entry(lot.clone()).or_default()
    }
}

/// The row's key says that the message is parked. A damaged value loses only its age and its count of calls.
fn decode_mark(value: &[u8]) -> Mark {
    serde_json::from_slice(value).unwrap_or_default()
}
