//! The leader's work: one task for each open transaction, and the removal of finished ones.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use etcd_machine::EventKind;
use futures_util::future::join_all;
use saga_core::{Answer, Millis, Step, Target, Transaction};
use service_kit::{Host, cluster_time};
use sim_hooks::{knob, planted, reached};
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use crate::admission::Admission;
use crate::delivery::{CatalogSource, Delivery};
use crate::error::DtmError;
use crate::parents::Parents;
use crate::records::{self, OPEN, Records, Writer};
use crate::stats::{Counted, Stats};
use crate::{callback, retention};

/// After the store has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How often a sleeping transaction looks at a time that is not confirmed, and so may jump.
const UNCONFIRMED_SLEEP_MAX: Duration = Duration::from_secs(1);

/// A call that has waited longer for its turn passes a barrier, as after a sleep. A shorter wait is no riskier than the call's own
/// way through the network, and a barrier would hold a quick service's place for longer than its call.
const WAIT_WITHOUT_BARRIER_MAX: Duration = Duration::from_millis(100);

knob! {
    /// How often finished transactions are removed.
    const REMOVE_EVERY: Duration = Duration::from_secs(60), simulated: Duration::from_millis(1000)..=Duration::from_millis(5000);
}

/// What outlives a leadership.
#[derive(Clone)]
pub(crate) struct Shared {
    pub host: Host,
    pub stats: Arc<Stats>,
    pub parents: Parents,
    pub admission: Arc<Admission>,
    pub catalog: CatalogSource,
    pub record_retention: Duration,
    pub gid_retention: Duration,
}

struct Driver {
    shared: Shared,
    records: Records,
    delivery: Delivery,
}

/// The task of one transaction.
struct Task {
    changed: Arc<Notify>,
    handle: AbortHandle,
}

/// Drives transactions whenever this member leads `system`.
pub(crate) async fn run(shared: Shared) {
    let drive = |system| {
        let delivery = Delivery {
            outbound: shared.host.outbound().clone(),
            catalog: shared.catalog.clone(),
            instances: shared.stats.instances.clone(),
        };
        let driver = Arc::new(Driver { shared: shared.clone(), records: Records(system), delivery });
        async move { driver.records.0.while_leading(|_epoch| driver.clone().lead()).await }
    };
    shared.host.with_system(drive).await;
}

async fn sleep_until(time: Millis) {
    let left = || Duration::from_millis(time.saturating_sub(records::now()));
    while !cluster_time::is_confirmed() && left() > UNCONFIRMED_SLEEP_MAX {
        sleep(UNCONFIRMED_SLEEP_MAX).await;
    }
    sleep(left()).await;
}

