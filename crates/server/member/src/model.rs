//! What a data model implements.

use std::sync::Arc;

use api_types::rings::RingStatus;
use keyspaces::export::Exporter;
use keyspaces::{RingCheck, Setting};
use report::failure::Failure;
use service_kit::BackupMethod;
use serving::routes::Pending;
use serving::{Listener, Tasks};

use crate::{Context, ReplicaStatus, Setup};

/// How a model's keyspaces are replicated, and what checks the settings of a new one.
pub enum Replication {
    /// Each shard is a state machine in a consensus group, which the member starts and stops.
    Consensus(Arc<dyn keyspaces::Model>),
    /// The model runs its own replicas, on the ring that the catalog gives each keyspace.
    Leaderless(RingCheck),
}

/// A data model that keyspaces can have. One value serves one member.
pub trait Model: Send + Sync + 'static {
    /// Its name in `--model`.
    fn name(&self) -> &'static str;

    /// How it replicates. Also called without a running member. `default_quota_bytes` is for keyspaces without a quota; 0 is none.
    fn replication(&self, default_quota_bytes: u64) -> Replication;

    /// The options of its keyspaces.
    fn settings(&self) -> &'static [Setting] {
        &[Setting::QUOTA]
    }

    /// A keyspace that is created with this model when `--listen` names it.
    fn default_keyspace(&self) -> Option<&'static str> {
        None
    }

    /// Starts its background work, and adds its routes and metrics. Called once, before the methods below.
    fn start(&self, _context: &Context, _setup: &mut Setup) {}

    /// Serves a keyspace's own port until `tasks` stop. The keyspace may not exist yet.
    fn serve(&self, context: &Context, keyspace: &str, listeners: Vec<Listener>, tasks: &mut Tasks);

    /// This member's replicas.
    fn status(&self, context: &Context) -> Vec<ReplicaStatus>;

    /// This member's view of each leaderless keyspace.
    fn rings(&self) -> Vec<RingStatus> {
        Vec::new()
    }

    /// How its keyspaces are exported and imported.
    fn backup(&self, context: &Context) -> BackupMethod;

    /// Writes its backup files without a quorum, and from stopped members. Also called without a running member.
    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        None
    }

    /// Waits until a leaderless replica of `keyspace` runs, which it may before the member has a quorum.
    fn wait_for<'a>(&'a self, _keyspace: &'a str) -> Pending<'a, ()> {
        Box::pin(std::future::pending())
    }

    /// Waits until a leaderless replica fails. Cancel safe.
    fn failed(&self) -> Pending<'_, Failure> {
        Box::pin(std::future::pending())
    }

    /// Stops the leaderless replicas.
    fn stop(&self) -> Pending<'_, ()> {
        Box::pin(async {})
    }
}
