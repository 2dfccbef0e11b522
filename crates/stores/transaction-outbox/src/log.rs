//! One destination's messages as a log, with a cursor for each reader. It holds numbers only; the messages are rows in `system`.
//!
//! ```text
//!   deleted ≤ the slowest cursor ≤ … ≤ the fastest cursor ≤ seen ≤ head
//! ```
//!
//! Invariants, asserted by [`Log::check`]:
//! - KeptUntilTaken  No message is deleted before every cursor has passed it.
//! - NoneMissed      No cursor passes a message before the subscribers have been read since that message was stored. So whoever
//!   subscribed before its commit has a cursor by then.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use service_kit::outbox::Destination;
use sim_hooks::knob;
use types::assert_invariant;

use crate::frontier::Frontier;
use crate::runs::Runs;

/// The only reader of a stream or a list. In a topic that has lost all subscribers, it keeps the messages for the next one.
pub const SOLE_READER: &str = "";

/// Messages that one reader can have discarded ahead of its cursor.
pub const SKIPPED_MAX: usize = 256;

/// The keys of all frontiers that are stored for one log.
const STORED_KEYS_MAX: usize = 4096;

knob! {
    /// Runs that are stored for one log. A new leader finds the others by the frontiers.
    const STORED_RUNS_MAX: usize = 1024, simulated: 1..=4;
}

/// A place between two messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Offset {
    /// The number of the message that follows.
    pub index: u64,
    /// The bytes of all bodies before it.
    pub bytes: u64,
}

/// So many messages, with so many bytes in their bodies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Amount {
    pub messages: u64,
    pub bytes: u64,
}

/// It is stored as it stands here, so fields may be added but not renamed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Log {
    pub destination: Destination,
    /// The rows below this index are gone.
    deleted: u64,
    /// Where the stored messages ended when the subscribers were last read.
    seen: Offset,
    head: Offset,
    /// By `Subscriber::cursor`. It is never empty.
    cursors: BTreeMap<String, Cursor>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Cursor {
    next: Offset,
    /// Tells the subscribers apart in their calls, and stays while a message is repeated. It is 0 for one that began alone.
    number: u64,
    /// The discarded messages after `next`: their indexes and sizes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    skipped: BTreeMap<u64, u64>,
    /// The delivered messages after `next`. They have a row of their own, since every append rewrites the log's row.
    #[serde(skip)]
    taken: Runs,
    /// Stored with `taken`.
    #[serde(skip)]
    frontier: Frontier,
}

/// What a reader has taken ahead of its cursor. It is stored as it stands here.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Taken {
    runs: Runs,
    #[serde(skip_serializing_if = "Option::is_none")]
    frontier: Option<Frontier>,
}

/// A reader has [`SKIPPED_MAX`] discarded messages ahead of it.
#[derive(Debug, PartialEq, Eq)]
pub struct TooManySkipped;

impl Log {
    /// An empty log. No earlier log of the destination may have used an index from `first` on.
    pub fn new(destination: Destination, first: u64) -> Log {
        let start = Offset { index: first, bytes: 0 };
        let cursors = [(SOLE_READER.to_owned(), Cursor::at(start))].into();
        Log { destination, deleted: first, seen: start, head: start, cursors }
    }

    /// Adds a message of this size, and returns its index.
    pub fn append(&mut self, bytes: u64) -> u64 {
        let index = self.head.index;
        self.head = Offset { index: index + 1, bytes: self.head.bytes + bytes };
        index
    }

    /// Puts a message of this size before the next one of the [`SOLE_READER`], and returns its index. The row there is gone or passed.
    pub fn prepend(&mut self, bytes: u64) -> u64 {
        let cursor = self.cursors.values_mut().next().expect("a log has a cursor");
        cursor.next.index -= 1;
        self.deleted = self.deleted.min(cursor.next.index);
        self.seen.bytes += bytes;
        self.head.bytes += bytes;
        cursor.next.index
    }

