//! The trailer of a payload: the RDB version and a CRC-64.

use crc::{CRC_64_REDIS, Crc, Table};

/// What Redis 7.0 writes.
const VERSION: u16 = 10;

/// The version and the checksum.
pub(super) const TRAILER_LEN: usize = size_of::<u16>() + size_of::<u64>();

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

pub(super) fn crc64(bytes: &[u8]) -> u64 {
    CRC.checksum(bytes)
}

/// The checksum of what had `crc`, followed by `bytes`.
pub(super) fn extend_crc64(crc: u64, bytes: &[u8]) -> u64 {
    // This CRC is reflected, so the library reverses an initial value.
    let mut digest = CRC.digest_with_initial(crc.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}

pub(super) fn seal_payload(mut body: Vec<u8>) -> Vec<u8> {
    body.extend(VERSION.to_le_bytes());
    body.extend(crc64(&body).to_le_bytes());
    body
}

/// The body of a payload whose checksum is right. Any version is accepted: an unknown type is refused when it is read.
pub(crate) fn open_payload(payload: &[u8]) -> Option<&[u8]> {
    let (covered, checksum) = payload.split_last_chunk()?;
    let (body, _version) = covered.split_last_chunk::<2>()?;
    (crc64(covered) == u64::from_le_bytes(*checksum)).then_some(body)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_checksum_has_the_published_check_value() {
        assert_eq!(super::crc64(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        assert_eq!(super::extend_crc64(super::crc64(b"1234"), b"56789"), 0xe9c6_d914_c4b8_d9ca);
    }
}
