//! Tells the catalog when a member that is being drained has handed over all its rows.

use std::time::{Duration, Instant};

use keyspaces::Keyspaces;
use types::NodeId;

use crate::questions::RING_DIGEST;
use crate::store::Store;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A drain says what it waits for this often.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Runs while the catalog lists this member as handing over. No request takes longer than `request_time_max`.
pub(crate) async fn finish_when_empty(store: Store, keyspaces: Keyspaces, request_time_max: Duration) {
    let mut log_at = Instant::now() + LOG_INTERVAL;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let unconfirmed = first_unconfirmed(&store).await;
        if log_at <= Instant::now() {
            log_at = Instant::now() + LOG_INTERVAL;
            tracing::info!(
                keyspace = store.name(),
                rows_left = store.published().core.rows_to_hand_over,
                awaited_member = unconfirmed.map(|member| member.to_string()),
                "this member is still handing over the keys of an eventual keyspace"
            );
        }
        // A member with the old ring still sends writes here, and so does a request that it began before the change.
        if unconfirmed.is_some() {
            continue;
        }
        tokio::time::sleep(request_time_max).await;
        if is_durably_empty(&store, keyspaces.default_store().id()).await
            && let Err(error) = keyspaces.handed_over(store.name()).await
        {
            tracing::warn!(keyspace = store.name(), "cannot record the end of the drain yet: {error}");
        }
    }
}

/// A member that has another ring than this one, or does not answer.
async fn first_unconfirmed(store: &Store) -> Option<NodeId> {
    let ring = store.published().ring;
    for member in ring.members() {
        if store.ask(*member, &RING_DIGEST, ()).await != Ok(ring.digest()) {
            return Some(*member);
        }
    }
    None
}

/// The member removes its files once it sees that the drain has ended. If it crashes first, and is undrained while it is down, it
/// comes back with them. A row in them could then bring back a key whose tombstone is gone.
async fn is_durably_empty(store: &Store, me: NodeId) -> bool {
    // The count is published before the sync, and the core thread takes its next input after it.
    store.published().core.rows_to_hand_over == 0 && store.ask(me, &RING_DIGEST, ()).await.is_ok()
}
