//! How far an import has come. The keyspace keeps that with its data, so this process has no state of its own to lose.

use http_body_util::BodyExt;
use redis_machine::follow::Position;
use report::failure::Failure;
use serde::{Deserialize, Serialize};
use types::Wire;

use super::Target;
use super::lineage::Lineage;

/// A scan has one position for all primaries. Its offset numbers the changes, and its stream holds a [`ScanNote`].
const SCAN_SOURCE: &str = "scan";

#[derive(Default)]
pub(super) struct Progress {
    /// Where the primaries stood when the copy was last written.
    pub(super) lineages: Vec<Lineage>,
    /// Where replication can go on. A scan leaves no such place.
    pub(super) resumable: Vec<Position>,
    /// Whether the first copy has finished, at least of one primary.
    pub(super) has_copied: bool,
    /// The number of a scan's last change.
    pub(super) scan_offset: u64,
}

#[derive(Serialize, Deserialize)]
struct ScanNote {
    lineages: Vec<Lineage>,
    has_copied: bool,
}

impl Progress {
    /// `None` if the keyspace follows no server.
    pub(super) async fn read(target: &Target) -> Result<Option<Progress>, Failure> {
        let body = target.get("follow").await?.collect().await.map_err(Failure::new)?;
        let positions: Option<Vec<Position>> = Wire::from_bytes(body.to_bytes()).map_err(Failure::new)?;
        positions.map(Progress::of_positions).transpose()
    }

    pub(super) fn scan_position(&self) -> Position {
        let note = ScanNote { lineages: self.lineages.clone(), has_copied: self.has_copied };
        let stream = serde_json::to_string(&note).expect("it has only strings and numbers");
        Position { source: SCAN_SOURCE.to_owned(), stream, offset: self.scan_offset, db: 0 }
    }

    fn of_positions(positions: Vec<Position>) -> Result<Progress, Failure> {
        if let Some(scan) = positions.iter().find(|position| position.source == SCAN_SOURCE) {
            let ScanNote { lineages, has_copied } =
                serde_json::from_str(&scan.stream).map_err(Failure::new)?;
            return Ok(Progress { lineages, resumable: Vec::new(), has_copied, scan_offset: scan.offset });
        }
        let lineages = positions.iter().map(Lineage::of_position).collect();
        Ok(Progress { lineages, has_copied: !positions.is_empty(), resumable: positions, scan_offset: 0 })
    }
}
