//! A range of any size, read in pages.
//!
//! ```text
//!   Reader::list ──▶ Listing ──page(bytes)──▶ pairs ──page(bytes)──▶ pairs ──▶ … ──▶ the last pairs, and the count
//! ```
//!
//! All pages show the state of one revision. It is held still between them, which costs memory and disk space as long as
//! others write; who lets go of it for a while reads on at the same revision, unless that has been compacted.

mod counts;

use std::sync::Arc;

use bytes::Bytes;
use storage::{Engine, EngineError};

use crate::range::visit_at;
use crate::read_limit::size_bytes;
use crate::record::{Pair, Value};
use crate::snapshot::Snapshot;
use crate::store::Store;
use crate::{KeyRange, KeyValue, RangeRequest, RangeResponse, ReadError, Reader, Revision, values};
pub(crate) use counts::Counts;

/// See the module's description. Clones read the same pairs.
#[derive(Clone)]
pub struct Listing<E: Engine> {
    reader: Reader<E>,
    snapshot: Option<Arc<Snapshot<E::View>>>,
    /// With the revision that all pages show.
    request: RangeRequest,
    /// The store's revision when this began.
    current: Revision,
    /// What has not been looked at.
    rest: KeyRange,
    /// Pairs that were counted.
    count: i64,
    /// The count of the whole range, if it is known.
    total: Option<i64>,
    /// A key from which on the range has a known count. The outer `None`: it has not been looked up yet.
    tail: Option<Option<(Bytes, i64)>>,
    /// Where the next page begins: just after the last wanted pair, once that was reached.
    beyond: Option<Bytes>,
}

/// A part of a range, in the order of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// `more` and `count` are those of the whole range, and only there on the last page.
    pub part: RangeResponse,
    /// Whether nothing follows.
    pub is_last: bool,
}

impl<E: Engine> Listing<E> {
    /// Begins to read `request`, of which order and filters count for nothing.
    pub(crate) fn new(reader: Reader<E>, mut request: RangeRequest) -> Result<Listing<E>, ReadError> {
        let snapshot = reader.readable(&request)?;
        let current = snapshot.meta.revision;
        if request.revision <= 0 {
            request.revision = current;
        }
        let rest = KeyRange::new(&request.key, &request.range_end);
        Ok(Listing {
            reader,
            snapshot: Some(snapshot),
            request,
            current,
            rest,
            count: 0,
            total: None,
            tail: None,
            beyond: None,
        })
    }

    /// The store's revision when the listing began.
    pub fn revision(&self) -> Revision {
        self.current
    }

    /// Lets go of the state until the next page.
    pub fn let_go(&mut self) {
        self.snapshot = None;
    }

    /// Reads on: pairs of about `bytes_max` bytes, at least one if there is any. If the reader has a
    /// [limit on keys](Reader::within), the page also ends when so many were visited, and may then be empty.
    ///
    /// # Errors
    /// As for a range; after [`let_go`](Listing::let_go) the revision may be compacted, or the caller's rights gone.
    pub fn page(&mut self, bytes_max: usize) -> Result<Page, ReadError> {
        let (mut kvs, mut bytes) = (Vec::new(), 0_usize);
        let is_last = self.walk(&mut |store, key, pair| {
            bytes = bytes.saturating_add(size_bytes(key, &pair));
            let fits = bytes <= bytes_max || kvs.is_empty();
            if fits {
                kvs.push(values::key_value(store, key.clone(), &pair)?);
            }
            Ok(fits)
        })?;
        let totals = if is_last { self.totals() } else { RangeResponse::default() };
        Ok(Page { part: RangeResponse { kvs, ..totals }, is_last })
    }

    /// Begins to find out how large the rest is. Pairs of up to `whole_bytes_max` together are returned at once.
    pub fn measure(self, whole_bytes_max: usize) -> Measure<E> {
        let (held, ahead) = (Some(Vec::new()), self.clone());
        Measure { start: self, ahead, held, bytes: 0, whole_bytes_max, encoded_len: 0 }
    }

    /// Passes the next wanted pairs to `take` until it refuses one, and counts the others. Returns whether the range has ended.
    fn walk(&mut self, take: &mut Take<'_, E::View>) -> Result<bool, ReadError> {
        let snapshot = self.hold()?;
        let wanted = if self.request.count_only { 0 } else { self.limit().unwrap_or(i64::MAX) };
        let (mut keys_left, mut stopped_at) = (self.reader.limit().keys.max(1), None);
        let rest = std::mem::replace(&mut self.rest, KeyRange::Empty);
        let tail = match &mut self.tail {
            Some(tail) => tail,
            unknown if wanted == i64::MAX || self.total.is_some() => unknown.insert(None),
            unknown => unknown.insert(self.reader.counts().tail(&snapshot, &rest, self.request.revision)?),
        };
        visit_at(&snapshot.store, &rest, (self.request.revision, snapshot.meta.revision), |key, pair| {
            if let Some((_, count)) = tail.take_if(|(from, _)| key >= *from) {
                self.total = Some(self.count + count);
            }
            if let Some(total) = self.total.filter(|_| self.count >= wanted) {
                self.count = total;
                return Ok(false);
            }
            let exists = pair.is_some();
            let goes_on = match pair.filter(|_| self.count < wanted) {
                _ if keys_left == 0 => false,
                None => true,
                Some(pair) if self.request.keys_only => take(
                    &snapshot.store,
                    &key,
                    Pair { value: Value::Inline(Bytes::new()), ..pair.decode()? },
                )?,
                Some(pair) => take(&snapshot.store, &key, pair.decode()?)?,
            };
            if goes_on {
                (keys_left, self.count) = (keys_left - 1, self.count + i64::from(exists));
                if exists && self.count == wanted {
                    self.beyond = Some([&key[..], b"\0"].concat().into());
                }
            } else {
                stopped_at = Some(key);
            }
            Ok(goes_on)
        })?;
        if let Some(key) = stopped_at {
            self.rest = rest.since(key);
            return Ok(false);
        }
        // Otherwise it had ended before, perhaps with an error.
        if rest != KeyRange::Empty {
            self.remember_counts(wanted);
        }
        Ok(true)
    }

