//! Lets the replica with the longest log go on alone in a group without a quorum, while its member serves everything else.
//!
//! ```text
//!   stop the replica ──▶ open its files ──▶ the catalog retires the others ──▶ record the fork ──▶ a membership of one in its log ──▶ start it
//! ```
//!
//! The catalog decides between repairs that race. After a crash the group is still without a quorum, and the repair can be repeated.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use keyspace_catalog::{Catalog, GroupId, Replica};
use node::{OfflineMember, Storage, Survey};
use rpc::{Codec, Method};
use sim_hooks::planted;
use tokio::sync::oneshot;
use types::NodeId;
use types::sync::lock;

use crate::cluster::{Keyspaces, unavailable};
use crate::directory::replica_directory;
use crate::error::KeyspaceError;
use crate::fork::{self, Fork, ForkCause};
use crate::model::Model;

/// How long front-ends may take to let go of a stopped replica's files.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_PAUSE: Duration = Duration::from_millis(200);

/// A replica loads its whole state when it is opened.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);
const START_PAUSE: Duration = Duration::from_millis(50);

/// A group, and whether its replica goes on alone or is only surveyed.
const REPAIR: Method<(u64, bool), Result<LogEnd, String>> =
    Method::new("backup.repair", Codec::JSON, Codec::JSON);
const AFTER_POWER_CUT: Method<u64, Result<LogEnd, String>> =
    Method::new("keyspaces.after_power_cut", Codec::JSON, Codec::JSON);

/// The epoch and the slot of a log's last entry.
type LogEnd = (u64, u64);

/// What is done with a replica while it is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// The end of its log is read.
    Survey,
    /// It becomes the only replica, because an operator has given the others up.
    GoOnAlone,
    /// It becomes the only replica, and the other hosts copy it.
    GoOnAfterPowerCut,
}

/// The result of comparing the logs of a group.
pub(crate) struct Comparison {
    /// The member with the longest log.
    pub(crate) longest: NodeId,
    /// The members whose files cannot be used.
    pub(crate) unusable: Vec<NodeId>,
}

/// Work on the files of a replica, which the host stops for it.
pub(crate) struct Repair {
    pub(crate) group: GroupId,
    pub(crate) replica: Replica,
    work: Work,
    reply: oneshot::Sender<Result<Survey, KeyspaceError>>,
}

/// Answers the other members, until it is dropped.
pub(crate) async fn serve(keyspaces: Keyspaces) {
    let serving = keyspaces.clone();
    let _repairs = keyspaces.rpc().serve(&REPAIR, move |(group, goes_on_alone)| {
        let keyspaces = serving.clone();
        let work = if goes_on_alone { Work::GoOnAlone } else { Work::Survey };
        async move { Ok(keyspaces.work_here(GroupId(group), work).await) }
    });
    let serving = keyspaces.clone();
    let _power_cuts = keyspaces.rpc().serve(&AFTER_POWER_CUT, move |group| {
        let keyspaces = serving.clone();
        async move { Ok(keyspaces.work_here(GroupId(group), Work::GoOnAfterPowerCut).await) }
    });
    std::future::pending().await
}

