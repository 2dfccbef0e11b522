//! Large values that have left the state, for another thread to free. No effect depends on when that happens.

use std::any::Any;

use crate::store::{Entry, Kind, Value};

/// A smaller value is freed at once.
const DEFERRED_BYTES_MIN: u64 = 64 << 10;

/// Fewer elements are freed at once when they leave a collection.
const DEFERRED_ELEMENTS_MIN: usize = 4_096;

/// How much more than the state held at the start of a batch may wait to be freed.
const MARGIN_BYTES: u64 = 64 << 20;

/// Dropping it frees the values.
#[derive(Debug, Default)]
pub struct Garbage {
    values: Vec<Box<dyn Any + Send>>,
    /// How many more bytes it takes. A batch that builds and deletes values in turn must not keep them all.
    room: u64,
}

impl Garbage {
    /// For a batch that starts on a state of `used_memory`.
    pub(crate) fn for_batch(used_memory: u64) -> Garbage {
        Garbage { values: Vec::new(), room: used_memory + MARGIN_BYTES }
    }

    /// How many values it holds.
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Whether there is nothing to free.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub(crate) fn add(&mut self, value: impl Any + Send, bytes: u64) {
        if (DEFERRED_BYTES_MIN..=self.room).contains(&bytes) {
            self.room -= bytes;
            self.push(value);
        }
    }

    /// Takes a value whatever its size.
    pub(crate) fn push(&mut self, value: impl Any + Send) {
        self.values.push(Box::new(value));
    }

    pub(crate) fn add_entry(&mut self, entry: Entry) {
        // A string is one allocation.
        if !matches!(entry.value, Value::String(_)) {
            let bytes = entry.measure(b"").size.packed;
            self.add(entry, bytes);
        }
    }

    /// Takes the result of [`copy_before_removal`].
    pub(crate) fn add_copy(&mut self, copy: Option<Value>) {
        if let Some(value) = copy {
            self.add_entry(Entry::new(value, None, 0));
        }
    }
}

/// A copy of a collection, if it is about to lose many elements. It shares the blocks, so the removal frees none of them.
pub(crate) fn copy_before_removal<T: Kind + Clone>(collection: &T, removed: usize) -> Option<Value> {
    (removed >= DEFERRED_ELEMENTS_MIN).then(|| collection.clone().into_value())
}
