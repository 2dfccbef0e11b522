//! Stores the last writes of a keyspace before it is deleted, since its logs go with it.
//!
//! ```text
//!   the member that deletes ──▶ all members: hold its writes, and note the user ──▶ the writer: store a cut ──▶ the deletion
//! ```
//!
//! A deletion frees space, so it goes on after a while even if the destination is away. The archive then has a gap.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::history::{DELETING, Deletion};
use keyspaces::{Keyspace, SYSTEM};
use replica_reader::CallError;
use rpc::{Codec, Declined, Method};
use sim_hooks::reached;
use types::NodeId;

use crate::Archive;

const PREPARE: Method<Deletion, bool> = Method::new("archive.prepare-deletion", Codec::WIRE, Codec::WIRE);
/// The answer says whether the stored cut has all of the keyspace.
pub(crate) const DRAIN: Method<String, bool> = Method::new("archive.drain", Codec::WIRE, Codec::WIRE);

/// How long a deletion waits for the archive.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// Longer, so that it covers the deletion itself. It runs out only if that fails.
const HOLD: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Archive {
    pub(crate) fn serve_deletions(self: &Arc<Self>) {
        let archive = self.clone();
        self.cluster.serve(&DELETING, move |_, deletion| archive.clone().before_deletion(deletion));
        let archive = self.clone();
        self.cluster.serve(&PREPARE, move |cluster, deletion: Deletion| {
            archive.board.note_deletion(deletion.clone());
            async move {
                cluster.hold_writes(&deletion.keyspace, HOLD).await;
                Ok(true)
            }
        });
        let archive = self.clone();
        self.cluster.serve(&DRAIN, move |_, keyspace| archive.clone().drain(keyspace));
    }

    async fn before_deletion(self: Arc<Self>, deletion: Deletion) -> Result<bool, Declined> {
        let (cluster, keyspaces, name) = (&self.cluster, self.cluster.keyspaces(), &deletion.keyspace);
        if !cluster.can_cut() || name == SYSTEM {
            return Err(Declined::new("the archive does not wait for this keyspace"));
        }
        // If the catalog cannot be read, the keyspace may have writes to store.
        if let Ok(catalog) = keyspaces.current_catalog().await
            && !catalog.keyspace(name).is_some_and(Keyspace::is_ready)
        {
            return Err(Declined::new("the keyspace is not ready, so it has no writes to store"));
        }
        let (members, timeout) = (cluster.host().members(), keyspaces.config().election_timeout);
        let drained = async {
            let calls: Vec<_> = members.iter().map(|it| self.prepare(it.id, &deletion, timeout)).collect();
            join_all(calls).await;
            loop {
                if let Some(leader) = keyspaces.default_store().leader()
                    && let Ok(is_whole) = cluster.call(leader, &DRAIN, name, WAIT_MAX).await
                {
                    return is_whole;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        let is_whole = tokio::time::timeout(WAIT_MAX, drained).await.unwrap_or(false);
        reached!("a keyspace is deleted before its last writes are archived", if !is_whole);
        if !is_whole {
            tracing::warn!(
                keyspace = name,
                "the continuous archive lacks the last writes of a keyspace that is being deleted"
            );
        }
        Ok(is_whole)
    }

    /// A member that is connected may lead a shard, and would go on acknowledging writes. So a refusal is repeated.
    async fn prepare(&self, member: NodeId, deletion: &Deletion, timeout: Duration) {
        let call = || self.cluster.call(member, &PREPARE, deletion, timeout);
        let may_help =
            |error: &CallError| !error.lacks_method() && self.cluster.replicas().is_reachable(member);
        if let Err(error) = timing::retry_until(timeout, RETRY_DELAY, call, may_help).await {
            tracing::warn!(
                keyspace = deletion.keyspace,
                "cannot hold the writes of a keyspace that is being deleted: {error}"
            );
        }
    }

    /// Returns once a cut from after this call is stored.
    async fn drain(self: Arc<Self>, keyspace: String) -> Result<bool, Declined> {
        let mut drained = self.board.request_drain(keyspace);
        while self.leads() {
            if let Ok(is_whole) = tokio::time::timeout(RETRY_DELAY, &mut drained).await {
                return Ok(is_whole?);
            }
        }
        Err(Declined::new("it does not lead group 0"))
    }
}