impl Keyspaces {
    /// Makes the replica with the longest log among those of `survivors` the only one of its group, and returns its member. The writes
    /// that it lacks are lost.
    ///
    /// # Errors
    /// A survivor does not answer, none has usable files, or group 0 is not available.
    pub fn go_on_from_longest_log<'a>(
        &'a self,
        group: GroupId,
        survivors: &'a [NodeId],
    ) -> BoxFuture<'a, Result<NodeId, String>> {
        Box::pin(async move {
            let longest = self.compare_logs(group, survivors).await?.longest;
            self.work_at(longest, group, Work::GoOnAlone).await??;
            Ok(longest)
        })
    }

    /// Restarts the replicas of `survivors`, unless there is only one.
    pub(crate) async fn compare_logs(
        &self,
        group: GroupId,
        survivors: &[NodeId],
    ) -> Result<Comparison, String> {
        if let [longest] = *survivors {
            return Ok(Comparison { longest, unusable: Vec::new() });
        }
        let surveys =
            Vec::from_iter(survivors.iter().map(|&member| self.work_at(member, group, Work::Survey)));
        let mut ends = Vec::new();
        let mut unusable = Vec::new();
        let mut refusal = "no replica has survived".to_owned();
        for (&member, answer) in survivors.iter().zip(join_all(surveys).await) {
            // A survivor that falls silent may be the best, so that ends the repair. One with unusable files is passed over.
            match answer? {
                Ok(end) => ends.push((end, member)),
                Err(why) => {
                    unusable.push(member);
                    refusal = why;
                }
            }
        }
        let best = ends.iter().max();
        planted!(ShortestLogGoesOn => let best = ends.iter().min());
        Ok(Comparison { longest: best.ok_or(refusal)?.1, unusable })
    }

    /// The outer error says that `member` has not answered.
    pub(crate) async fn work_at(
        &self,
        member: NodeId,
        group: GroupId,
        work: Work,
    ) -> Result<Result<LogEnd, String>, String> {
        if member == self.0.default.id() {
            return Ok(self.work_here(group, work).await);
        }
        let answer = match work {
            Work::GoOnAfterPowerCut => {
                self.rpc().call(member, &AFTER_POWER_CUT, &group.0, CALL_TIMEOUT).await
            }
            Work::Survey | Work::GoOnAlone => {
                self.rpc().call(member, &REPAIR, &(group.0, work == Work::GoOnAlone), CALL_TIMEOUT).await
            }
        };
        answer.map_err(|error| format!("member {}: {error}", self.name_of(member)))
    }

    /// Has the host stop this member's replica for `work`, and waits until the replica runs again.
    async fn work_here(&self, group: GroupId, work: Work) -> Result<LogEnd, String> {
        let running = self.group(group).filter(|_| group != GroupId(0));
        let replica = running.map(|running| running.replica).ok_or_else(|| no_replica().to_string())?;
        let (reply, answer) = oneshot::channel();
        self.repairs().push(Repair { group, replica, work, reply });
        self.0.wake_host.notify_one();
        let survey =
            answer.await.map_err(|_| "the member is stopping")?.map_err(|error| error.to_string())?;
        timing::wait_until(CALL_TIMEOUT, START_PAUSE, || self.group(group).is_some()).await;
        Ok((survey.last_epoch, survey.last.0))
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
        let Repair { group, replica, work, .. } = *self;
        if work == Work::Survey {
            return Ok(survey);
        }
        let is_power_cut = work == Work::GoOnAfterPowerCut;
        let retire_others = if is_power_cut { Catalog::with_copies_of } else { Catalog::with_survivor };
        keyspaces
            .update_catalog(|catalog, members| {
                retire_others(catalog, group, replica, members).ok_or_else(no_replica)
            })
            .await?;
        // A mirror has the history of its source, which still has the entries that were lost here.
        let is_mirror = keyspaces.is_read_only() && keyspaces.relay().is_some();
        if !(is_power_cut && is_mirror) {
            fork::raise_counters(&mut member, &*model, keyspaces.last_fork()?.as_ref());
            // Before the log goes on, so that no mirror or archive takes its new entries for those of the old history.
            let draw = |last| Some(fork::draw(ForkCause::Repair, &Fork::history_after(last), survey.time_ms));
            keyspaces.record_fork(&draw).await?;
            if is_power_cut {
                keyspaces.record_loss(group, survey.time_ms).await?;
            }
        }
        supervisor::spawn_blocking(|| member.go_on_alone())
            .await
            .map_err(unavailable)?
            .map_err(unavailable)?;
        tracing::warn!(group = group.0, slot = survey.last.0, "repaired a group: this replica goes on alone");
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
