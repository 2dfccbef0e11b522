//! Puts a key together from its pieces. It collects the elements of a collection, and adds many at a time.

use std::sync::Arc;

use super::piece::Piece;
use crate::store::{Blob, End, Entry, Value, is_full_chunk};

pub(crate) struct Assembly {
    entry: Entry,
    /// What the entry still lacks. Only the list that suits its type is used.
    elements: Vec<Blob>,
    scored: Vec<(Blob, f64)>,
    fields: Vec<([Blob; 2], u64)>,
    deadlines: Vec<(Blob, i64)>,
    /// Of the strings in those.
    bytes: usize,
}

impl Assembly {
    /// Continues `entry`, which came from a head and perhaps some of the later pieces.
    pub(crate) fn new(entry: Entry) -> Assembly {
        Assembly {
            entry,
            elements: Vec::new(),
            scored: Vec::new(),
            fields: Vec::new(),
            deadlines: Vec::new(),
            bytes: 0,
        }
    }

    /// Returns `None` if the piece does not belong to such a value.
    pub(crate) fn add(&mut self, piece: Piece) -> Option<()> {
        match (piece, &mut self.entry.value) {
            (Piece::Element(bytes), Value::String(string)) => string.to_mut().extend_from_slice(&bytes),
            (Piece::Element(element), Value::List(_) | Value::Set(_)) => {
                self.bytes += element.len();
                self.elements.push(element);
            }
            (Piece::Field(name, value, order, expires_ms), Value::Hash(_)) => {
                self.bytes += name.len() + value.len();
                self.deadlines.extend(expires_ms.map(|ms| (name.clone(), ms)));
                self.fields.push(([name, value], order));
            }
            (Piece::Scored(member, score), Value::SortedSet(_)) => {
                self.bytes += member.len();
                self.scored.push((member, score));
            }
            (piece, Value::Stream(stream)) => piece.add_to_stream(Arc::make_mut(stream))?,
            _ => return None,
        }
        if is_full_chunk(self.elements.len() + self.scored.len() + self.fields.len(), self.bytes) {
            self.flush();
        }
        Some(())
    }

    pub(crate) fn finish(mut self) -> Entry {
        self.flush();
        self.entry
    }

    fn flush(&mut self) {
        match &mut self.entry.value {
            Value::List(list) => list.push_all(End::Back, self.elements.drain(..)),
            Value::Set(set) => drop(set.insert_all(self.elements.drain(..))),
            Value::SortedSet(set) => set.insert_all(self.scored.drain(..)),
            Value::Hash(hash) => {
                hash.insert_all_in_order(&std::mem::take(&mut self.fields));
                self.deadlines.drain(..).for_each(|(name, ms)| hash.expire_at(&name, ms));
            }
            Value::String(_) | Value::Stream(_) => {}
        }
        self.bytes = 0;
    }
}
