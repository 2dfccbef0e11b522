//! Brings back a shard with `--durability memory` whose replicas cannot elect a leader, because too many lost the ends of their logs.
//!
//! ```text
//!   ask the hosts ──all answer, no quorum──▶ compare the logs ──▶ ask again ──▶ the longest goes on alone: a fork ──▶ the others copy it
//! ```
//!
//! A minority that lost power needs none of this: the leader repairs it, and nothing is lost. Every host of a shard in doubt asks, so
//! that each can say what the shard waits for. One of them acts.
//!
//! Invariant (`NoForkBesideQuorum`): a shard forks only if no quorum of its replicas may vote. The hosts answer at different moments, so
//! their first answers do not prove that. Comparing the logs restarts the replicas and so ends any leadership. A later leader needs a
//! quorum that may vote, which the second answers would show.
//!
//! Not here: the decision (`verdict`), the report (`losses`), and the repair itself (`crate::repair`).

mod losses;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use consensus::Membership;
use futures_util::StreamExt;
use futures_util::future::join_all;
use keyspace_catalog::memory_only::DURABILITY_OPTION;
use keyspace_catalog::{Catalog, GroupId, Keyspace};
use rpc::{Codec, Method};
use sim_hooks::reached;
use types::NodeId;
use types::sync::lock;

pub use self::losses::LostWrites;
use self::verdict::{Answers, Report, Verdict};
use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;
use crate::group::RunningGroup;
use crate::observe::is_voter;
use crate::repair::Work;
use crate::scale::few_at_a_time;

/// A member that still opens its replicas answers `None`.
const ASK: Method<Vec<GroupId>, Option<Vec<Report>>> =
    Method::new("keyspaces.power_cut", Codec::WIRE, Codec::WIRE);

/// Between two rounds of questions.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);

/// Between two looks at this member's replicas, while none is in doubt and a keyspace skips syncs.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// After an attempt that failed. Each attempt restarts the shard's replicas.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// What becomes of a shard in which a replica lost the end of its log in a power cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AfterPowerCut {
    /// A quorum still has its log. This member's replica catches up from their leader.
    CatchingUp,
    /// It has no quorum, and the replicas of these members, which may have the longest log, do not answer.
    WaitsFor(Vec<String>),
    /// It has no quorum, and is about to go on from the longest log.
    GoingOn,
    /// It has no quorum, and cannot go on by itself, for this reason.
    Stuck(String),
}

/// The attempt that this member is to make for a shard.
struct Attempt {
    due_at: Instant,
    /// Why the one before has failed.
    failure: Option<String>,
}

struct Supervisor {
    keyspaces: Keyspaces,
    attempts: BTreeMap<GroupId, Attempt>,
    /// This member's replicas that have lost the ends of their logs, until they serve again.
    catching_up: BTreeSet<GroupId>,
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let asked = keyspaces.clone();
    let _reports = keyspaces.rpc().serve(&ASK, move |groups: Vec<GroupId>| {
        let keyspaces = asked.clone();
        async move { Ok(keyspaces.own_reports(&groups).await) }
    });
    let mut changes = keyspaces.changes();
    let mut catalog = changes.next().await;
    let mut supervisor = Supervisor { keyspaces, attempts: BTreeMap::new(), catching_up: BTreeSet::new() };
    loop {
        let doubted = supervisor.doubted(&catalog).await;
        supervisor.round(&catalog, &doubted).await;
        supervisor.conclude_catching_up().await;
        if doubted.is_empty() && supervisor.catching_up.is_empty() {
            let interval =
                if catalog.keyspaces().iter().any(skips_syncs) { IDLE_INTERVAL } else { Duration::MAX };
            tokio::time::timeout(interval, changes.next()).await.ok();
        } else {
            tokio::time::sleep(supervisor.keyspaces.scaled(BUSY_INTERVAL)).await;
        }
        catalog = supervisor.keyspaces.catalog();
    }
}

fn skips_syncs(keyspace: &Keyspace) -> bool {
    keyspace.options.get(DURABILITY_OPTION).is_some_and(|durability| durability == "memory")
}

