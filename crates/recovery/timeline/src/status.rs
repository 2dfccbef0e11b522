//! What operators are shown of a timeline. All its times are those of the wall clock.

use api_types::backup::archive::{ArchiveStatus, Event, Gap};
use recovery_core::archive::Index;
use recovery_core::archive::index::{self, Located};

/// The status of the timeline at `location`, without what only its cluster knows.
pub fn status_of(index: &Index, location: String) -> ArchiveStatus {
    let wall = |time_ms| index.wall_ms(time_ms);
    let gap = |gap: &index::Gap| {
        let index::Gap { keyspace, from_ms, to_ms, reason } = gap.clone();
        Gap { keyspace, from_ms: wall(from_ms), to_ms: to_ms.map(wall), reason }
    };
    let event = |Located { event, .. }: &Located| {
        let index::Event { id, time_ms, keyspace, action, keys, user } = event.clone();
        Event { id, time_ms, keyspace, action, keys, user }
    };
    ArchiveStatus {
        location,
        start_ms: index.start_ms.map(wall),
        end_ms: wall(index.end_ms),
        proved_ms: index.verification.proved_ms.map(wall),
        keys: index.keys(),
        bytes: index.bytes(),
        gaps: index.gaps.iter().map(gap).collect(),
        events: index.events.iter().map(event).collect(),
        writers: Vec::new(),
        destination: None,
    }
}
