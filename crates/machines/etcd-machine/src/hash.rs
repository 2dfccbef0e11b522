//! A hash of everything that can be read, by which members are compared from outside (`etcdctl endpoint hashkv`).
//!
//! It covers every pair that some revision from the compacted one to the given one shows. Rows that nobody can read any more may be
//! gone at one member and not yet at another: they do not count. Nor does it matter where a pair stands.

use std::hash::Hasher;

use bytes::Bytes;
use storage::EngineError;
use types::Fingerprinter;

use crate::layout::{LATEST, VERSIONS, parse_version_key};
use crate::record::{OldPair, Pair};
use crate::store::Store;
use crate::{Revision, values};

/// See the module's description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// The hash: the same at every member that holds the same.
    pub hash: u32,
    /// The lowest revision that it covers; -1 if nothing was ever compacted.
    pub compacted: Revision,
    /// The highest one.
    pub revision: Revision,
}

pub(crate) fn hash(store: &Store, compacted: Revision, revision: Revision) -> Result<KvHash, EngineError> {
    let mut sum = 0_u128;
    for row in store.scan_all(LATEST) {
        let (key, pair) = row?;
        let pair = Pair::decode(pair)?;
        if pair.mod_revision <= revision {
            sum = sum.wrapping_add(of(&key, &values::inlined(store, &key, pair)?));
        }
    }
    for row in store.scan_all(VERSIONS) {
        let (row, old) = row?;
        let (key, modified) = parse_version_key(&row)?;
        let old = OldPair::decode(old)?;
        if modified <= revision && old.superseded > compacted {
            sum = sum.wrapping_add(of(&key, &values::inlined(store, &key, old.pair)?));
        }
    }
    let hash = (sum ^ (sum >> 64)) as u64;
    Ok(KvHash { hash: (hash ^ (hash >> 32)) as u32, compacted, revision })
}

fn of(key: &Bytes, pair: &Pair) -> u128 {
    let mut hasher = Fingerprinter::default();
    hasher.write_u64(key.len() as u64);
    hasher.write(key);
    hasher.write(&pair.encode());
    hasher.finish128()
}
