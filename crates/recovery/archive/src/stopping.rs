//! Stores the last writes before a member stops, since the whole cluster may be stopping.

use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspaces::DEFAULT;
use member::Context;
use rpc::{CallError, Cause};

use crate::deletions::DRAIN;

const WAIT_MAX: Duration = Duration::from_secs(3);

/// Waits a few seconds at most until all writes so far are archived. Call it while the member still serves.
pub fn store_last_writes(context: &Context) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let (keyspaces, default) = (&context.keyspaces, context.keyspaces.default_store());
        let is_archiving = context.config.backup.as_ref().is_some_and(|backups| backups.archive.is_some())
            && default.trusts_peers()
            && !keyspaces.is_read_only();
        if !is_archiving {
            return;
        }
        // A cut has all keyspaces with a log, whichever is named.
        let (rpc, keyspace) = (context.host.rpc(), DEFAULT.to_owned());
        let drained = async {
            match default.leader().ok_or(CallError::NotSent(Cause::Disconnected))? {
                leader if leader.0 == context.host.member_id() => rpc.call_local(&DRAIN, &keyspace).await,
                leader => rpc.call(leader, &DRAIN, &keyspace, WAIT_MAX).await,
            }
        };
        if !matches!(tokio::time::timeout(WAIT_MAX, drained).await, Ok(Ok(true))) {
            tracing::warn!("the continuous archive may lack the last writes before this stop");
        }
    })
}
