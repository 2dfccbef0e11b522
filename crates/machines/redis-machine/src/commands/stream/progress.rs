//! How far a consumer group has read, and how many entries wait for it. Deleted entries can make either unknown.

use crate::store::{Group, Stream, StreamId};

/// A group's count of read entries once it has read `ids`, which follow its last id.
pub(super) fn entries_read(
    stream: &Stream,
    group: &Group,
    ids: impl Iterator<Item = StreamId>,
) -> Option<u64> {
    let first_id = stream.first_id();
    let (mut read, mut last_id) = (group.entries_read, group.last_id);
    for id in ids {
        read = match read {
            Some(read) if last_id >= first_id && !has_gap_from(stream, last_id) => {
                Some(read.saturating_add(1))
            }
            _ => position(stream, id),
        };
        last_id = id;
    }
    read
}

/// How many entries the group has yet to read.
pub(super) fn lag(stream: &Stream, group: &Group) -> Option<i64> {
    let first_id = stream.first_id();
    if stream.len() == 0 || (group.last_id < first_id && stream.max_deleted_id < first_id) {
        return Some(stream.len() as i64);
    }
    let counted = group.entries_read.filter(|_| !has_gap_from(stream, group.last_id));
    let read = counted.or_else(|| position(stream, group.last_id))?;
    Some(stream.entries_added.wrapping_sub(read) as i64)
}

/// Whether `XDEL` may have removed an entry at or after `id`.
fn has_gap_from(stream: &Stream, id: StreamId) -> bool {
    stream.max_deleted_id != StreamId::MIN && stream.max_deleted_id >= id
}

/// How many entries were ever added up to `id`, in a stream that is not empty.
fn position(stream: &Stream, id: StreamId) -> Option<u64> {
    if id != StreamId::MIN && id < stream.max_deleted_id {
        return None;
    }
    stream.entries_added_through(id)
}