    /// These readers were found after the messages up to `stored` had been stored. Returns whether the cursors have changed.
    ///
    /// A new reader gets what was stored since the last look. If none of the former ones remains, it gets their backlog too.
    /// The `departed` keep the cursors that they have until [`remove_departed`](Log::remove_departed), and leave their backlog to nobody.
    pub fn set_readers(&mut self, readers: &[&str], departed: &[&str], stored: Offset) -> bool {
        let readers = if readers.is_empty() { &[SOLE_READER] } else { readers };
        let before = self.cursors.len();
        let has_survivor = self.readers().any(|reader| readers.contains(&reader));
        let former = self.cursors.iter().filter(|(reader, _)| !departed.contains(&reader.as_str()));
        let start = match former.map(|(_, cursor)| cursor).min_by_key(|cursor| cursor.next) {
            Some(slowest) if !has_survivor => slowest.for_heir(),
            _ => Cursor::at(self.seen),
        };
        self.cursors
            .retain(|reader, _| readers.contains(&reader.as_str()) || departed.contains(&reader.as_str()));
        let kept = self.cursors.len();
        for reader in readers {
            if !self.cursors.contains_key(*reader) {
                let last = self.cursors.values().map(|cursor| cursor.number).max().unwrap_or(0);
                let number = if readers.len() == 1 { 0 } else { last + 1 };
                self.cursors.insert((*reader).to_owned(), Cursor { number, ..start.clone() });
            }
        }
        self.seen = self.seen.max(stored);
        kept != before || kept != self.cursors.len()
    }

    /// Removes a cursor that [`set_readers`](Log::set_readers) has kept for a departed reader, and so beside another.
    pub fn remove_departed(&mut self, reader: &str) {
        self.cursors.remove(reader);
    }

    /// Removes the cursor `former`, and moves `heir` back to it if it was behind. Returns whether there was such a cursor.
    pub fn hand_over(&mut self, former: &str, heir: &str) -> bool {
        let Some(former) = self.cursors.remove(former).map(|it| it.for_heir()) else { return false };
        let heir = self.cursors.entry(heir.to_owned()).or_insert_with(|| former.clone());
        if former.next.index < heir.next.index {
            *heir = Cursor { number: heir.number, ..former };
        }
        true
    }

    /// A reader has taken this message, or has set it aside.
    pub fn take(&mut self, reader: &str, index: u64, bytes: u64) {
        let is_waiting = self.waits(reader, index);
        if let Some(cursor) = self.cursors.get_mut(reader).filter(|_| is_waiting) {
            cursor.taken.insert(index, bytes);
            cursor.advance(self.seen);
        }
    }

    pub fn frontier(&self, reader: &str) -> Option<&Frontier> {
        self.cursors.get(reader).map(|cursor| &cursor.frontier)
    }

    /// Keeps a reader's frontier, unless the known one reaches further. Returns whether it has to be saved.
    pub fn set_frontier(&mut self, reader: &str, frontier: Frontier) -> bool {
        let Some(cursor) = self.cursors.get_mut(reader) else { return false };
        let is_news = !cursor.taken.is_empty()
            && cursor.frontier.indexes.end <= frontier.indexes.end
            && cursor.frontier != frontier;
        if is_news {
            cursor.frontier = frontier;
        }
        is_news
    }

    /// What readers have taken ahead of their cursors, as it is to be stored.
    pub fn taken(&self) -> BTreeMap<String, Taken> {
        let ahead = || self.cursors.iter().filter(|(_, cursor)| cursor.has_taken_ahead());
        let readers = ahead().count();
        let stored = |Cursor { next, taken, frontier, .. }: &Cursor| {
            let fits = frontier.waiting.len() <= STORED_KEYS_MAX / readers;
            Taken {
                runs: taken.first(STORED_RUNS_MAX.get() / readers),
                frontier: (fits && next.index < frontier.indexes.end).then(|| frontier.clone()),
            }
        };
        ahead().map(|(reader, cursor)| (reader.clone(), stored(cursor))).collect()
    }

    /// Adds a stored result of [`taken`](Log::taken), which may be older than the cursors.
    pub fn restore_taken(&mut self, taken: BTreeMap<String, Taken>) {
        for (reader, Taken { mut runs, frontier: stored }) in taken {
            let Some(Cursor { next, skipped, taken, frontier, .. }) = self.cursors.get_mut(&reader) else {
                continue;
            };
            runs.retain(|start, end| {
                next.index < start && end <= self.seen.index && skipped.range(start..end).next().is_none()
            });
            *taken = runs;
            *frontier = stored.unwrap_or_default();
        }
    }