    /// Remembers the count of the range, and that of the part which the next page will ask for.
    fn remember_counts(&mut self, wanted: i64) {
        let (counts, keys) =
            (self.reader.counts(), KeyRange::new(&self.request.key, &self.request.range_end));
        counts.remember(&keys, self.request.revision, self.count);
        if let Some(beyond) = self.beyond.take().filter(|_| self.count > wanted) {
            // Whoever asks for one key seldom asks for the next.
            let remember = if wanted > 1 { Counts::remember_any } else { Counts::remember };
            remember(counts, &keys.since(beyond), self.request.revision, self.count - wanted);
        }
    }

    fn hold(&mut self) -> Result<Arc<Snapshot<E::View>>, ReadError> {
        let snapshot = match self.snapshot.take() {
            Some(snapshot) => snapshot,
            None => self.reader.readable(&self.request)?,
        };
        Ok(self.snapshot.insert(snapshot).clone())
    }

    /// The response without its pairs, once the range has ended.
    fn totals(&self) -> RangeResponse {
        let more = self.limit().is_some_and(|limit| self.count > limit);
        RangeResponse { kvs: Vec::new(), more, count: self.count }
    }

    /// How many pairs are wanted at most, if that is said, and any are.
    fn limit(&self) -> Option<i64> {
        Some(self.request.limit).filter(|limit| *limit > 0 && !self.request.count_only)
    }
}

/// Is offered a key and its pair, and returns whether it took them.
type Take<'a, V> = dyn FnMut(&Store<V>, &Bytes, Pair) -> Result<bool, EngineError> + 'a;

/// Counts and sizes a range in steps, without reading separate values.
pub struct Measure<E: Engine> {
    start: Listing<E>,
    ahead: Listing<E>,
    /// The wanted pairs, until they outgrow `whole_bytes_max`.
    held: Option<Vec<(Bytes, Pair)>>,
    bytes: usize,
    whole_bytes_max: usize,
    encoded_len: usize,
}

/// What a [`Measure`] found.
pub enum Measured<E: Engine> {
    /// The store's revision, and the whole response.
    Whole(Revision, RangeResponse),
    /// The listing from its beginning, which will not count again; the response without its pairs; and their encoded length.
    Long(Box<Listing<E>>, RangeResponse, usize),
}

impl<E: Engine> Measure<E> {
    /// Visits as many keys as the reader's [limit](Reader::within) allows. `None`: more are left. `encoded_len` is given each wanted
    /// pair without its value, and the length of that value.
    ///
    /// # Errors
    /// As for a range.
    pub fn step(
        &mut self,
        encoded_len: fn(KeyValue, usize) -> usize,
    ) -> Result<Option<Measured<E>>, ReadError> {
        let has_ended = self.ahead.walk(&mut |_, key, pair| {
            let len = encoded_len(pair.to_key_value(key.clone(), Bytes::new()), pair.value.len());
            self.encoded_len = self.encoded_len.saturating_add(len);
            self.bytes = self.bytes.saturating_add(size_bytes(key, &pair));
            match &mut self.held {
                Some(held) if self.bytes <= self.whole_bytes_max || held.is_empty() => {
                    held.push((key.clone(), pair))
                }
                held => *held = None,
            }
            Ok(true)
        })?;
        if !has_ended {
            return Ok(None);
        }
        let mut response = self.ahead.totals();
        let Some(held) = self.held.take() else {
            let listing = Listing { total: Some(response.count), ..self.start.clone() };
            return Ok(Some(Measured::Long(Box::new(listing), response, self.encoded_len)));
        };
        let snapshot = self.ahead.hold()?;
        let kvs = held.into_iter().map(|(key, pair)| values::key_value(&snapshot.store, key, &pair));
        response.kvs = kvs.collect::<Result<_, _>>()?;
        Ok(Some(Measured::Whole(self.start.current, response)))
    }

    /// At most the memory that it holds between two steps.
    pub fn held_bytes(&self) -> usize {
        if self.held.is_some() { self.bytes } else { 0 }
    }
}
