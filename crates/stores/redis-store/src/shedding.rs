//! Brings idle caches down to a limit that has fallen. A cache that is written to needs no help, since each request carries the limit.

use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::Keyspaces;
use sim_hooks::planted;

use crate::service::await_local_shards;
use crate::shard::Shard;

/// As often as the budget is measured.
const INTERVAL: Duration = Duration::from_millis(250);

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    loop {
        tokio::time::sleep(keyspaces.scaled(INTERVAL)).await;
        let mut shards = await_local_shards(&keyspaces).await;
        planted!(IdleCacheKeepsItsSize => continue);
        shards.retain(Shard::should_evict);
        join_all(shards.iter().map(|shard| shard.propose_limit(2 * INTERVAL))).await;
    }
}