    /// A reader is not to get this message. Returns whether it was still waiting for it.
    ///
    /// # Errors
    /// It is not the reader's next message, and there is no room to remember it.
    pub fn pass(&mut self, reader: &str, index: u64, bytes: u64) -> Result<bool, TooManySkipped> {
        let is_waiting = self.waits(reader, index);
        let Some(cursor) = self.cursors.get_mut(reader).filter(|_| is_waiting) else { return Ok(false) };
        if index != cursor.next.index && cursor.skipped.len() >= SKIPPED_MAX {
            return Err(TooManySkipped);
        }
        cursor.skipped.insert(index, bytes);
        cursor.advance(self.seen);
        Ok(true)
    }

    /// A reader is to get none of its waiting messages. Returns how many they were.
    pub fn pass_all(&mut self, reader: &str) -> u64 {
        let Some(cursor) = self.cursors.get_mut(reader) else { return 0 };
        let passed = cursor.before(self.seen).messages;
        *cursor = Cursor { number: cursor.number, ..Cursor::at(self.seen) };
        passed
    }

    /// The indexes of up to `count_max` rows that all readers have passed, which the caller must delete.
    pub fn take_garbage(&mut self, count_max: u64) -> Range<u64> {
        let garbage = self.deleted..self.slowest().1.next.index.min(self.deleted + count_max);
        self.deleted = garbage.end;
        garbage
    }

    pub fn has_taken_ahead(&self) -> bool {
        self.cursors.values().any(Cursor::has_taken_ahead)
    }

    pub fn has_garbage(&self) -> bool {
        self.deleted < self.slowest().1.next.index
    }

    /// Whether no row is left.
    pub fn is_empty(&self) -> bool {
        self.deleted == self.head.index
    }

    pub fn head(&self) -> Offset {
        self.head
    }

    pub fn readers(&self) -> impl Iterator<Item = &str> {
        self.cursors.keys().map(String::as_str)
    }

    /// The indexes from a reader's next message to the last one that it may get now; `None` if there is no such reader.
    pub fn readable(&self, reader: &str) -> Option<Range<u64>> {
        Some(self.cursors.get(reader)?.next.index..self.seen.index)
    }

    /// The first consecutive indexes from `from` on that wait for a reader; `None` if there is no such reader.
    pub fn waiting_from(&self, reader: &str, from: u64) -> Option<Range<u64>> {
        let cursor = self.cursors.get(reader)?;
        let mut start = from.max(cursor.next.index);
        while let Some(end) = cursor.passed_until(start) {
            start = end;
        }
        let skipped = cursor.skipped.range(start..).next().map(|(index, _)| *index);
        Some(start..skipped.into_iter().chain(cursor.taken.next_start(start)).fold(self.seen.index, u64::min))
    }

    /// Whether a reader may get this message, and has not passed it.
    pub fn waits(&self, reader: &str, index: u64) -> bool {
        let waits = |cursor: &Cursor| {
            (cursor.next.index..self.seen.index).contains(&index) && cursor.passed_until(index).is_none()
        };
        self.cursors.get(reader).is_some_and(waits)
    }

    /// Whether a reader is gone, or has taken, set aside or discarded this message.
    pub fn has_passed(&self, reader: &str, index: u64) -> bool {
        !self.cursors.contains_key(reader) || (index < self.seen.index && !self.waits(reader, index))
    }

    /// See [`Call::number`](service_kit::outbox::Call::number).
    pub fn number_of(&self, reader: &str) -> u64 {
        self.cursors.get(reader).map_or(0, |cursor| cursor.number)
    }

    pub fn waiting_for(&self, reader: &str) -> Amount {
        self.cursors.get(reader).map(|cursor| cursor.before(self.head)).unwrap_or_default()
    }

    /// The slowest reader, and all that is kept because of it.
    pub fn retained(&self) -> (&str, Amount) {
        let (reader, cursor) = self.slowest();
        (reader, Cursor::at(cursor.next).before(self.head))
    }

    /// Whether the invariants hold. A stored log that breaks them is damaged.
    pub fn is_sound(&self) -> bool {
        self.keeps_untaken() && self.misses_none()
    }

    pub fn check(&self) {
        assert_invariant!(self.keeps_untaken(), KeptUntilTaken, "{self:?}");
        assert_invariant!(self.misses_none(), NoneMissed, "{self:?}");
    }

