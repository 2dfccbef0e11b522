//! Lets this member's replica of a group without a quorum go on alone, while the member serves everything else.
//!
//! ```text
//!   stop the replica ──▶ open its files ──▶ the catalog retires the others ──▶ record the fork ──▶ a membership of one in its log ──▶ start it
//! ```
//!
//! The catalog decides between repairs that race. After a crash the group is still without a quorum, and the repair can be repeated.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspace_catalog::{GroupId, Replica};
use node::{OfflineMember, Storage, Survey};
use tokio::sync::oneshot;
use types::sync::lock;

use crate::cluster::{Keyspaces, unavailable};
use crate::directory::replica_directory;
use crate::error::KeyspaceError;
use crate::fork::{self, Fork, ForkCause};
use crate::model::Model;

/// How long front-ends may take to let go of a stopped replica's files.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_PAUSE: Duration = Duration::from_millis(200);

/// Work on the files of a replica, which the host stops for it.
pub(crate) struct Repair {
    pub(crate) group: GroupId,
    pub(crate) replica: Replica,
    goes_on_alone: bool,
    reply: oneshot::Sender<Result<Survey, KeyspaceError>>,
}

impl Keyspaces {
    /// Restarts this member's replica of a group, and returns what its files held. With `goes_on_alone` it is the only replica afterwards,
    /// and the writes that it lacks are lost.
    ///
    /// # Errors
    /// It does not run here, its files are not usable, or group 0 is not available.
    pub fn repair(
        &self,
        group: GroupId,
        goes_on_alone: bool,
    ) -> BoxFuture<'_, Result<Survey, KeyspaceError>> {
        Box::pin(async move {
            let running = self.group(group).filter(|_| group != GroupId(0));
            let replica = running.map(|running| running.replica).ok_or_else(no_replica)?;
            let (reply, answer) = oneshot::channel();
            self.repairs().push(Repair { group, replica, goes_on_alone, reply });
            self.0.wake_host.notify_one();
            answer.await.map_err(|_| unavailable("the member is stopping"))?
        })
    }

    /// Whether a backup is being restored into the cluster, as far as this member has applied group 0.
    pub fn is_restoring(&self) -> bool {
        matches!(
            self.0
                .default
                .reader()
                .by(etcd_machine::Caller::Server)
                .role(etcd_machine::AuthTable::RESTORE_ROLE),
            Ok(Some(_))
        )
    }

    pub(crate) fn repairs(&self) -> MutexGuard<'_, Vec<Repair>> {
        lock(&self.0.repairs)
    }
}

impl Repair {
    /// The replica must be stopped. Returns why the work failed, if it did.
    pub(crate) async fn run(self, keyspaces: &Keyspaces) -> Option<String> {
        let outcome = self.execute(keyspaces).await;
        let failure = outcome.as_ref().err().map(ToString::to_string);
        self.reply.send(outcome).ok(); // or the operator has left
        failure
    }

    async fn execute(&self, keyspaces: &Keyspaces) -> Result<Survey, KeyspaceError> {
        let (mut member, model) = self.open(keyspaces).await?;
        let survey = member.survey().clone();
        if self.goes_on_alone {
            let Repair { group, replica, .. } = *self;
            keyspaces
                .update_catalog(|catalog, members| {
                    catalog.with_survivor(group, replica, members).ok_or_else(no_replica)
                })
                .await?;
            fork::raise_counters(&mut member, &*model, keyspaces.last_fork()?.as_ref());
            // Before the log goes on, so that no mirror or archive takes its new entries for those of the old history.
            let draw = |last| Some(fork::draw(ForkCause::Repair, &Fork::history_after(last), survey.time_ms));
            keyspaces.record_fork(&draw).await?;
            supervisor::spawn_blocking(|| member.go_on_alone())
                .await
                .map_err(unavailable)?
                .map_err(unavailable)?;
            tracing::warn!(
                group = group.0,
                slot = survey.last.0,
                "repaired a group: this replica goes on alone"
            );
        }
        Ok(survey)
    }

    async fn open(&self, keyspaces: &Keyspaces) -> Result<(OfflineMember, Arc<dyn Model>), KeyspaceError> {
        let (config, catalog) = (keyspaces.config(), keyspaces.catalog());
        let found =
            catalog.group(self.group).and_then(|(keyspace, _)| keyspaces.model(&keyspace.model).cloned());
        let (Some(model), Storage::Directory(data_dir)) = (found, &config.storage) else {
            return Err(no_replica());
        };
        let (directory, keys) =
            (replica_directory(data_dir, self.group, self.replica.serial), config.encryption.clone());
        if !timing::wait_until(RELEASE_TIMEOUT, RELEASE_PAUSE, || !disk::is_in_use(&directory)).await {
            return Err(unavailable("a request still reads the replica"));
        }
        let open = move || model.open_offline(&directory, keys.as_ref()).map(|member| (member, model));
        supervisor::spawn_blocking(open).await.map_err(unavailable)?.map_err(unavailable)
    }
}

fn no_replica() -> KeyspaceError {
    unavailable("this member has no replica of the shard")
}
