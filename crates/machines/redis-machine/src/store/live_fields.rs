//! A hash as commands read it: without the fields that have expired and still wait to be removed.

use super::cell::Element;
use super::hash::{Field, Hash};

#[derive(Clone, Copy, Debug)]
pub(crate) struct LiveFields<'a> {
    pub(crate) stored: &'a Hash,
    /// How many stored fields it hides.
    pub(crate) expired: usize,
    now_ms: i64,
}

impl<'a> LiveFields<'a> {
    #[inline]
    pub(crate) fn new(stored: &'a Hash, now_ms: i64) -> LiveFields<'a> {
        LiveFields { stored, expired: stored.count_expired(now_ms), now_ms }
    }

    pub(crate) fn len(self) -> usize {
        self.stored.len() - self.expired
    }

    /// Whether a stored field is shown.
    #[inline]
    pub(crate) fn shows(self, field: &[u8]) -> bool {
        self.expired == 0 || !self.stored.is_expired(field, self.now_ms)
    }

    #[inline]
    pub(crate) fn get(self, field: &[u8]) -> Option<Element<'a>> {
        self.stored.get(field).filter(|_| self.shows(field))
    }

    /// The stored field with this rank, if it is shown.
    pub(crate) fn at(self, rank: usize) -> Option<Field<'a>> {
        self.stored.range(rank..rank + 1).find(|field| self.shows(&field.name))
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Field<'a>> {
        self.stored.range(0..self.stored.len()).filter(move |field| self.shows(&field.name))
    }

    /// The fields in insertion order.
    pub(crate) fn listing(self) -> Vec<Field<'a>> {
        let mut fields = Vec::with_capacity(self.len());
        fields.extend(self.iter());
        fields.sort_unstable_by_key(|field| field.order);
        fields
    }
}
