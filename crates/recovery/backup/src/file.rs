//! The envelopes of backup files.

use std::io;

use api_types::backup::{EVENTUAL_MAGIC, Encoder};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use keyspaces::export::Export;
use sha2::{Digest, Sha256};

/// The empty page that ends an eventual keyspace's file, and the checksum.
const EVENTUAL_TAIL_BYTES: usize = 4 + 32;

/// The file of a model that has no format of its own: what its `Exporter` returns for the `data` that its `Importer` takes.
///
/// # Errors
/// The model's name is longer than 255 bytes.
pub fn keyspace_file(model: &str, data: Export) -> io::Result<Export> {
    Ok(with_checksum(&Encoder::start(model)?.1, data))
}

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

/// An eventual keyspace's file without its envelope.
pub(crate) fn eventual_pages(file: Export) -> Export {
    let mut held = BytesMut::new();
    let mut head_bytes = EVENTUAL_MAGIC.len();
    let pages = file.data.map_ok(move |chunk| {
        held.extend_from_slice(&chunk);
        let skipped = head_bytes.min(held.len());
        held.advance(skipped);
        head_bytes -= skipped;
        held.split_to(held.len().saturating_sub(EVENTUAL_TAIL_BYTES)).freeze()
    });
    Export { data: pages.boxed(), ..file }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export(bytes: &[u8], chunk_bytes: usize) -> Export {
        let chunks: Vec<_> =
            bytes.chunks(chunk_bytes).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        Export::of(stream::iter(chunks).boxed())
    }

    async fn bytes_of(export: Export) -> Vec<u8> {
        export.data.try_collect::<Vec<_>>().await.unwrap().concat()
    }

    #[tokio::test]
    async fn an_eventual_file_gives_its_pages_however_it_is_split() {
        let file = bytes_of(with_checksum(&EVENTUAL_MAGIC, export(b"\x04\0\0\0rows\0\0\0\0", 5))).await;
        for chunk_bytes in 1..=file.len() {
            assert_eq!(bytes_of(eventual_pages(export(&file, chunk_bytes))).await, b"\x04\0\0\0rows");
        }
    }

    #[tokio::test]
    async fn an_export_that_fails_gets_no_checksum() {
        let data = stream::iter([Ok(Bytes::from("a")), Err(io::Error::other("damaged"))]).boxed();
        let chunks: Vec<_> = with_checksum(b"h", Export::of(data)).data.collect().await;
        assert!(matches!(&chunks[..], [Ok(_), Ok(_), Err(_)]), "{chunks:?}");
    }
}
