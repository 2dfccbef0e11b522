//! Compacts the history of `system`, which no client of etcd's API looks after.

use std::time::Duration;

use etcd_machine::Command;
use futures_util::future::BoxFuture;
use sim_hooks::knob;

use crate::host::Host;
use crate::store::Store;

/// While the keyspace is nearly full, so that history does not take the room of the shares.
const RETENTION_MIN: Duration = Duration::from_secs(1);

knob! {
    /// History is kept for between once and twice this long. A watch that falls further behind lists its keys again.
    const RETENTION: Duration = Duration::from_secs(30), simulated: Duration::from_millis(2000)..=Duration::from_millis(8000);
}

/// Runs for as long as the member does, and works while it leads `system`.
pub fn compact_system(host: Host) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        host.with_system(|system| async move { compact_while_leading(&system).await }).await;
    })
}

async fn compact_while_leading(system: &Store) {
    let is_crowded = &|| (1..system.reader().usage().bytes).contains(&(system.quota_bytes() / 4 * 3));
    let compact = |_epoch| async move {
        loop {
            let revision = system.revision();
            let started = tokio::time::Instant::now();
            tokio::time::sleep(RETENTION_MIN).await;
            while started.elapsed() < RETENTION.get() && !is_crowded() {
                tokio::time::sleep(RETENTION_MIN).await;
            }
            // Revision 1 is that of an empty keyspace. An idle one proposes nothing.
            if revision > system.reader().compact_revision().unwrap_or(revision).max(1)
                && let Err(error) = system.propose(Command::Compact { revision }).await
            {
                tracing::debug!("the keyspace system was not compacted: {error}");
            }
        }
    };
    system.while_leading(compact).await;
}
