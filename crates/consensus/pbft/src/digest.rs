//! SHA-256 digests, which stand for batches, requests and states in votes and certificates.

use std::fmt;

use sha2::{Digest as _, Sha256};
use types::{Reader, Wire, WireError};

/// The SHA-256 of a value's wire form. Its collision resistance makes a vote for a digest a vote for one value.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Stands for the null request: the no-op with which a view change fills the sequence numbers at which nothing was prepared.
    pub const NULL: Digest = Digest([0; 32]);

    /// The digest of bytes.
    pub fn of(bytes: &[u8]) -> Digest {
        Digest(Sha256::digest(bytes).into())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02x}{:02x}{:02x}{:02x}", self.0[0], self.0[1], self.0[2], self.0[3])
    }
}

impl Wire for Digest {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(Digest(input.array()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test vector is from FIPS 180-2, appendix B.1.
    #[test]
    fn it_is_sha_256() {
        assert_eq!(Digest::of(b"abc").0[..4], [0xba, 0x78, 0x16, 0xbf]);
    }
}
