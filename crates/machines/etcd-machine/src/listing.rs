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
use storage::EngineError;

use crate::layout::LATEST;
use crate::range::visit_at;
use crate::read_limit::size_bytes;
use crate::record::{Pair, Value};
use crate::snapshot::Snapshot;
use crate::store::Store;
use crate::{KeyRange, KeyValue, RangeRequest, RangeResponse, ReadError, Reader, Revision, values};
pub(crate) use counts::Counts;

/// See the module's description. Clones read the same pairs.
#[derive(Clone)]
pub struct Listing {
    reader: Reader,
    snapshot: Option<Arc<Snapshot>>,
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

impl Listing {
    /// Begins to read `request`, of which order and filters count for nothing.
    pub(crate) fn new(reader: Reader, mut request: RangeRequest) -> Result<Listing, ReadError> {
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
            bytes = bytes.saturating_add(size_bytes(&key, &pair));
            if bytes > bytes_max && !kvs.is_empty() {
                return Ok(Some(key));
            }
            kvs.push(values::key_value_uncached(store, key, pair)?);
            Ok(None)
        })?;
        let totals = if is_last { self.totals() } else { RangeResponse::default() };
        Ok(Page { part: RangeResponse { kvs, ..totals }, is_last })
    }

    /// Begins to find out how large the rest is. Pairs of up to `whole_bytes_max` together are returned at once.
    pub fn measure(self, whole_bytes_max: usize) -> Measure {
        let (held, ahead) = (Some(Vec::new()), self.clone());
        Measure { start: self, ahead, held, bytes: 0, whole_bytes_max, encoded_len: 0 }
    }

    /// Passes the next wanted pairs to `take` until it refuses one, and counts the others. Returns whether the range has ended.
    fn walk(&mut self, take: &mut Take<'_>) -> Result<bool, ReadError> {
        let snapshot = self.hold()?;
        let wanted = if self.request.count_only { 0 } else { self.limit().unwrap_or(i64::MAX) };
        let rest = std::mem::replace(&mut self.rest, KeyRange::Empty);
        if self.tail.is_none() {
            self.tail = Some(match wanted == i64::MAX || self.total.is_some() {
                true => None,
                false => self.reader.counts().tail(&snapshot, &rest, self.request.revision)?,
            });
        }
        let only_counts = self.count >= wanted && self.total.is_none() && matches!(self.tail, Some(None));
        let stopped_at = match only_counts && self.request.revision >= snapshot.meta.revision {
            true => self.count_latest(&snapshot.store, &rest)?,
            false => self.visit(&snapshot, &rest, wanted, take)?,
        };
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

    /// A step that only counts keys of the latest revision. Returns where to go on, unless the range has ended.
    fn count_latest(&mut self, store: &Store, rest: &KeyRange) -> Result<Option<Bytes>, EngineError> {
        let Some(bounds) = rest.bounds() else { return Ok(None) };
        let tally = store.count(LATEST, bounds, self.reader.limit().keys.max(1))?;
        self.count += tally.rows as i64;
        Ok(tally.next)
    }

    /// Any other step. Returns the same.
    fn visit(
        &mut self,
        snapshot: &Snapshot,
        rest: &KeyRange,
        wanted: i64,
        take: &mut Take<'_>,
    ) -> Result<Option<Bytes>, EngineError> {
        let (mut keys_left, mut stopped_at) = (self.reader.limit().keys.max(1), None);
        let tail = self.tail.get_or_insert(None);
        visit_at(&snapshot.store, rest, (self.request.revision, snapshot.meta.revision), |key, pair| {
            if let Some((_, count)) = tail.take_if(|(from, _)| key >= *from) {
                self.total = Some(self.count + count);
            }
            if let Some(total) = self.total.filter(|_| self.count >= wanted) {
                self.count = total;
                return Ok(false);
            }
            let exists = pair.is_some();
            let beyond = (exists && self.count + 1 == wanted).then(|| [&key[..], b"\0"].concat().into());
            stopped_at = match pair.filter(|_| self.count < wanted) {
                _ if keys_left == 0 => Some(key),
                None => None,
                Some(pair) if self.request.keys_only => {
                    take(&snapshot.store, key, Pair { value: Value::Inline(Bytes::new()), ..pair.decode()? })?
                }
                Some(pair) => take(&snapshot.store, key, pair.decode()?)?,
            };
            if stopped_at.is_none() {
                (keys_left, self.count) = (keys_left - 1, self.count + i64::from(exists));
                if beyond.is_some() {
                    self.beyond = beyond;
                }
            }
            Ok(stopped_at.is_none())
        })?;
        Ok(stopped_at)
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

    fn hold(&mut self) -> Result<Arc<Snapshot>, ReadError> {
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

/// Is offered a key and its pair, and returns the key if it does not take them.
type Take<'a> = dyn FnMut(&Store, Bytes, Pair) -> Result<Option<Bytes>, EngineError> + 'a;

/// Counts and sizes a range in steps, without reading separate values.
pub struct Measure {
    start: Listing,
    ahead: Listing,
    /// The wanted pairs, until they outgrow `whole_bytes_max`.
    held: Option<Vec<(Bytes, Pair)>>,
    bytes: usize,
    whole_bytes_max: usize,
    encoded_len: usize,
}

/// What a [`Measure`] found.
pub enum Measured {
    /// The store's revision, and the whole response.
    Whole(Revision, RangeResponse),
    /// The listing from its beginning, which will not count again; the response without its pairs; and their encoded length.
    Long(Box<Listing>, RangeResponse, usize),
}

impl Measure {
    /// Visits as many keys as the reader's [limit](Reader::within) allows. `None`: more are left. `encoded_len` is given each wanted
    /// pair without its value, and the length of that value.
    ///
    /// # Errors
    /// As for a range.
    pub fn step(&mut self, encoded_len: fn(KeyValue, usize) -> usize) -> Result<Option<Measured>, ReadError> {
        let has_ended = self.ahead.walk(&mut |_, key, pair| {
            self.bytes = self.bytes.saturating_add(size_bytes(&key, &pair));
            match &mut self.held {
                Some(held) if self.bytes <= self.whole_bytes_max || held.is_empty() => {
                    held.push((key.clone(), pair.clone()))
                }
                held => *held = None,
            }
            let len = encoded_len(pair.to_key_value(key, Bytes::new()), pair.value.len());
            self.encoded_len = self.encoded_len.saturating_add(len);
            Ok(None)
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
        let kvs = held.into_iter().map(|(key, pair)| values::key_value_uncached(&snapshot.store, key, pair));
        response.kvs = kvs.collect::<Result<_, _>>()?;
        Ok(Some(Measured::Whole(self.start.current, response)))
    }

    /// At most the memory that it holds between two steps.
    pub fn held_bytes(&self) -> usize {
        if self.held.is_some() { self.bytes } else { 0 }
    }
}
