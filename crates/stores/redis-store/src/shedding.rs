//! Brings idle caches down to a limit that has fallen. A cache that is written to needs no help, since each request carries the limit.

use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::Keyspaces;

use crate::service::await_local_shards;

/// As often as the budget is measured.
const INTERVAL: Duration = Duration::from_millis(250);

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    loop {
        tokio::time::sleep(keyspaces.scaled(INTERVAL)).await;
        let mut shards = await_local_shards(&keyspaces).await;
        shards.retain(|shard| shard.should_evict() && !sim_hooks::is_planted("idle-cache-keeps-its-size"));
        join_all(shards.iter().map(|shard| shard.propose_limit(2 * INTERVAL))).await;
    }
}
