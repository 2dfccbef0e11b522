//! Takes the steps of reshards that are this member's to take, and records their progress in the catalog.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use keyspaces::{Catalog, CatalogError, GroupId, Keyspace, Keyspaces};
use redis_machine::Request;
use redis_machine::reshard::{
    Cancellation, Layout, MoveLimits, Mover, Report, Side, SlotSet, Step, Transfer,
};
use service_kit::Host;
use sim_hooks::{knob, reached};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;
use types::Wire;

use super::invariants::{TransferCheck, check_fenced};
use super::replicas::Logs;
use super::steps::{SHARDS_AT_ONCE, ShardError, check_owners, report_of, send};
use crate::layout::{Replicas, layout_of};
use crate::link::Link;
use crate::shard::{Mode, Shard};

/// The most slots that are frozen at a time.
const ATTEMPT_SLOTS_MAX: u16 = 512;

knob! {
    /// About one log entry, so that writes to the frozen slots wait for a few commits.
    const ATTEMPT_BYTES_MAX: usize = 512 << 10, simulated: 2_048..=32_768;
}

/// Between two looks at whose turn it is, and before a step that failed is taken again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Between two records of progress. Each replaces the catalog.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);

/// Lets the front-ends take up added shards, and let go of emptied ones. One that is slower disconnects its subscribers.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// How long every replica is waited for, before the reshard names the member that holds it up.
const CONFIRM_WAIT: Duration = Duration::from_secs(5);

/// The same while clients wait too. The step is then taken without that member.
const BRIEF_CONFIRM_WAIT: Duration = Duration::from_millis(500);

/// A former leader's mover causes a refusal or two. This many in a row mean that the shards disagree.
const REFUSALS_MAX: u32 = 10;

/// Why a reshard cannot go on now, in words for the operator.
struct Obstacle(String);

impl From<ShardError> for Obstacle {
    fn from(error: ShardError) -> Obstacle {
        Obstacle(error.to_string())
    }
}

/// One reshard of one keyspace.
#[derive(Clone)]
struct Driver {
    host: Host,
    keyspaces: Keyspaces,
    name: String,
    /// Tells the keyspace from a later one of its name.
    first_group: GroupId,
    epoch: u32,
}

/// Runs a driver for each reshard in the catalog.
pub(crate) async fn supervise(host: Host, keyspaces: Keyspaces) {
    let (mut changes, mut tasks) = (keyspaces.changes(), JoinSet::new());
    let mut drivers: BTreeMap<(GroupId, u32), AbortHandle> = BTreeMap::new();
    loop {
        let catalog = changes.next().await;
        let mut earlier = std::mem::take(&mut drivers);
        for keyspace in catalog.keyspaces() {
            let Some(epoch) = layout_of(keyspace).and_then(|layout| layout.reshard_epoch()) else { continue };
            let (name, first_group) = (keyspace.name.clone(), keyspace.groups[0].id);
            let driver =
                Driver { host: host.clone(), keyspaces: keyspaces.clone(), name, first_group, epoch };
            let task = earlier.remove(&(first_group, epoch)).unwrap_or_else(|| {
                serving::spawn_in(&mut tasks, serving::supervise("reshard", driver, Driver::run))
            });
            drivers.insert((first_group, epoch), task);
        }
        earlier.values().for_each(AbortHandle::abort);
        while tasks.try_join_next().is_some() {}
    }
}

