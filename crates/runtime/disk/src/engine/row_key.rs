//! Keys of rows in memory. Short keys are stored inline: a lookup compares dozens, and each pointer would cost a cache miss.

use std::borrow::Borrow;
use std::cmp::Ordering;

use bytes::Bytes;

use super::row_memory::RowMemory;

/// The longest key that stands in place.
const SHORT_LEN_MAX: usize = 54;

#[derive(Clone, Debug)]
pub(super) enum RowKey {
    Short { len: u8, bytes: [u8; SHORT_LEN_MAX] },
    Long(Bytes),
}

impl RowKey {
    /// A long one stands in `memory`.
    pub(super) fn of(key: Bytes, memory: &mut RowMemory) -> RowKey {
        RowKey::short(&key).unwrap_or_else(|| RowKey::Long(memory.keep(key)))
    }

    pub(super) fn to_bytes(&self) -> Bytes {
        match self {
            RowKey::Short { .. } => Bytes::copy_from_slice(self.borrow()),
            RowKey::Long(key) => key.clone(),
        }
    }

    fn short(key: &[u8]) -> Option<RowKey> {
        let mut bytes = [0; SHORT_LEN_MAX];
        bytes.get_mut(..key.len())?.copy_from_slice(key);
        Some(RowKey::Short { len: key.len() as u8, bytes })
    }
}

impl From<Bytes> for RowKey {
    fn from(key: Bytes) -> RowKey {
        RowKey::short(&key).unwrap_or(RowKey::Long(key))
    }
}

impl From<&[u8]> for RowKey {
    fn from(key: &[u8]) -> RowKey {
        RowKey::short(key).unwrap_or_else(|| RowKey::Long(Bytes::copy_from_slice(key)))
    }
}

impl Borrow<[u8]> for RowKey {
    fn borrow(&self) -> &[u8] {
        match self {
            RowKey::Short { len, bytes } => &bytes[..usize::from(*len)],
            RowKey::Long(key) => key,
        }
    }
}

impl Ord for RowKey {
    fn cmp(&self, other: &RowKey) -> Ordering {
        Borrow::<[u8]>::borrow(self).cmp(other.borrow())
    }
}

impl PartialOrd for RowKey {
    fn partial_cmp(&self, other: &RowKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RowKey {
    fn eq(&self, other: &RowKey) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for RowKey {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_every_length_read_back_and_sort_as_bytes_do() {
        let keys: Vec<Bytes> = (0..=2 * SHORT_LEN_MAX).map(|len| Bytes::from(vec![b'a'; len])).collect();
        let rows: Vec<RowKey> = keys.iter().cloned().map(RowKey::from).collect();
        assert!(rows.is_sorted_by(|a, b| a < b));
        assert!(rows.iter().map(RowKey::to_bytes).eq(keys));
    }
}
