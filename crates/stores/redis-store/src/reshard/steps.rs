//! Sends the steps of a reshard to shards, and reads their reports.

use bytes::Bytes;
use futures_util::future::join_all;
use keyspaces::{Keyspace, Keyspaces};
use redis_machine::reshard::{Layout, Report, Step};
use redis_machine::{Outcome, Request};
use service_kit::Host;
use types::{Wire, WireError};

use crate::link::Link;
use crate::shard::{Mode, RunError};

/// Why a shard holds a reshard up.
#[derive(Debug, thiserror::Error)]
pub(super) enum ShardError {
    #[error("shard {0} does not answer: {1}")]
    Silent(usize, RunError),
    #[error("the report of shard {0} cannot be read: {1}")]
    Unreadable(usize, WireError),
    /// A log has lost committed steps, through `repair-quorum` or a power loss without syncs.
    #[error(
        "shard {0} disagrees with the others about its slots, because a shard has lost its latest writes; \
         save the keyspace and restore it, or restore an earlier backup"
    )]
    Inconsistent(usize),
}

pub(super) async fn send(link: &Link, shard: usize, step: Step) -> Result<Report, ShardError> {
    report_of(shard, link.run(&mut Request::Reshard(step), Mode::Log).await)
}

pub(super) fn report_of(shard: usize, outcome: Result<Outcome, RunError>) -> Result<Report, ShardError> {
    let replies = outcome.map_err(|error| ShardError::Silent(shard, error))?.replies;
    Report::from_bytes(Bytes::from(replies)).map_err(|error| ShardError::Unreadable(shard, error))
}

/// How many shards are sent a step at a time.
pub(super) const SHARDS_AT_ONCE: usize = 32;

/// Checks that the shards own exactly what the map of `layout` says. No slot may be moving, and each shard must have been assigned.
///
/// Otherwise a reshard would take the outdated keys of a second owner for moved ones, or delete the shard with the only copy of a slot.
pub(super) async fn check_owners(
    host: &Host,
    keyspaces: &Keyspaces,
    keyspace: &Keyspace,
    layout: &Layout,
) -> Result<(), ShardError> {
    let check = |shard: usize| async move {
        let report = send(&Link::new(host, keyspaces, keyspace, shard, None), shard, Step::Inspect).await?;
        let is_layout_outdated = report.epoch > layout.epoch;
        if is_layout_outdated || report.owned == layout.map.slots_of(shard) {
            Ok(())
        } else {
            Err(ShardError::Inconsistent(shard))
        }
    };
    let count = layout.map.shard_count();
    for first in (0..count).step_by(SHARDS_AT_ONCE) {
        let checks = Vec::from_iter((first..count.min(first + SHARDS_AT_ONCE)).map(check));
        join_all(checks).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}
