//! What the files of running and of stopped members have in common.

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use keyspaces::export::Export;
use sha2::{Digest, Sha256};

/// `header`, the export's bytes, and the SHA-256 digest of both. The digest follows only if the export has ended without an error.
pub fn with_checksum(header: &[u8], export: Export) -> Export {
    let data = stream::iter([Ok(Bytes::copy_from_slice(header))]).chain(export.data).boxed();
    let chunks = stream::try_unfold(Some((data, Sha256::new())), |state| async move {
        let Some((mut data, digest)) = state else { return Ok(None) };
        Ok(Some(match data.try_next().await? {
            Some(chunk) => (chunk.clone(), Some((data, digest.chain_update(chunk)))),
            None => (Bytes::copy_from_slice(&digest.finalize()), None),
        }))
    });
    Export { data: chunks.boxed(), ..export }
}
