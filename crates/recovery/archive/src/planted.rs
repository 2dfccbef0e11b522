//! Known bugs that the simulator can plant.

use std::time::Duration;

use bytes::Bytes;
use destination::Progress;
use recovery_core::archive::FileName;
use recovery_core::archive::writer::{AttemptId, Contents};
use timeline::Timeline;

use crate::driver::Event;

sim_hooks::bugs! {
    /// An upload that is moving is sent again beside itself
    UploadIsRepeatedOnATimer,
    /// A bucket's expiry rule removes the destination's marker
    MarkerIsWrittenOnce,
    /// The continuous archive drops the entries of every fourth segment
    ArchiveSkipsSegment,
    /// A cluster that finds its original in the archive lets the open work go on
    TwinHoldsNothing,
}

pub(crate) fn skip_some_entries(mut contents: Contents) -> Contents {
    if let Contents::Segment(piece, segment, _) = &mut contents
        && piece.first % 4 == 3
    {
        segment.blocks.clear();
    }
    contents
}

pub(crate) async fn upload_twice(
    timeline: &Timeline,
    id: AttemptId,
    file: &FileName,
    bytes: Bytes,
    progress: Progress,
) -> Event {
    let first = timeline.put(file, bytes.clone(), Some(progress));
    let second = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        timeline.put(file, bytes, None).await
    };
    Event::Attempted(id, tokio::select! { outcome = first => outcome, outcome = second => outcome })
}
