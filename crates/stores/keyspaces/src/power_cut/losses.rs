//! Reports which writes a keyspace may have lost in a power cut: in the log, among the cluster's actions, and for a while as a warning.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use keyspace_catalog::GroupId;
use types::{WallTime, Wire};

use crate::actions::PastAction;
use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;

const RECORD: &str = "power-cuts";

/// For how long a loss is recent.
const RECENT_MS: u64 = 600_000;

/// The writes that a keyspace may have lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrites {
    /// Its name.
    pub keyspace: String,
    /// When its last shard went on.
    at: WallTime,
    /// The time of the last write that was kept, in the shard where that is earliest. `None` if a shard has kept none.
    kept_until: Option<WallTime>,
}

types::wire_fields! { LostWrites { keyspace, at, kept_until } }

impl LostWrites {
    fn is_recent(&self, now: WallTime) -> bool {
        self.at.0.abs_diff(now.0) < RECENT_MS
    }
}

impl fmt::Display for LostWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "keyspace {} may have lost its writes", self.keyspace)?;
        let Some(WallTime(unix_ms)) = self.kept_until else { return Ok(()) };
        let time = UNIX_EPOCH + Duration::from_millis(unix_ms.unsigned_abs());
        write!(f, " after {}", humantime::format_rfc3339_millis(time))
    }
}

impl Keyspaces {
    /// The keyspaces that have gone on after a power cut within the last ten minutes, as far as this member has applied group 0.
    ///
    /// # Errors
    /// A checkpoint is replacing the state of group 0.
    pub fn recent_losses(&self) -> Result<Vec<LostWrites>, KeyspaceError> {
        let mut losses = Vec::<LostWrites>::from_bytes(self.record(RECORD)?.bytes).unwrap_or_default();
        losses.retain(|loss| loss.is_recent(node::cluster_time::now()));
        Ok(losses)
    }

    /// Records that a shard goes on with its writes up to `kept_until_ms`.
    pub(crate) async fn record_loss(
        &self,
        group: GroupId,
        kept_until_ms: Option<i64>,
    ) -> Result<(), KeyspaceError> {
        let catalog = self.catalog();
        let Some((keyspace, _)) = catalog.group(group) else { return Ok(()) };
        let shard = keyspace.groups.iter().take_while(|listed| listed.id != group).count();
        let at = node::cluster_time::now();
        let loss =
            LostWrites { keyspace: keyspace.name.clone(), at, kept_until: kept_until_ms.map(WallTime) };
        let merge = |losses: &mut Vec<LostWrites>| {
            losses.retain(|known| known.is_recent(at));
            match losses.iter_mut().find(|known| known.keyspace == loss.keyspace) {
                Some(known) => {
                    *known = LostWrites { kept_until: known.kept_until.min(loss.kept_until), ..loss.clone() }
                }
                None => losses.push(loss.clone()),
            }
        };
        self.update_list(RECORD, merge).await?;
        let what = format!("let shard {shard} of {} go on from its longest log", keyspace.name);
        let reason = format!("too many replicas lost power with unsynced writes; {loss}");
        tracing::warn!("{what}: {reason}");
        self.record_actions(vec![PastAction::now(what, reason)]).await;
        Ok(())
    }
}