impl Driver {
    async fn run(self) {
        let mut has_aligned = false;
        loop {
            let catalog = self.keyspaces.catalog();
            if let Some((keyspace, layout)) = self.find(&catalog) {
                let shown = layout.reshard.as_ref().and_then(|reshard| reshard.obstacle.as_ref());
                if shown.is_some() && !has_aligned {
                    // If a shard is away, the obstacle says so already, or it is not needed yet.
                    has_aligned = matches!(self.align_epochs(keyspace, &layout).await, Ok(true));
                }
                if let (Err(Obstacle(reason)), _) | (_, Err(Obstacle(reason))) =
                    tokio::join!(self.take_turn(keyspace, &layout), self.fence(keyspace, &layout))
                    && shown != Some(&reason)
                {
                    tracing::warn!(keyspace = self.name, "the reshard waits: {reason}");
                    self.record(Some(&reason), &|_| {}).await.ok(); // it is only shown
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn find<'a>(&self, catalog: &'a Catalog) -> Option<(&'a Keyspace, Layout)> {
        let keyspace = catalog
            .keyspace(&self.name)
            .filter(|keyspace| keyspace.groups.first().is_some_and(|group| group.id == self.first_group))?;
        Some((keyspace, layout_of(keyspace).filter(|layout| layout.reshard_epoch() == Some(self.epoch))?))
    }

    /// Does the next part of the work, if this member leads the shard that is in charge of it.
    async fn take_turn(&self, keyspace: &Keyspace, layout: &Layout) -> Result<(), Obstacle> {
        let transfer = layout.pending().first().copied().filter(|_| layout.is_moving());
        let Some(shard) = self.led(keyspace, transfer.map_or(0, |transfer| transfer.source)) else {
            return Ok(());
        };
        match transfer {
            Some(transfer) => self.transfer(keyspace, layout, &shard, transfer).await,
            None if awaits_fence(layout) => Ok(()),
            None if layout.is_moving() => self.finish(keyspace, layout).await,
            None if keyspace.groups.iter().all(|group| group.is_ready()) => {
                self.prepare(keyspace, layout, &shard).await
            }
            None => Ok(()),
        }
    }

    /// Shard 0 enters the epoch first. From then on it refuses changes of what the added shards are seeded with.
    async fn prepare(&self, keyspace: &Keyspace, layout: &Layout, first: &Shard) -> Result<(), Obstacle> {
        if layout.cancellation().is_none() {
            // A survivor whose catalog lacked the reshard could not use its assigned shards.
            self.await_replicas(keyspace, |catalog| Logs::of(catalog, &all_groups(keyspace)).only_catalog())
                .await?;
        }
        let links: Vec<_> = (0..keyspace.groups.len()).map(|shard| self.link(keyspace, shard)).collect();
        // Clients are refused from the first assignment until the last, so none is made while a shard is away.
        send_to_all(&links, &Step::Inspect).await?;
        let shards: Vec<_> = (0..links.len()).collect();
        self.assign(layout, first, &links[0], 0).await?;
        for round in shards[1..].chunks(SHARDS_AT_ONCE) {
            try_join_all(Vec::from_iter(
                round.iter().map(|&shard| self.assign(layout, first, &links[shard], shard)),
            ))
            .await?;
        }
        self.record(None, &Layout::mark_prepared).await
    }

    /// Stops the movers of a cancelled reshard for good, and records which slots they have left on their way. The leader of shard 0 does it.
    async fn fence(&self, keyspace: &Keyspace, layout: &Layout) -> Result<(), Obstacle> {
        if !awaits_fence(layout) || self.led(keyspace, 0).is_none() {
            return Ok(());
        }
        self.await_replicas_briefly(keyspace, |catalog| {
            Logs::of(catalog, &all_groups(keyspace)).only_catalog()
        })
        .await;
        let links: Vec<_> = (0..layout.shard_count()).map(|shard| self.link(keyspace, shard)).collect();
        // Clients are refused from the first assignment until the record, so none is made while a shard is away.
        send_to_all(&links, &Step::Inspect).await?;
        // Every shard has been assigned before, and so keeps its slots.
        let reports =
            send_to_all(&links, &Step::Assign { epoch: self.epoch + 1, slots: SlotSet::default() }).await?;
        // Only a shard that has lost its log can refuse.
        if let Some(shard) = reports.iter().position(|report| !report.is_accepted) {
            return Err(ShardError::Inconsistent(shard).into());
        }
        check_fenced(self.epoch, &reports);
        reached!("a reshard is cancelled while slots are frozen", if reports.iter().any(|it| it.outgoing.is_some()));
        self.record(None, &|layout| layout.settle_cancellation(&reports)).await
    }

    /// Repeats the assignments that a quorum repair has undone. The leader of shard 0 does it. Returns whether it was done.
    async fn align_epochs(&self, keyspace: &Keyspace, layout: &Layout) -> Result<bool, Obstacle> {
        let Some(first) = self.led(keyspace, 0).filter(|_| layout.is_moving()) else { return Ok(false) };
        let links: Vec<_> = (0..layout.shard_count()).map(|shard| self.link(keyspace, shard)).collect();
        for (shard, report) in send_to_all(&links, &Step::Inspect).await?.iter().enumerate() {
            // A shard that was never assigned would be given slots that have moved, without their keys.
            if report.epoch < self.epoch && (report.epoch > 0 || has_moved_nothing(layout)) {
                self.assign(layout, &first, &links[shard], shard).await?;
            }
        }
        Ok(true)
    }

    /// Brings one shard into the epoch. An added one is seeded from the `first` before.
    async fn assign(
        &self,
        layout: &Layout,
        first: &Shard,
        link: &Link,
        shard: usize,
    ) -> Result<(), Obstacle> {
        if shard >= layout.map.shard_count() {
            first.barrier().await.map_err(|error| ShardError::Silent(0, error))?;
            for step in first.inspect(|state| state.seed_steps()).await {
                if !send(link, shard, step).await?.is_accepted {
                    return Err(Obstacle(format!(
                        "shard {shard} refuses the scripts, functions or settings of shard 0"
                    )));
                }
            }
        }
        let assign = Step::Assign { epoch: self.epoch, slots: layout.map.slots_of(shard) };
        match send(link, shard, assign).await?.is_accepted {
            true => Ok(()),
            false => Err(Obstacle("there are keys outside database 0; move or delete them".to_owned())),
        }
    }

    async fn transfer(
        &self,
        keyspace: &Keyspace,
        layout: &Layout,
        source: &Shard,
        transfer: Transfer,
    ) -> Result<(), Obstacle> {
        let target = self.link(keyspace, transfer.target);
        let is_first = has_moved_nothing(layout);
        if is_first && layout.cancellation().is_none() {
            sleep(SETTLE_TIME).await;
        }
        let limits = MoveLimits { slots: ATTEMPT_SLOTS_MAX, bytes: ATTEMPT_BYTES_MAX.get() };
        let mut mover = Mover::new(self.epoch, transfer, limits);
        if is_repairable(keyspace) {
            mover = mover.surrendering();
        }
        let both = [transfer.source, transfer.target].map(|shard| keyspace.groups[shard].id);
        // What the first new attempt builds on: the assignments, and the progress in the catalog.
        let mut unconfirmed = Some(if is_first { all_groups(keyspace) } else { both.to_vec() });
        let mut check = TransferCheck::default();
        let mut recorded = Instant::now();
        let mut refusals = 0;
        let unavailable = |error| ShardError::Silent(transfer.source, error);
        while let Some((side, step)) =
            mover.next_step(source.inspect_keys(|state| state.source_keys()).await.map_err(unavailable)?)
        {
            if mover.is_between_attempts() && self.awaits_fence() {
                return Ok(());
            }
            if mover.is_between_attempts()
                && let Some(groups) = unconfirmed.take()
            {
                self.await_replicas(keyspace, |catalog| Logs::of(catalog, &groups).and_catalog()).await?;
            } else if mover.is_discarding() {
                self.await_replicas(keyspace, |catalog| Logs::of(catalog, &both)).await?;
            } else if matches!(step, Step::Surrender(_)) {
                // A survivor that had the activation, but not the freeze, would have two owners of the slots.
                self.await_replicas_briefly(keyspace, |catalog| Logs::of(catalog, &both[..1])).await;
            }
            reached!("a slot moves in several chunks", if matches!(&step, Step::Load(chunk) if chunk.index > 0));
            check.before(&step);
            let report = match side {
                Side::Source => {
                    let outcome = source.run(&mut Request::Reshard(step.clone()), Mode::Log).await;
                    report_of(transfer.source, outcome)?
                }
                Side::Target => send(&target, transfer.target, step.clone()).await?,
            };
            reached!("a mover finds slots that an earlier one left frozen", if step == Step::Inspect && report.outgoing.is_some());
            check.after(side, &step, &report);
            let is_refused = !mover.on_report(report);
            let ends_attempt = step != Step::Inspect && mover.is_between_attempts();
            // Between two attempts no slot is frozen, so stopping or waiting delays no client.
            if (is_refused || ends_attempt) && (!is_leader(source) || self.awaits_fence()) {
                return Ok(());
            }
            if is_refused {
                refusals += 1;
                if refusals == REFUSALS_MAX {
                    return Err(ShardError::Inconsistent(transfer.source).into());
                }
                sleep(RETRY_INTERVAL).await;
            } else if ends_attempt {
                refusals = 0;
                if recorded.elapsed() >= RECORD_INTERVAL {
                    self.record_moved(keyspace, mover.moved(), &check).await?;
                    recorded = Instant::now();
                }
            }
        }
        self.record_moved(keyspace, mover.moved(), &check).await
    }

    async fn finish(&self, keyspace: &Keyspace, layout: &Layout) -> Result<(), Obstacle> {
        // Every front-end gets the time to take up the last map, and whoever watches a cancelled reshard to see that.
        sleep(SETTLE_TIME).await;
        check_owners(&self.host, &self.keyspaces, keyspace, layout).await?;
        tracing::info!(keyspace = self.name, "all slots of the reshard have moved");
        // After a cancellation that came meanwhile, shards may be in the next epoch already.
        let end = |layout: &mut Layout| {
            if !awaits_fence(layout) {
                layout.reshard = None;
            }
        };
        self.record(None, &end).await
    }

    /// Waits until the replicas that `choose` picks have logged all that is committed. No client may be waiting for the next step.
    async fn await_replicas(
        &self,
        keyspace: &Keyspace,
        choose: impl Fn(&Catalog) -> Logs,
    ) -> Result<(), Obstacle> {
        let started = Instant::now();
        while is_repairable(keyspace) {
            // They are chosen anew, because a member may be removed meanwhile.
            match choose(&self.keyspaces.catalog()).confirm(&self.host, CONFIRM_WAIT).await {
                Ok(()) => break,
                Err(error) if started.elapsed() >= CONFIRM_WAIT => return Err(Obstacle(error.to_string())),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
        Ok(())
    }

    /// The same for a step that must not wait for a member that is down. Without that member no key is lost, but a repair from it
    /// may leave the reshard stuck.
    async fn await_replicas_briefly(&self, keyspace: &Keyspace, choose: impl Fn(&Catalog) -> Logs) {
        if is_repairable(keyspace) {
            let logs = choose(&self.keyspaces.catalog());
            tokio::time::timeout(BRIEF_CONFIRM_WAIT, logs.confirm(&self.host, BRIEF_CONFIRM_WAIT)).await.ok();
        }
    }

    async fn record_moved(
        &self,
        keyspace: &Keyspace,
        moved: Transfer,
        check: &TransferCheck,
    ) -> Result<(), Obstacle> {
        check.before_recording(moved);
        // No mover looks at recorded slots again, so no replica may lack a step of theirs.
        let both = [moved.source, moved.target].map(|shard| keyspace.groups[shard].id);
        self.await_replicas(keyspace, |catalog| Logs::of(catalog, &both)).await?;
        self.record(None, &|layout| layout.map.record(moved)).await
    }

    /// Changes the layout, and removes the groups that it no longer needs, unless this reshard is over.
    async fn record(
        &self,
        obstacle: Option<&str>,
        change: &(dyn Fn(&mut Layout) + Sync),
    ) -> Result<(), Obstacle> {
        let update = self.keyspaces.update_catalog(|catalog, _| -> Result<Catalog, CatalogError> {
            let Some((keyspace, mut layout)) = self.find(catalog) else { return Ok(catalog.clone()) };
            layout.reshard.iter_mut().for_each(|reshard| reshard.obstacle = obstacle.map(str::to_owned));
            change(&mut layout);
            let next = catalog.with_layout(&self.name, layout.to_bytes().to_vec())?;
            match layout.group_count() {
                count if count < keyspace.groups.len() => next.truncate_shards(&self.name, count as u32),
                _ => Ok(next),
            }
        });
        update.await.map(drop).map_err(|error| Obstacle(format!("the catalog cannot be changed: {error}")))
    }

    fn awaits_fence(&self) -> bool {
        self.find(&self.keyspaces.catalog()).is_some_and(|(_, layout)| awaits_fence(&layout))
    }

    /// This member's replica of a shard, if it leads.
    fn led(&self, keyspace: &Keyspace, shard: usize) -> Option<Shard> {
        Replicas::find(&self.keyspaces, &self.name, keyspace.groups[shard].id)?.local.filter(is_leader)
    }

    fn link(&self, keyspace: &Keyspace, shard: usize) -> Link {
        Link::new(&self.host, &self.keyspaces, keyspace, shard, None)
    }
}

async fn send_to_all(links: &[Link], step: &Step) -> Result<Vec<Report>, ShardError> {
    let mut reports = Vec::new();
    for round in links.chunks(SHARDS_AT_ONCE) {
        let sends = round.iter().zip(reports.len()..).map(|(link, shard)| send(link, shard, step.clone()));
        reports.extend(try_join_all(Vec::from_iter(sends)).await?);
    }
    Ok(reports)
}

/// Whether a quorum repair must be able to go on with the reshard, from any of the keyspace's replicas.
fn is_repairable(keyspace: &Keyspace) -> bool {
    !keyspace.is_memory_only()
}

fn awaits_fence(layout: &Layout) -> bool {
    layout.cancellation() == Some(Cancellation::Requested)
}

fn has_moved_nothing(layout: &Layout) -> bool {
    layout.reshard.as_ref().is_some_and(|reshard| reshard.slots_total as usize == layout.slots_pending())
}

fn all_groups(keyspace: &Keyspace) -> Vec<GroupId> {
    keyspace.groups.iter().map(|group| group.id).collect()
}

fn is_leader(shard: &Shard) -> bool {
    shard.node().leader() == Some(shard.node().id())
}