    fn keeps_untaken(&self) -> bool {
        !self.cursors.is_empty() && self.cursors.values().all(|cursor| self.deleted <= cursor.next.index)
    }

    fn misses_none(&self) -> bool {
        let stays_behind = |cursor: &Cursor| {
            cursor.next.index <= self.seen.index
                && cursor.skipped.last_key_value().is_none_or(|(index, _)| *index < self.seen.index)
        };
        self.cursors.values().all(stays_behind) && self.seen <= self.head
    }

    fn slowest(&self) -> (&str, &Cursor) {
        let cursors = self.cursors.iter().map(|(reader, cursor)| (reader.as_str(), cursor));
        cursors.min_by_key(|(_, cursor)| cursor.next).expect("a log has a cursor")
    }
}

impl Cursor {
    fn at(next: Offset) -> Cursor {
        Cursor {
            next,
            number: 0,
            skipped: BTreeMap::new(),
            taken: Runs::default(),
            frontier: Frontier::default(),
        }
    }

    /// A frontier is true only beside the marks of its own reader's parked messages, so another reader must not get it.
    fn for_heir(&self) -> Cursor {
        Cursor { frontier: Frontier::default(), ..self.clone() }
    }

    fn has_taken_ahead(&self) -> bool {
        !self.taken.is_empty() || self.next.index < self.frontier.indexes.end
    }

    /// Moves on to the first message that it has not passed.
    fn advance(&mut self, seen: Offset) {
        loop {
            let skipped = self.skipped.remove(&self.next.index).map(|bytes| Amount { messages: 1, bytes });
            let Some(passed) = skipped.or_else(|| self.taken.remove(self.next.index)) else { break };
            self.next =
                Offset { index: self.next.index + passed.messages, bytes: self.next.bytes + passed.bytes };
        }
        // The size of an unreadable message is not known.
        if self.next.index == seen.index {
            self.next = seen;
        }
    }

    /// If it has passed this message ahead of `next`, the next index that may be waiting.
    fn passed_until(&self, index: u64) -> Option<u64> {
        self.taken.end_of(index).or_else(|| self.skipped.contains_key(&index).then_some(index + 1))
    }