impl Supervisor {
    /// The shards that this member must ask about. A replica may have skipped syncs although its keyspace no longer does.
    async fn doubted(&mut self, catalog: &Catalog) -> Vec<GroupId> {
        let mut doubted = Vec::new();
        // Under BFT no single log can be trusted.
        for own in self.keyspaces.groups().iter().filter(|own| own.node.trusts_peers()) {
            let has_lost_tail = has_lost_tail(own).await;
            if has_lost_tail {
                self.catching_up.insert(own.id);
            }
            let is_leaderless = own.node.leader().is_none();
            if has_lost_tail || is_leaderless && catalog.group(own.id).is_some_and(|(it, _)| skips_syncs(it))
            {
                doubted.push(own.id);
            }
        }
        doubted
    }

    /// Asks the hosts once, publishes what follows from their answers, and makes the attempts that are due.
    async fn round(&mut self, catalog: &Catalog, doubted: &[GroupId]) {
        let keyspaces = self.keyspaces.clone();
        let answers = keyspaces.ask_for_reports(catalog, doubted).await;
        let mut earlier = std::mem::take(&mut self.attempts);
        let mut outlooks = BTreeMap::new();
        let mut due = Vec::new();
        for (&id, answers) in &answers {
            let outlook = match keyspaces.judge(catalog, id, answers) {
                Verdict::NoPowerCut => continue,
                Verdict::HasQuorum if !self.catching_up.contains(&id) => continue,
                Verdict::HasQuorum => AfterPowerCut::CatchingUp,
                Verdict::WaitsFor(members) => {
                    reached!("a shard waits for a member after a power cut");
                    AfterPowerCut::WaitsFor(
                        members.into_iter().map(|member| keyspaces.name_of(member)).collect(),
                    )
                }
                Verdict::FilesLost => {
                    AfterPowerCut::Stuck("most of its replicas have lost their files".to_owned())
                }
                Verdict::GoOn { driver, .. } if driver != keyspaces.default_store().id() => {
                    AfterPowerCut::GoingOn
                }
                Verdict::GoOn { survivors, .. } => {
                    // A replica that is just getting its vote back should not be restarted.
                    let due_at = Instant::now() + keyspaces.config().election_timeout;
                    let attempt = earlier.remove(&id).unwrap_or(Attempt { due_at, failure: None });
                    if attempt.due_at <= Instant::now() {
                        due.push((id, survivors));
                    }
                    let outlook =
                        attempt.failure.clone().map_or(AfterPowerCut::GoingOn, AfterPowerCut::Stuck);
                    self.attempts.insert(id, attempt);
                    outlook
                }
            };
            outlooks.insert(id, outlook);
        }
        // A replica that cannot be opened is started again after a while, and its shard must not be tried sooner for that.
        earlier.retain(|_, attempt| attempt.failure.is_some() && attempt.due_at > Instant::now());
        self.attempts.append(&mut earlier);
        *lock(&keyspaces.0.power_cuts) = outlooks;

        let mut jobs = Vec::new();
        for (id, survivors) in due {
            let (keyspaces, answers) = (&keyspaces, &answers[&id]);
            jobs.push(async move { (id, keyspaces.go_on(id, &survivors, answers).await) });
        }
        let mut outcomes = few_at_a_time(jobs);
        while let Some((id, outcome)) = outcomes.next().await {
            self.attempts.remove(&id);
            if let Err(reason) = outcome {
                tracing::warn!(group = id.0, "a shard cannot go on after a power cut yet: {reason}");
                self.attempts
                    .insert(id, Attempt { due_at: Instant::now() + RETRY_DELAY, failure: Some(reason) });
            }
        }
    }

    /// A replica's files tell of the power cut until its first write after the repair. In an idle shard, the replica would therefore
    /// lose its vote again at its next start, and a plain restart of the cluster could fork.
    async fn conclude_catching_up(&mut self) {
        let mut writes = Vec::new();
        for id in std::mem::take(&mut self.catching_up) {
            let Some(own) = self.keyspaces.group(id) else { continue };
            if own.node.is_recovering() || !own.node.is_serving() {
                self.catching_up.insert(id);
                continue;
            }
            let timeout = self.keyspaces.config().election_timeout;
            // If it fails, the next election writes too.
            writes.push(async move { own.node.commit_empty(timeout).await.ok() });
        }
        few_at_a_time(writes).count().await;
    }
}

