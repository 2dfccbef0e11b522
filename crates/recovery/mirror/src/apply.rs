//! Turns the items of the relay log into steps of the mirror's groups.
//!
//! A target is stored before any item up to it is applied, and every later driver goes on to that target. Items are applied again after a
//! crash, which changes nothing: a group takes each step once.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::{Catalog, KeyspaceError, Member};
use state_machine::mirror::{Action, StepNumber};
use timeline::time::now_ms;
use tokio::time::Instant;

use crate::conform::{Keyspaces, conform};
use crate::driver::Session;
use crate::protocol::decode;
use crate::relay::{Item, Mark, Moment, Progress, Stored};
use crate::role::Shard;
use crate::{RETRY_DELAY, Result, lock, unavailable};

/// The relay log is compacted after this many bytes, or after this long.
const COMPACT_BYTES: u64 = 16 << 20;
const COMPACT_INTERVAL: Duration = Duration::from_secs(30);

/// What the relay log has deleted since its last compaction, and when that was.
pub(crate) struct Garbage(u64, Instant);

impl Default for Garbage {
    fn default() -> Garbage {
        Garbage(0, Instant::now())
    }
}

impl Session {
    /// The stored progress, unless a later role has taken over.
    pub(crate) async fn progress(&self) -> Result<Stored<Progress>> {
        self.relay.barrier().await?;
        let progress = self.relay.progress()?;
        match progress.value.fence <= self.role.generation && self.relay.head()?.relay == self.role.relay {
            true => Ok(progress),
            false => Err(unavailable("the cluster's role has changed")),
        }
    }

    /// Applies the cuts that are older than `delay_ms`. The first copy is not delayed, and is applied as it comes.
    pub(crate) async fn apply_due(&self, delay_ms: u64) -> Result<()> {
        let mut progress = self.progress().await?;
        // The head first: if there is no cut afterwards, then none lies before it.
        let (target, head, due_ms) =
            (progress.value.target, self.relay.head()?, now_ms().saturating_sub_unsigned(delay_ms));
        let is_first = target.moment.is_none();
        let cut = self
            .relay
            .last_cut(target.sequence, |moment| is_first || delay_ms == 0 || moment.own_ms <= due_ms)?;
        let next =
            cut.or(is_first.then_some(Mark { sequence: head.sequence, moment: None })).unwrap_or(target);
        if next.sequence > target.sequence {
            (progress.value.target, progress.value.fence) = (next, self.role.generation);
            self.relay.advance(&mut progress).await?;
        }
        self.reach_target(&mut progress).await
    }

    /// Fixes the last cut that will ever be applied, which is no later than `until_ms` unless a later one was begun. `None` if there is no cut.
    pub(crate) async fn seal(&self, until_ms: i64) -> Result<Option<Moment>> {
        let mut progress = self.progress().await?;
        if progress.value.fence < self.role.generation {
            let target = progress.value.target;
            let last = self
                .relay
                .last_cut(target.sequence, |moment| moment.source_ms <= until_ms)?
                .unwrap_or(target);
            if last.moment.is_none() {
                return Ok(None);
            }
            (progress.value.target, progress.value.fence) = (last, self.role.generation);
            self.relay.advance(&mut progress).await?;
        }
        Ok(progress.value.target.moment)
    }

    pub(crate) async fn reach_target(&self, progress: &mut Stored<Progress>) -> Result<()> {
        let target = progress.value.target;
        while progress.value.applied < target.sequence {
            let (mut items, mut is_all) = self.relay.items(progress.value.applied, target.sequence)?;
            // These two cannot be repeated after later items, nor earlier items after them. So each is a batch of its own.
            let stands_alone = |(_, item): &(u64, Item)| matches!(item.kind, Item::KEYSPACES | Item::PAGE);
            let count = items.iter().position(stands_alone).map_or(items.len(), |position| position.max(1));
            is_all &= count == items.len();
            items.truncate(count);
            let (last, bytes) = (
                items.last().map(|(sequence, _)| *sequence),
                items.iter().map(|(_, item)| item.body.len() as u64).sum::<u64>(),
            );
            self.apply_batch(items).await?;
            progress.value.bytes += bytes;
            match last.filter(|_| !is_all) {
                Some(last) => progress.value.applied = last,
                None => (progress.value.applied, progress.value.moment) = (target.sequence, target.moment),
            }
            self.relay.advance(progress).await?;
            if self.is_compaction_due(bytes) {
                self.relay.compact().await?;
            }
        }
        Ok(())
    }