    /// What it has not passed before `end`.
    fn before(&self, end: Offset) -> Amount {
        let taken = self.taken.total();
        Amount {
            messages: (end.index - self.next.index)
                .saturating_sub(self.skipped.len() as u64 + taken.messages),
            bytes: end
                .bytes
                .saturating_sub(self.next.bytes + self.skipped.values().sum::<u64>() + taken.bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Has the messages 10 to 13, of 5 bytes each.
    fn log_of(readers: &[&str]) -> Log {
        let mut log = Log::new(Destination::Topic("t".to_owned()), 10);
        assert_eq!([5; 4].map(|bytes| log.append(bytes)), [10, 11, 12, 13]);
        assert_eq!(log.readable(SOLE_READER), Some(10..10), "NoneMissed");
        assert!(log.set_readers(readers, &[], log.head()));
        log
    }

    #[test]
    fn a_message_is_kept_until_the_slowest_reader_has_passed_it() {
        let mut log = log_of(&["a", "b"]);
        assert_eq!(log.pass_all("a"), 4);
        assert!(log.take_garbage(9).is_empty());
        assert_eq!([10, 10, 11].map(|index| log.pass("b", index, 5)), [Ok(true), Ok(false), Ok(true)]);
        assert_eq!(log.retained(), ("b", Amount { messages: 2, bytes: 10 }));
        assert_eq!([1, 9].map(|count_max| log.take_garbage(count_max)), [10..11, 11..12]);
        assert!(log.set_readers(&["a"], &[], log.head()) && log.has_garbage());
        assert_eq!((log.take_garbage(9), log.is_empty()), (12..14, true));
        log.check();
    }

    #[test]
    fn a_new_reader_gets_the_backlog_only_if_nobody_else_would() {
        let mut log = log_of(&["a"]);
        log.append(5);
        assert!(
            log.set_readers(&["b", "a"], &[], log.head()) && !log.set_readers(&["a", "b"], &[], log.head())
        );
        assert_eq!([log.readable("a"), log.readable("b")], [Some(10..15), Some(14..15)]);
        assert_eq!([log.number_of("a"), log.number_of("b")], [0, 1]);
        log.set_readers(&[], &[], log.head());
        assert!(!log.has_garbage());
        log.set_readers(&["c", "d"], &[], log.head());
        assert_eq!(
            [log.readable("c"), log.readable("d"), log.readable("a")],
            [Some(10..15), Some(10..15), None]
        );
        assert_eq!([log.number_of("c"), log.number_of("d")], [1, 2]);
        log.check();
    }

    #[test]
    fn a_departed_reader_keeps_its_backlog_to_itself_and_gets_no_cursor_again() {
        let mut log = log_of(&["a", "b"]);
        log.pass("b", 10, 5).unwrap();
        assert!(!log.set_readers(&["b"], &["a"], log.head()));
        log.set_readers(&[], &["a"], log.head());
        assert_eq!([log.readable("a"), log.readable(SOLE_READER)], [Some(10..14), Some(11..14)]);
        log.remove_departed("a");
        assert!(!log.set_readers(&[], &["a"], log.head()));
        assert_eq!((log.readable("a"), log.take_garbage(9)), (None, 10..11));
        log.check();
    }

    #[test]
    fn a_cursor_jumps_over_discarded_messages() {
        let mut log = log_of(&["a"]);
        assert_eq!([11, 12, 14].map(|index| log.pass("a", index, 5)), [Ok(true), Ok(true), Ok(false)]);
        assert_eq!(log.waiting_for("a"), Amount { messages: 2, bytes: 10 });
        assert_eq!((log.pass("a", 10, 5), log.readable("a")), (Ok(true), Some(13..14)));

        let indexes: Vec<u64> = (0..=SKIPPED_MAX).map(|_| log.append(0)).collect();
        log.set_readers(&["a"], &[], log.head());
        let passed: Vec<_> = indexes.iter().map(|index| log.pass("a", *index, 0)).collect();
        assert_eq!(passed[SKIPPED_MAX - 1..], [Ok(true), Err(TooManySkipped)]);
        assert_eq!((log.pass("a", 13, 5), log.waiting_for("a").messages), (Ok(true), 1));
    }

    #[test]
    fn messages_that_overtake_a_stuck_one_are_one_run_and_outlast_the_leader() {
        let mut log = log_of(&["a"]);
        log.take("a", 13, 5);
        log.take("a", 11, 5);
        assert_eq!([0, 11].map(|from| log.waiting_from("a", from)), [Some(10..11), Some(12..13)]);
        log.take("a", 12, 5);
        let taken = crate::rows::encode(&log.taken());
        assert_eq!(taken, r#"{"a":{"runs":{"11":{"messages":3,"bytes":15}}}}"#);
        assert_eq!(log.waiting_for("a"), Amount { messages: 1, bytes: 5 });

        let restored = |log: &Log| {
            let mut restored: Log = serde_json::from_slice(&crate::rows::encode(log)).unwrap();
            restored.restore_taken(serde_json::from_slice(&taken).unwrap());
            restored
        };
        assert_eq!(restored(&log), log);
        log.take("a", 10, 5);
        assert_eq!(log.readable("a"), Some(14..14));
        assert_eq!(restored(&log), log, "runs that are older than the cursor are ignored");
    }

    #[test]
    fn an_heir_goes_on_from_the_slower_of_both_cursors() {
        for (former, heir, number) in [("slow", "fast", 2), ("fast", "slow", 1), ("slow", "new", 1)] {
            let mut log = log_of(&["slow", "fast"]);
            log.pass_all("fast");
            assert!(log.hand_over(former, heir) && !log.hand_over(former, heir));
            assert_eq!((log.readable(heir), log.number_of(heir)), (Some(10..14), number));
        }
    }

    #[test]
    fn the_stored_format_is_stable() {
        let stored = concat!(
            r#"{"destination":{"topic":"t"},"deleted":10,"seen":{"index":14,"bytes":20},"head":{"index":14,"bytes":20},"#,
            r#""cursors":{"a":{"next":{"index":10,"bytes":0},"number":0,"skipped":{"12":5}}}}"#,
        );
        let mut log = log_of(&["a"]);
        log.pass("a", 12, 5).unwrap();
        assert_eq!(crate::rows::encode(&log), stored);
        assert_eq!(serde_json::from_str::<Log>(stored).unwrap(), log);
    }
}
