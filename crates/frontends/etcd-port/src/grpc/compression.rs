//! Decompression of gzip requests. Responses are not compressed.

use std::io::Read;

use bytes::Bytes;
use flate2::read::GzDecoder;
use http::HeaderMap;
use tonic::Status;
use tonic::metadata::MetadataValue;

const GZIP: &str = "gzip";

/// Whether a call's messages are compressed so that we can read them.
pub(super) fn is_gzip(headers: &HeaderMap) -> bool {
    headers.get("grpc-encoding").is_some_and(|encoding| encoding == GZIP)
}

/// Reads a compressed message, which takes no more memory than one of `len_max` bytes, whatever it pretends to be.
///
/// # Errors
/// As grpc-go words them.
pub(crate) fn inflate(headers: &HeaderMap, message: &[u8], len_max: usize) -> Result<Bytes, Status> {
    if !is_gzip(headers) {
        return Err(unknown(headers));
    }
    let mut inflated = Vec::new();
    let read = GzDecoder::new(message).take(len_max as u64 + 1).read_to_end(&mut inflated);
    read.map_err(|error| {
        Status::internal(format!("grpc: failed to decompress the received message: {error}"))
    })?;
    if inflated.len() > len_max {
        let text = format!("grpc: received message after decompression larger than max {len_max}");
        return Err(Status::resource_exhausted(text));
    }
    Ok(inflated.into())
}

fn unknown(headers: &HeaderMap) -> Status {
    let encoding = headers.get("grpc-encoding").map(|encoding| String::from_utf8_lossy(encoding.as_bytes()));
    let Some(encoding) = encoding.filter(|encoding| !["", "identity"].contains(&&**encoding)) else {
        return Status::internal("grpc: compressed flag set with identity or empty encoding");
    };
    let text = format!("grpc: Decompressor is not installed for grpc-encoding {encoding:?}");
    let mut status = Status::unimplemented(text);
    status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static(GZIP));
    status
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{Compression, write::GzEncoder};
    use http::HeaderValue;
    use tonic::Code;

    use super::*;

    fn headers(encoding: &'static str) -> HeaderMap {
        HeaderMap::from_iter([("grpc-encoding".parse().unwrap(), HeaderValue::from_static(encoding))])
    }

    fn gzip(message: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(message).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn a_bomb_is_refused_before_it_has_burst() {
        let bomb = gzip(&vec![0; 50_000_000]);
        assert!(bomb.len() < 60_000);
        let status = inflate(&headers("gzip"), &bomb, 100_000).unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert_eq!(inflate(&headers("gzip"), &gzip(&[7; 100_000]), 100_000).unwrap(), vec![7; 100_000]);
    }

    #[test]
    fn what_cannot_be_read_is_refused_with_what_can() {
        let refusal = |headers: &HeaderMap, message: &[u8]| inflate(headers, message, 100).unwrap_err();
        let unknown = refusal(&headers("zstd"), b"");
        assert_eq!(unknown.code(), Code::Unimplemented);
        assert_eq!(unknown.message(), "grpc: Decompressor is not installed for grpc-encoding \"zstd\"");
        assert_eq!(unknown.metadata().get("grpc-accept-encoding").unwrap(), "gzip");
        assert_eq!(refusal(&HeaderMap::new(), b"").code(), Code::Internal);
        assert_eq!(refusal(&headers("gzip"), b"nonsense").code(), Code::Internal);
        let whole = gzip(b"message");
        assert_eq!(refusal(&headers("gzip"), &whole[..whole.len() - 1]).code(), Code::Internal);
    }
}