    fn is_compaction_due(&self, deleted_bytes: u64) -> bool {
        let mut garbage = lock(&self.garbage);
        garbage.0 += deleted_bytes;
        let is_due = garbage.0 >= COMPACT_BYTES || garbage.1.elapsed() >= COMPACT_INTERVAL;
        if is_due {
            *garbage = Garbage::default();
        }
        is_due
    }

    /// Each shard takes its items in order, and the shards do so side by side.
    async fn apply_batch(&self, items: Vec<(u64, Item)>) -> Result<()> {
        let mut by_shard = BTreeMap::<Shard, Vec<_>>::new();
        for (sequence, item) in items {
            by_shard.entry(item.shard.clone()).or_default().push((sequence, item));
        }
        let runs: Vec<_> = by_shard.into_values().map(|items| self.apply_in_order(items)).collect();
        join_all(runs).await.into_iter().collect()
    }

    async fn apply_in_order(&self, items: Vec<(u64, Item)>) -> Result<()> {
        for (sequence, Item { kind, shard, body }) in items {
            // The odd numbers are for items that take two steps.
            let number = StepNumber { generation: self.role.relay, sequence: 2 * sequence };
            match kind {
                Item::STEP => self.mirror.step(&self.role, &shard, number, decode(body)?).await?,
                Item::KEYSPACES => self.apply_keyspaces(number, &decode(body)?).await?,
                Item::PAGE => self.apply_page(sequence, &shard.keyspace, decode(body)?).await?,
                Item::DIGEST => self.begin_own_digest(&shard, decode(body)?).await,
                _ => return Err(unavailable("the relay log has an item of a newer version")),
            }
        }
        Ok(())
    }

    /// The catalog is changed only between two steps of group 0, so a deposed leader cannot bring an older list back.
    async fn apply_keyspaces(&self, number: StepNumber, source: &Keyspaces) -> Result<()> {
        let (keyspaces, default) = (self.mirror.keyspaces(), Shard::of_default());
        self.mirror.step(&self.role, &default, number, Action::Mark).await?;
        let change = |own: &Catalog, members: &[Member]| -> std::result::Result<_, KeyspaceError> {
            let is_due = keyspaces
                .default_store()
                .mirroring()
                .borrow()
                .as_ref()
                .is_some_and(|mirroring| mirroring.step == number);
            Ok(if is_due { conform(own, members, source)? } else { own.clone() })
        };
        let changed = keyspaces.update_catalog_for_mirror(&change).await;
        changed
            .map_err(|error| unavailable(format_args!("cannot create the source's keyspaces: {error}")))?;
        self.mirror
            .step(&self.role, &default, StepNumber { sequence: number.sequence + 1, ..number }, Action::Mark)
            .await
    }

    async fn apply_page(
        &self,
        sequence: u64,
        keyspace: &str,
        page: eventual_store::MirroredPage,
    ) -> Result<()> {
        let deadline = Instant::now() + self.mirror.timeout();
        while self.mirror.ring_store(keyspace).is_err() && Instant::now() < deadline {
            tokio::time::sleep(RETRY_DELAY / 10).await;
        }
        let (store, failed) = (self.mirror.ring_store(keyspace)?, |error| {
            unavailable(format_args!("keyspace {keyspace}: {error}"))
        });
        let rows = store.difference_to(page).await.map_err(failed)?;
        // After the listing: a deposed leader must not delete keys that a later page, or a client of the promoted cluster, has written.
        if rows.is_empty() || self.progress().await?.value.applied >= sequence {
            return Ok(());
        }
        store.merge_from_source(rows).await.map_err(failed)
    }
}
