//! The replicas that run in this process, whatever their model and however they replicate.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use api_types::member_status::MemberStatus;
use futures_util::future::BoxFuture;
use keyspace_catalog::Keyspace;
use node::Traffic;

use crate::cluster::Keyspaces;
use crate::restarts::FailedReplica;

/// A running replica of one shard, in a consensus group or a ring.
pub trait ReplicaHandle: Any + Send + Sync {
    /// Its size and quota. Called for each status and each page of metrics; it may wait for a state machine's lock.
    fn usage(&self) -> Usage;

    /// Called on a group's replica when its keyspace's options or shards have changed, with the quota of the whole keyspace (0 is none).
    /// Returns whether it has taken all options as well. If not, it is restarted when an option other than the quota has changed. By
    /// default it takes nothing.
    fn update(&self, _keyspace: &Keyspace, _quota_bytes: u64) -> bool {
        false
    }

    /// Whether a lost reply loses data, as that of a pop does. The replica is then [drained](crate::RunningGroup::is_draining) before a
    /// planned stop. By default it is not.
    fn needs_drain(&self) -> bool {
        false
    }

    /// Adds to the member's status what is neither its usage nor the state of a consensus group. By default there is nothing more.
    fn describe(&self, _status: &mut MemberStatus) {}

    /// The requests of a replica that is in no group. Those of a group's replica are counted in its node's metrics.
    fn traffic(&self) -> Option<&Traffic> {
        None
    }

    /// Whether rules of the model's own, such as ZooKeeper's ACLs, hide some keys from anonymous clients. It may take long.
    fn has_private_keys(&self) -> bool {
        false
    }

    /// The disk space that its engine needs for the writes that it has taken. By default it has no engine.
    fn pending_disk_bytes(&self) -> Option<u64> {
        None
    }

    /// The work that shrinks its files after data was deleted, beyond the checkpoint that a group's replica takes. By default there
    /// is none.
    fn free_space(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Whether a supervised replica runs, but refuses every client until an operator acts.
    fn refuses_clients(&self) -> bool {
        false
    }
}

/// How much a replica holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The size of its data, as the quota counts it.
    pub size_bytes: u64,
    /// Its share of the keyspace's quota; 0 is no limit.
    pub quota_bytes: u64,
}

/// A replica that runs in this process.
#[derive(Clone, Debug)]
pub struct LocalReplica {
    /// The name of its model.
    pub model: &'static str,
    /// The name of its keyspace.
    pub keyspace: String,
    /// Which shard of the keyspace it is, from 0.
    pub shard: usize,
    /// The replica. Its state stays open while this is held.
    pub handle: Arc<dyn ReplicaHandle>,
}

/// What a model's [`Supervisor`](crate::Supervisor) has published last.
pub(crate) struct Supervised {
    running: Vec<LocalReplica>,
    failed: Vec<FailedReplica>,
}

impl Keyspaces {
    /// Every replica that runs in this process: those of groups first, ascending by id.
    pub fn replicas(&self) -> Vec<LocalReplica> {
        let mut replicas: Vec<_> = self.groups().iter().map(|group| group.as_replica()).collect();
        replicas.extend(self.supervised_replicas());
        replicas
    }

    /// Those of them that are in no group.
    pub(crate) fn supervised_replicas(&self) -> Vec<LocalReplica> {
        self.0.supervised.borrow().values().flat_map(|model| &model.running).cloned().collect()
    }

    /// The replicas that should run in this process, and have failed.
    pub fn failed_replicas(&self) -> Vec<FailedReplica> {
        let mut failed = self.0.running.borrow().failed.clone();
        failed.extend(self.0.supervised.borrow().values().flat_map(|model| &model.failed).cloned());
        failed
    }

    /// A keyspace whose supervised replica here has failed, or refuses clients. No member forwards the clients of such a keyspace.
    pub fn unserved_ring(&self) -> Option<String> {
        let supervised = self.0.supervised.borrow();
        let failed = supervised.values().flat_map(|model| &model.failed).map(|it| &it.keyspace);
        let running = supervised.values().flat_map(|model| &model.running);
        let refusing = running.filter(|it| it.handle.refuses_clients()).map(|it| &it.keyspace);
        failed.chain(refusing).next().cloned()
    }

    /// Replaces the list of the replicas that `model` supervises.
    pub fn publish_replicas(
        &self,
        model: &'static str,
        running: Vec<LocalReplica>,
        failed: Vec<FailedReplica>,
    ) {
        self.0.supervised.send_modify(|models| drop(models.insert(model, Supervised { running, failed })));
    }

    /// Waits until a supervised replica of the keyspace `name` runs, and returns its model. Such a replica may serve while group 0 has
    /// no quorum, when [`changes`](Keyspaces::changes) yields no catalog.
    pub async fn wait_for_supervised(&self, name: &str) -> &'static str {
        let mut models = self.0.supervised.subscribe();
        loop {
            let found = models
                .borrow_and_update()
                .values()
                .flat_map(|model| &model.running)
                .find_map(|replica| (replica.keyspace == name).then_some(replica.model));
            if let Some(model) = found {
                return model;
            }
            models.changed().await.ok(); // the sender lives in `self`
        }
    }
}

impl fmt::Debug for dyn ReplicaHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReplicaHandle")
    }
}