impl Keyspaces {
    /// What becomes of a shard that this member hosts, if a power cut has taken the vote of this member's replica or the shard's quorum.
    pub fn after_power_cut(&self, group: GroupId) -> Option<AfterPowerCut> {
        lock(&self.0.power_cuts).get(&group).cloned()
    }

    /// Makes the shard go on from the longest log, unless it turns out to have a quorum (`NoForkBesideQuorum`).
    async fn go_on(&self, id: GroupId, survivors: &[NodeId], earlier: &Answers) -> Result<(), String> {
        let current_catalog =
            async || self.current_catalog().await.map_err(|error: KeyspaceError| error.to_string());
        // The fork needs group 0, so without it the replicas would be restarted in vain.
        current_catalog().await?;
        let comparison = self.compare_logs(id, survivors).await?;
        let catalog = current_catalog().await?;
        let mut answers = self.ask_for_reports(&catalog, &[id]).await.remove(&id).unwrap_or_default();
        // A replica that could not be opened stays stopped for a while.
        for (member, answer) in earlier.iter().filter(|(member, _)| comparison.unusable.contains(member)) {
            answers.insert(*member, answer.clone());
        }
        match self.judge(&catalog, id, &answers) {
            Verdict::GoOn { survivors: again, .. } if again == survivors => {
                self.work_at(comparison.longest, id, Work::GoOnAfterPowerCut).await??;
                reached!("a shard goes on from its longest log after a power cut");
                Ok(())
            }
            _ => Ok(()), // the next round tells what has changed
        }
    }

    fn judge(&self, catalog: &Catalog, id: GroupId, answers: &Answers) -> Verdict {
        // A group that is not ready has served nobody, and is replaced instead (`crate::bootstrap`).
        let Some((keyspace, group)) = catalog.group(id).filter(|(_, group)| group.is_ready()) else {
            return Verdict::NoPowerCut;
        };
        let mut standbys = self.default_store().members();
        standbys.retain(|member| !keyspace.is_placed() && !is_voter(member));
        verdict::judge(group, &Vec::from_iter(standbys.iter().map(|member| member.id)), answers)
    }

    async fn ask_for_reports(&self, catalog: &Catalog, ids: &[GroupId]) -> BTreeMap<GroupId, Answers> {
        let groups = ids.iter().filter_map(|id| catalog.group(*id));
        let hosts =
            BTreeSet::from_iter(groups.flat_map(|(_, group)| group.all_replicas().map(|it| it.member)));
        let request = ids.to_vec();
        let ask = async |member: NodeId| {
            if member == self.default_store().id() {
                return self.own_reports(ids).await;
            }
            // Whatever the cause, the shard then waits for this member.
            self.rpc().call(member, &ASK, &request, self.scaled(self.config().election_timeout)).await.ok()?
        };
        let mut calls = Vec::new();
        for &member in &hosts {
            calls.push(ask(member));
        }
        let mut by_group = BTreeMap::from_iter(ids.iter().map(|id| (*id, Answers::new())));
        for (&member, reports) in hosts.iter().zip(join_all(calls).await) {
            let Some(reports) = reports else { continue };
            let mut reports = BTreeMap::from_iter(reports.into_iter().map(|report| (report.group, report)));
            for (id, answers) in &mut by_group {
                answers.insert(member, reports.remove(id));
            }
        }
        by_group
    }

    /// The reports of those of `groups` that run here.
    async fn own_reports(&self, groups: &[GroupId]) -> Option<Vec<Report>> {
        if self.is_starting() {
            return None;
        }
        let mut reports = Vec::new();
        for id in groups {
            let Some(own) = self.group(*id) else { continue };
            reports.push(Report {
                group: own.id,
                replica: own.replica,
                has_lost_tail: has_lost_tail(&own).await,
                is_recovering: own.node.is_recovering(),
                is_leader: own.is_leader(),
                membership: Membership::clone(&own.node.replication().membership),
            });
        }
        Some(reports)
    }
}

/// Whether a power cut is why the replica may not vote. An old copy of a disk lacks more than the latest writes.
async fn has_lost_tail(own: &Arc<RunningGroup>) -> bool {
    if !own.node.is_recovering() || own.node.has_old_disk() {
        return false;
    }
    let node = own.node.clone();
    supervisor::spawn_blocking(move || node.may_have_lost_tail()).await.is_ok_and(|has_lost| has_lost)
}
