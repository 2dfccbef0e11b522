//! The keys that scripts have read, which a front-end tracks for its clients' caches. No effect depends on them.

use bytes::Bytes;
use types::{Reader, Wire, WireError};

/// A batch whose scripts read more names than this reports none.
const NAMES_BYTES_MAX: usize = 4 << 20;

/// The keys that the scripts of one batch have read, with repeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptReads {
    /// Each key's length and bytes.
    names: Vec<u8>,
    is_unknown: bool,
}

impl ScriptReads {
    /// Any key may have been read.
    pub const UNKNOWN: ScriptReads = ScriptReads { names: Vec::new(), is_unknown: true };

    /// `None` if they are [unknown](Self::UNKNOWN).
    pub fn keys(&self) -> Option<impl Iterator<Item = &[u8]>> {
        let mut rest = &self.names[..];
        let next = move || {
            let (len, names) = rest.split_first_chunk()?;
            let (key, names) = names.split_at_checked(u32::from_le_bytes(*len) as usize)?;
            rest = names;
            Some(key)
        };
        (!self.is_unknown).then(|| std::iter::from_fn(next))
    }

    /// Adds keys.
    pub fn extend<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        for key in keys {
            if self.is_unknown || self.names.len() + key.len() > NAMES_BYTES_MAX {
                *self = ScriptReads::UNKNOWN;
                return;
            }
            self.names.extend_from_slice(&(key.len() as u32).to_le_bytes());
            self.names.extend_from_slice(key);
        }
    }

    pub(crate) fn append(&mut self, other: &ScriptReads) {
        match other.keys() {
            Some(keys) => self.extend(keys),
            None => *self = ScriptReads::UNKNOWN,
        }
    }
}

impl Wire for ScriptReads {
    fn encode(&self, out: &mut Vec<u8>) {
        self.is_unknown.encode(out);
        (self.names.len() as u32).encode(out);
        out.extend_from_slice(&self.names);
    }

    fn decode(input: &mut Reader) -> Result<ScriptReads, WireError> {
        Ok(ScriptReads { is_unknown: Wire::decode(input)?, names: Bytes::decode(input)?.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_survive_the_wire() {
        let (mut reads, keys) = (ScriptReads::default(), [&b"a"[..], b"", b"long name"]);
        reads.extend(keys.into_iter());
        assert!(ScriptReads::from_bytes(reads.to_bytes()).unwrap().keys().unwrap().eq(keys));
    }

    #[test]
    fn too_many_keys_are_unknown_for_good() {
        let (mut reads, mut later) = (ScriptReads::default(), ScriptReads::default());
        reads.extend(std::iter::repeat_n(&[0; 1 << 20][..], 5));
        reads.extend([&b"a"[..]].into_iter());
        later.append(&reads);
        assert_eq!(later, ScriptReads::UNKNOWN);
    }
}
