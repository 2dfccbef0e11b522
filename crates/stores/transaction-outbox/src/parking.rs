//! Moves one subscriber's keys between its [`Window`] and the marks on disk, so that any number of keys can fail.
//!
//! ```text
//!   log ──▶ window ──surplus, from the end of a key's queue──▶ marks ◀── log, if the key has a mark
//!              ▲──── the oldest message; the next of a key; two sweeps ──┘
//! ```
//!
//! **Invariant** (ParkedLast): every waiting message that has been read is in the window or has a mark, and the window has the
//! oldest messages of a key or none. That keeps each key's order.

use std::time::Duration;

use service_kit::ApiError;
use sim_hooks::{planted, reached};
use tokio::time::Instant;

use crate::entry::{self, Entry};
use crate::frontier::{self, KeyHash};
use crate::parked::{Lot, Mark, Place};
use crate::relay::Reader;
use crate::window::Window;
use crate::{BATCH_MESSAGES_MAX, Outbox};

/// After the next write had no room, or a sweep's step has found nothing.
const PAUSE: Duration = Duration::from_millis(20);

pub struct Parking<'a> {
    outbox: &'a Outbox,
    lot: Lot,
    /// No message from this index on has a mark. A healthy subscriber is past it, and looks nothing up.
    marked_below: u64,
    /// By [`Kind`]. Keys that have not been tried have a sweep of their own, so that they do not wait for the retries of others.
    sweeps: [Sweep; 2],
    /// Set when there was no room for a mark.
    full_until: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Untried,
    Failed,
}

/// Goes through the parked keys in the order of their hashes.
#[derive(Default)]
struct Sweep {
    /// The next key of the round under way.
    from: Option<KeyHash>,
    needs_another_round: bool,
    paused_until: Option<Instant>,
}

impl Kind {
    fn of(mark: Mark) -> Kind {
        if mark.failed_calls.is_some() { Kind::Failed } else { Kind::Untried }
    }
}

impl<'a> Parking<'a> {
    pub fn new(Reader { outbox, destination, name }: &Reader<'a>) -> Parking<'a> {
        let lot = Lot::new(destination, name);
        let logs = outbox.logs();
        let marked_below = match logs.parked.first_in(&outbox.store, &lot, Place::FIRST..=Place::LAST) {
            Ok(None) => 0,
            // The error comes again at the first message, and is reported then.
            Ok(Some(_)) | Err(_) => logs.get(destination).map_or(0, |open| open.log.head().index),
        };
        Parking { outbox, lot, marked_below, sweeps: Default::default(), full_until: None }
    }

    /// Whether an earlier sender has parked a message that is being read. A sweep then comes to it.
    pub fn inherits(&mut self, place: Place) -> Result<bool, ApiError> {
        let Some(mark) = self.mark_of(place)? else { return Ok(false) };
        self.sweeps[Kind::of(mark) as usize].needs_another_round = true;
        Ok(true)
    }

    /// Adds a message that is being read to the window, or parks it behind its key. Returns whether there was room.
    pub fn add(&mut self, window: &mut Window, place: Place, committed_ms: u64) -> Result<bool, ApiError> {
        let is_key_parked = self.oldest_of(place.key, 0, place.index)?.is_some();
        planted!(ParkedKeyIsOvertaken => let is_key_parked = false);
        if is_key_parked {
            reached!("a new message is parked behind its key");
            return self.park(place, Mark { committed_ms, failed_calls: None });
        }
        window.push(place.index, place.key, committed_ms);
        Ok(true)
    }

    /// Parks what the window has too much of, as far as there is room.
    pub fn shed(&mut self, window: &mut Window) -> Result<(), ApiError> {
        planted!(OutboxNeverParks => return Ok(()));
        while let Some((place, mark)) = window.surplus()
            && self.park(place, mark)?
        {
            window.evict(place);
            if !window.has_key(place.key) {
                reached!("a key is parked");
                self.sweeps[Kind::of(mark) as usize].needs_another_round = true;
            }
        }
        Ok(())
    }

    /// Brings parked keys back, as far as the window wants them. Returns whether a sweep has found any.
    pub fn refill(&mut self, window: &mut Window, read_to: u64, now: Instant) -> Result<bool, ApiError> {
        let Some(oldest) = self.cursor_if_marked().filter(|_| window.is_keyed() && !window.is_full()) else {
            return Ok(false);
        };
        // The oldest message holds back the log's deletion, and its age and failure are the subscriber's health.
        if oldest < read_to && window.oldest_index() != Some(oldest) {
            let page = entry::read(&self.outbox.store, &self.lot.destination, oldest..oldest + 1, 0)?;
            self.restore(window, place_of(&page[0]), read_to)?;
        }
        let has_failed = window.wants_retries() && self.sweep(Kind::Failed, window, read_to, now)?;
        let has_untried = window.has_idle_call() && self.sweep(Kind::Untried, window, read_to, now)?;
        Ok(has_failed || has_untried)
    }

    /// A message has left the window for good. The next one of its key follows.
    pub fn handle_passed(&mut self, window: &mut Window, place: Place, read_to: u64) {
        if place.index >= self.marked_below {
            return;
        }
        if let Err(error) = self.unmark(place).and_then(|()| self.restore(window, place.next(), read_to)) {
            tracing::warn!("cannot read the parked messages of {}: {error}", self.lot.destination);
            self.sweep_again();
        }
    }

    /// Keys may have lost their oldest message without a call.
    pub fn sweep_again(&mut self) {
        self.sweeps.iter_mut().for_each(|sweep| sweep.needs_another_round = true);
    }

    /// Whether calls have to wait until more marks are deleted.
    pub fn holds_calls_back(&mut self, now: Instant) -> bool {
        let is_behind = self.cursor_if_marked().is_some() && self.outbox.logs().parked.is_behind();
        if is_behind {
            self.full_until = Some(now + PAUSE);
        }
        is_behind
    }

    pub fn is_full(&self, now: Instant) -> bool {
        self.full_until > Some(now)
    }

    pub fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let pauses = self.sweeps.iter().map(|sweep| sweep.paused_until).chain([self.full_until]);
        pauses.flatten().filter(|time| *time > now).min()
    }

