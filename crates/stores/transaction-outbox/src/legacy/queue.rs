//! The undelivered messages of one destination.

use std::collections::{BTreeSet, VecDeque};

use service_kit::outbox::Queued;
use tokio::time::Instant;

const BATCH_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub struct Queue {
    /// In the order of their positions, unless [`Queue::postpone`] has changed it.
    entries: VecDeque<Entry>,
    bytes: usize,
    last_error: String,
}

struct Entry {
    queued: Queued,
    failing_since: Option<Instant>,
}

impl Queue {
    pub fn push(&mut self, queued: Queued) {
        self.bytes += queued.message.bytes();
        self.entries.push_back(Entry { queued, failing_since: None });
    }

    pub fn messages(&self) -> impl ExactSizeIterator<Item = &Queued> {
        self.entries.iter().map(|entry| &entry.queued)
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Since when a message that is still here has been refused, and the last error.
    pub fn failure(&self) -> Option<(Instant, &str)> {
        let since = self.entries.iter().filter_map(|entry| entry.failing_since).min()?;
        Some((since, &self.last_error))
    }

    /// The first messages.
    pub fn batch(&self, count_max: usize) -> Vec<Queued> {
        let mut bytes = 0;
        let has_room = |queued: &&Queued| {
            let before = bytes;
            bytes += queued.message.bytes();
            before < BATCH_BYTES_MAX
        };
        self.messages().take(count_max).take_while(has_room).cloned().collect()
    }

    pub fn remove_delivered(&mut self, batch: &[Queued]) {
        let delivered = self.entries.drain(..self.left_of(batch));
        self.bytes -= delivered.map(|entry| entry.queued.message.bytes()).sum::<usize>();
    }

    /// Returns whether the error differs from the last one, or is the first for these messages.
    pub fn note_failure(&mut self, batch: &[Queued], error: &str) -> bool {
        let is_new = self.failure().is_none_or(|(_, last)| last != error);
        let count = self.left_of(batch);
        for entry in self.entries.iter_mut().take(count) {
            entry.failing_since.get_or_insert_with(Instant::now);
        }
        error.clone_into(&mut self.last_error);
        is_new
    }

    /// Moves the batch behind the other messages.
    pub fn postpone(&mut self, batch: &[Queued]) {
        self.entries.rotate_left(self.left_of(batch));
    }

    pub fn remove(&mut self, positions: &BTreeSet<&String>) {
        self.entries.retain(|entry| !positions.contains(&entry.queued.position));
        self.bytes = self.messages().map(|queued| queued.message.bytes()).sum();
    }

    /// How many messages of the last batch are still at the front. An operator may have discarded some meanwhile.
    fn left_of(&self, batch: &[Queued]) -> usize {
        self.messages().take_while(|queued| batch.iter().any(|it| it.position == queued.position)).count()
    }
}