impl Driver {
    async fn lead(self: Arc<Self>) {
        let _is_leader = Counted::new(&self.shared.stats.is_leader);
        let follow = async {
            loop {
                let Err(error) = self.follow_open().await;
                tracing::warn!(%error, "cannot follow the open dtm transactions; starting again");
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::join!(
            follow,
            self.remove_finished(),
            self.shared.admission.share_estimates(&self.shared.host)
        );
    }

    /// Keeps a task running for each open transaction. Returning or being dropped ends them all.
    async fn follow_open(self: &Arc<Self>) -> Result<Infallible, DtmError> {
        self.records.0.barrier().await?;
        let (revision, gids) = self.records.gids_local(OPEN, "", 0)?;
        reached!("a new leader takes over open sagas", if !gids.is_empty());
        let mut watch = self.records.0.watch(OPEN, revision + 1);
        let mut running = JoinSet::new();
        let mut tasks: HashMap<String, Task> =
            gids.into_iter().map(|gid| (gid.clone(), self.spawn(&mut running, gid))).collect();
        loop {
            for event in watch.next().await?.into_iter().flat_map(|change| change.events) {
                let gid = records::name_in(&event.kv.key, OPEN.len());
                match (event.kind, tasks.get(&gid)) {
                    (EventKind::Put, Some(task)) if !task.handle.is_finished() => task.changed.notify_one(),
                    (EventKind::Put, _) => drop(tasks.insert(gid.clone(), self.spawn(&mut running, gid))),
                    (EventKind::Delete, _) => {
                        tasks.remove(&gid).into_iter().for_each(|task| task.changed.notify_one())
                    }
                }
            }
            while running.try_join_next().is_some() {}
        }
    }

    fn spawn(self: &Arc<Self>, running: &mut JoinSet<()>, gid: String) -> Task {
        let changed = Arc::new(Notify::new());
        let state = (self.clone(), gid, changed.clone());
        let task = serving::supervise("saga", state, |(driver, gid, changed)| driver.drive(gid, changed));
        Task { handle: serving::spawn_in(running, task), changed }
    }

    async fn drive(self: Arc<Self>, gid: String, changed: Arc<Notify>) {
        let _open = Counted::new(&self.shared.stats.open);
        let failures = self.shared.stats.failing.track(&gid);
        let mut answers = Vec::new();
        let mut is_fresh = true;
        loop {
            let transaction = match self.advance(&gid, &answers, std::mem::take(&mut is_fresh)).await {
                Ok(transaction) => transaction,
                Err(DtmError::UnknownGid | DtmError::Finished(_)) => return,
                Err(DtmError::InDoubt) => {
                    reached!("a saga is in doubt after a fork");
                    if let Ok(Some(record)) = self.records.load_local(&gid) {
                        failures.hold(&record.transaction);
                    }
                    answers.clear();
                    changed.notified().await;
                    continue;
                }
                Err(error) => {
                    tracing::warn!(%error, gid, "cannot update a dtm transaction; trying again");
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            answers.clear();
            failures.update(&transaction);
            match transaction.next_step(records::now()) {
                Step::Finished => return,
                Step::Call(targets) => answers = self.call_all(&transaction, targets, &changed).await,
                Step::SleepUntil(time) => {
                    let _retrying =
                        transaction.is_retrying().then(|| Counted::new(&self.shared.stats.retrying));
                    drop(transaction);
                    tokio::select! {
                        () = sleep_until(time) => {}
                        () = changed.notified() => is_fresh = true,
                    }
                }
            }
        }
    }

    /// `is_fresh`: a barrier or the record's own write has just been applied here, so calls may follow without another barrier.
    /// After a sleep they may not, or a leader that is cut off would go on calling.
    async fn advance(
        &self,
        gid: &str,
        answers: &[(Target, Answer)],
        is_fresh: bool,
    ) -> Result<Transaction, DtmError> {
        let change = |transaction: &mut Transaction| {
            transaction.advance(answers, records::now());
            Ok(())
        };
        if is_fresh && let (transaction, None) = self.records.plan_update(gid, Writer::Driver, &change)? {
            return Ok(transaction);
        }
        let began_at = Instant::now();
        let (transaction, has_changed) = self.records.update(gid, Writer::Driver, &change).await?;
        if has_changed {
            self.shared.admission.count_store_time(began_at.elapsed());
            self.shared.stats.count_change(&transaction);
        }
        Ok(transaction)
    }

    /// Returns the answers of the calls that were made. Those that are no longer due when their turn comes are left out.
    async fn call_all(
        &self,
        transaction: &Transaction,
        targets: Vec<Target>,
        changed: &Notify,
    ) -> Vec<(Target, Answer)> {
        let replan = watch::Sender::new(());
        let calls = targets.into_iter().map(|target| self.call(transaction, target, replan.subscribe()));
        // Boxed, so that the many transactions that only sleep do not carry a call's state.
        let mut calls = Box::pin(join_all(calls));
        // A call leaves the queue at once if it is no longer due, so that a rollback does not wait for that call's turn.
        let mut deadline = transaction.rolls_back_at();
        loop {
            tokio::select! {
                answers = &mut calls => return answers.into_iter().flatten().collect(),
                () = changed.notified() => {}
                () = sleep_until(deadline.unwrap_or_default()), if deadline.is_some() => deadline = None,
            }
            replan.send_replace(());
        }
    }

    async fn call(
        &self,
        transaction: &Transaction,
        target: Target,
        mut replan: watch::Receiver<()>,
    ) -> Option<(Target, Answer)> {
        if transaction.callback(target).url.is_empty() {
            return Some((target, Answer::Success));
        }
        let gid = &transaction.gid;
        let queued_at = Instant::now();
        let mut place = self.shared.admission.queue.enter(transaction.call_for(target));
        loop {
            tokio::select! {
                biased;
                () = place.turn() => break,
                Ok(()) = replan.changed() => {
                    if !self.is_due(gid, target) {
                        reached!("a saga's call leaves the queue without being made");
                        return None;
                    }
                }
            }
        }
        if queued_at.elapsed() > WAIT_WITHOUT_BARRIER_MAX {
            reached!("a saga's call has waited for its turn");
            if let Err(error) = self.records.0.barrier().await {
                tracing::debug!(%error, gid, "cannot confirm a queued call; planning it again");
                return None;
            }
        }
        if !self.is_due(gid, target) {
            return None;
        }
        let parent = self.shared.parents.get(gid);
        let answer = Box::pin(callback::call(&self.delivery, transaction, target, parent)).await;
        place.finish(&answer);
        self.shared.stats.count_call(&answer);
        Some((target, answer))
    }

    /// Whether the record, as this member has applied it, still asks for a call. A fork may have come too.
    fn is_due(&self, gid: &str, target: Target) -> bool {
        planted!(QueuedCallTrustsItsPlan => return true);
        let is_due = self.records.require_local(gid).and_then(|record| {
            Ok(!self.records.is_in_doubt(&record)? && record.transaction.is_due(target, records::now()))
        });
        // Without the call, the transaction's task reads the record again, and handles the error there.
        matches!(is_due, Ok(true))
    }

    async fn remove_finished(&self) {
        let Shared { record_retention, gid_retention, .. } = self.shared;
        loop {
            if let Err(error) = self.records.reduce_finished(retention::kept_since(record_retention)).await {
                tracing::warn!(%error, "cannot remove the records of finished dtm transactions");
            }
            if let Err(error) = self.records.forget_finished(retention::kept_since(gid_retention)).await {
                tracing::warn!(%error, "cannot remove the gids of finished dtm transactions");
            }
            sleep(REMOVE_EVERY.get().min(record_retention)).await;
        }
    }
}
