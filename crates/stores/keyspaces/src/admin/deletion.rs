//! What outlives an etcd keyspace that was deleted, or lost in a fork: the transactions that are prepared in it, and its revisions.

use etcd_machine::Revision;
use futures_util::future::{BoxFuture, join_all};
use keyspace_catalog::{SYSTEM, Spec};
use rpc::{Codec, Method};
use types::Wire;

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;
use crate::etcd_model::ETCD;
use crate::fork::{self, ForkCause};
use crate::model::RESTORING_OPTION;

/// Is answered with the number of branches that stay prepared in the member's replica of a keyspace.
pub(crate) const DRAIN_BRANCHES: Method<String, u64> =
    Method::new("keyspaces.drain-branches", Codec::WIRE, Codec::WIRE);

impl Keyspaces {
    /// Before a deletion: stops new transactions in a keyspace, and waits a while for the prepared ones. Returns how many are left on
    /// the members that answer. A keyspace whose members are all lost can still be deleted.
    pub fn drain_branches<'a>(&'a self, name: &'a str) -> BoxFuture<'a, u64> {
        Box::pin(async move {
            let request = name.to_owned();
            let mut others = self.0.default.members();
            others.retain(|member| member.id != self.0.default.id() && self.rpc().is_connected(member.id));
            let calls: Vec<_> = others
                .iter()
                .map(|member| self.rpc().call(member.id, &DRAIN_BRANCHES, &request, self.timeout()))
                .collect();
            let (answers, own) = tokio::join!(join_all(calls), self.drain_branches_here(name));
            answers.into_iter().flatten().fold(own, Ord::max)
        })
    }

    pub(crate) async fn drain_branches_here(&self, name: &str) -> u64 {
        let group = self.groups().into_iter().find(|group| group.keyspace == name);
        let can_be_deleted = ![keyspace_catalog::DEFAULT, SYSTEM].contains(&name);
        match group.as_ref().and_then(|group| group.kv()).filter(|_| can_be_deleted) {
            Some(store) => store.drain_branches(2 * self.timeout(), self.timeout() / 2).await as u64,
            None => 0,
        }
    }

    /// Records a revision above all that the keyspace has reached, by the rule of a fork.
    pub(super) async fn record_fence_floor(&self, name: &str) -> Result<(), KeyspaceError> {
        let is_etcd = self.stored_catalog()?.1.keyspace(name).is_some_and(|keyspace| keyspace.model == ETCD);
        if is_etcd { self.write_fence_floor(name).await } else { Ok(()) }
    }

    /// Before a creation: if the cluster has forked, the lost history may have had a keyspace of this name, which no backup has.
    pub(super) async fn allow_for_lost_keyspace(&self, spec: &Spec) -> Result<(), KeyspaceError> {
        if spec.model != ETCD || spec.options.contains_key(RESTORING_OPTION) {
            return Ok(());
        }
        self.barrier().await?;
        // The fences of a copy must not shut out the original's holders.
        let has_forked = self.last_fork()?.is_some_and(|fork| fork.cause != ForkCause::Copy);
        if has_forked && !self.is_restoring() && self.stored_catalog()?.1.keyspace(&spec.name).is_none() {
            self.write_fence_floor(&spec.name).await?;
        }
        Ok(())
    }

    /// After the restore of a backup without `system`: raises the one that the services have created meanwhile, if any.
    pub(crate) async fn raise_unrestored_system(&self) -> Result<(), KeyspaceError> {
        if self.stored_catalog()?.1.keyspace(SYSTEM).is_none() {
            return Ok(());
        }
        if let Some(store) = self.open(SYSTEM).await?.groups[0].kv() {
            store.set_fence_floor(current_floor());
            store.pass_fence_floor(self.timeout()).await.map_err(unavailable)?.map_err(unavailable)?;
        }
        Ok(())
    }

    async fn write_fence_floor(&self, name: &str) -> Result<(), KeyspaceError> {
        let record = floor_record(name);
        // If this loses, a concurrent caller has written it.
        self.set_record(&record, self.record(&record)?.generation, current_floor().to_bytes()).await?;
        Ok(())
    }

    /// The revision above the fences of an earlier keyspace of this name; 0 if there was none.
    ///
    /// # Errors
    /// Group 0's state cannot be read, as while a checkpoint replaces it.
    pub(crate) fn fence_floor(&self, name: &str) -> Result<Revision, KeyspaceError> {
        let record = self.record(&floor_record(name))?;
        if record.generation == 0 {
            return Ok(0);
        }
        // For a damaged record, a floor that is too high is the safe answer.
        Ok(Revision::from_bytes(record.bytes).unwrap_or_else(|_| current_floor()))
    }
}

fn current_floor() -> Revision {
    let now_ms = node::cluster_time::now().0;
    fork::bump(now_ms, now_ms).at_least
}

fn floor_record(keyspace: &str) -> String {
    format!("fence-floor/{keyspace}")
}
