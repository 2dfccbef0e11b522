//! Bounds what the ranges of one request visit and return. It is each member's own, so it never changes what is written.

use crate::KeyValue;
use crate::record::Pair;

/// What is left for a request's ranges. Past either, the request fails with [`ResponseTooLarge`](crate::KvError::ResponseTooLarge).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimit {
    /// Keys to visit, also if they are only counted or compared, or did not exist at the revision.
    pub keys: usize,
    /// Bytes of pairs to hold.
    pub bytes: usize,
}

impl ReadLimit {
    /// No limit.
    pub const NONE: ReadLimit = ReadLimit { keys: usize::MAX, bytes: usize::MAX };

    pub(crate) fn is_reached(self) -> bool {
        self.keys == 0 || self.bytes == 0
    }
}

/// What a pair takes in memory or on the wire, whichever is more.
pub(crate) fn size_bytes(key: &[u8], pair: &Pair) -> usize {
    size_of::<KeyValue>() + key.len() + pair.value.len()
}