    /// Looks at the next few keys. Returns whether it has brought any back.
    fn sweep(
        &mut self,
        kind: Kind,
        window: &mut Window,
        read_to: u64,
        now: Instant,
    ) -> Result<bool, ApiError> {
        let sweep = &mut self.sweeps[kind as usize];
        if sweep.from.is_none() && std::mem::take(&mut sweep.needs_another_round) {
            sweep.from = Some(0);
        }
        if sweep.from.is_none() || sweep.paused_until > Some(now) {
            return Ok(false);
        }
        let mut has_found = false;
        for _ in 0..BATCH_MESSAGES_MAX.get() {
            let Some(from) = self.sweeps[kind as usize].from else { break };
            let rest = Place { key: from, index: 0 }..=Place::LAST;
            let next = self.outbox.logs().parked.first_in(&self.outbox.store, &self.lot, rest)?;
            let key = next.map(|(place, _)| place.key);
            if let Some(key) = key.filter(|key| !window.has_key(*key))
                && let Some((place, mark)) = self.oldest_of(key, 0, read_to)?
                && Kind::of(mark) == kind
            {
                reached!("a sweep brings a parked key back");
                window.restore(now, place, mark);
                has_found = true;
            }
            self.sweeps[kind as usize].from = key.and_then(|key| key.checked_add(1));
        }
        self.sweeps[kind as usize].paused_until = (!has_found).then(|| now + PAUSE);
        Ok(has_found)
    }

    /// Brings a key back unless the window has it. None of its messages before `from` waits.
    fn restore(&self, window: &mut Window, from: Place, read_to: u64) -> Result<(), ApiError> {
        if window.is_keyed()
            && !window.has_key(from.key)
            && let Some((place, mark)) = self.oldest_of(from.key, from.index, read_to)?
        {
            window.restore(Instant::now(), place, mark);
        }
        Ok(())
    }

    /// The first message of a key from the index `from` on and below `end` that is parked and waits.
    fn oldest_of(&self, key: KeyHash, from: u64, end: u64) -> Result<Option<(Place, Mark)>, ApiError> {
        let Some(cursor) = self.cursor_if_marked() else { return Ok(None) };
        let logs = self.outbox.logs();
        let Some(open) = logs.get(&self.lot.destination) else { return Ok(None) };
        let mut from = Place { key, index: from.max(cursor) };
        while from.index < end {
            match logs.parked.first_in(&self.outbox.store, &self.lot, from..=Place { key, index: end - 1 })? {
                Some((place, _)) if !open.log.waits(&self.lot.reader, place.index) => from = place.next(),
                found => return Ok(found),
            }
        }
        Ok(None)
    }

    /// The index of the oldest waiting message, if any waiting message may have a mark.
    fn cursor_if_marked(&self) -> Option<u64> {
        if self.marked_below == 0 {
            return None;
        }
        let waiting = self.outbox.logs().get(&self.lot.destination)?.log.readable(&self.lot.reader)?;
        Some(waiting.start).filter(|oldest| *oldest < self.marked_below)
    }

    fn mark_of(&self, place: Place) -> Result<Option<Mark>, ApiError> {
        if place.index >= self.marked_below {
            return Ok(None);
        }
        self.outbox.logs().parked.get(&self.outbox.store, &self.lot, place)
    }

    fn unmark(&self, place: Place) -> Result<(), ApiError> {
        if self.mark_of(place)?.is_some() {
            self.outbox.logs().parked.remove(&self.lot, place);
            self.outbox.cursors_moved.notify_one();
        }
        Ok(())
    }

    fn park(&mut self, place: Place, mark: Mark) -> Result<bool, ApiError> {
        let has_room = self.outbox.logs().park(&self.outbox.store, &self.lot, place, mark)?;
        if has_room {
            self.marked_below = self.marked_below.max(place.index + 1);
            self.outbox.cursors_moved.notify_one();
        } else {
            self.full_until = Some(Instant::now() + PAUSE);
        }
        Ok(has_room)
    }
}

pub fn place_of(entry: &Entry) -> Place {
    let key = frontier::hash(entry.message().key.as_deref());
    planted!(OutboxReordersKey => let key = frontier::hash(Some(&entry.message().id)));
    Place { key, index: entry.index }
}
