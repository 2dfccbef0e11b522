//! Compares one key of the source with its copy.

use redis_machine::DumpedKey;
use report::failure::Failure;

use super::writer::file_of;
use crate::rdb::RDB_STRING;

/// A payload of `DUMP` ends with a version and a checksum.
const TRAILER_BYTES: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Likeness {
    Same,
    /// It has expired, or it is a stream with consumers, whose times cannot be compared. It is copied again, and proves no write.
    Stale,
    Differs,
}

pub(super) fn likeness(
    theirs: Option<&DumpedKey>,
    ours: Option<&DumpedKey>,
    now_ms: i64,
    tolerance_ms: u64,
) -> Result<Likeness, Failure> {
    match (theirs, ours) {
        (None, None) => return Ok(Likeness::Same),
        (Some(theirs), Some(ours)) => {
            if theirs.expires_ms.unwrap_or(i64::MIN).abs_diff(ours.expires_ms.unwrap_or(i64::MIN))
                > tolerance_ms
            {
                return Ok(Likeness::Differs);
            }
            if body(theirs) == body(ours) {
                return Ok(Likeness::Same);
            }
        }
        _ => {}
    }
    let source = file_of(theirs)?;
    let result = file_of(ours)?
        .compare(&[&source], now_ms.saturating_add_unsigned(tolerance_ms), &|_| false)
        .remove(0);
    Ok(match theirs.zip(ours) {
        _ if !result.differences.is_empty() => Likeness::Differs,
        Some(_) if result.stale.is_empty() => Likeness::Same,
        // A HyperLogLog is copied byte for byte.
        Some((theirs, _)) if theirs.payload[0] == RDB_STRING => Likeness::Differs,
        _ => Likeness::Stale,
    })
}

fn body(key: &DumpedKey) -> &[u8] {
    &key.payload[..key.payload.len().saturating_sub(TRAILER_BYTES)]
}
