//! Turns the items of the relay log into steps of the mirror's groups.
//!
//! Items are applied again after a crash, which changes nothing: a group takes each step once.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::{Catalog, Keyspace, KeyspaceError, Member};
use recovery_core::mirror::{Moment, Progress, Seal, Shard};
use sim_hooks::knob;
use state_machine::mirror::{Action, StepNumber};
use timeline::time::now_ms;
use tokio::time::Instant;
use types::assert_invariant;
use types::sync::lock;

use crate::Result;
use crate::conform::{Keyspaces, conform};
use crate::driver::Session;
use crate::error::Error;
use crate::parts::default_shard;
use crate::protocol::decode;
use crate::relay::{Batch, Head, Item, Kind, Stored};

/// The relay log is compacted after this many bytes, or after this long.
const COMPACT_BYTES: u64 = 16 << 20;
knob! {
    const COMPACT_INTERVAL: Duration = Duration::from_secs(30), simulated: Duration::from_secs(1)..=Duration::from_secs(5);
}

/// What the relay log has deleted since its last compaction.
pub(crate) struct Garbage {
    bytes: u64,
    since: Instant,
}

impl Default for Garbage {
    fn default() -> Garbage {
        Garbage { bytes: 0, since: Instant::now() }
    }
}

impl Session {
    /// The stored progress, unless a later role has taken over.
    pub(crate) async fn progress(&self) -> Result<Stored<Progress>> {
        self.relay.barrier().await?;
        let progress = self.relay.progress()?;
        // After the progress, since the head only advances.
        let Head { relay, sequence, .. } = self.relay.head()?;
        let is_ordered = [progress.value.applied(), progress.value.target().sequence, sequence].is_sorted();
        assert_invariant!(
            is_ordered,
            ProgressNeverRetreats,
            "{:?} is past the head {sequence}",
            progress.value
        );
        match progress.value.admits(self.role.generation) && relay == self.role.relay {
            true => Ok(progress),
            false => Err(Error::RoleChanged),
        }
    }

    /// Applies the cuts that are older than `delay_ms`.
    pub(crate) async fn apply_due(&self, delay_ms: u64) -> Result<()> {
        let mut progress = self.progress().await?;
        // The head first: if there is no cut afterwards, then none lies before it.
        let head = self.relay.head()?.sequence;
        let now_ms = now_ms();
        let is_due = |moment| progress.value.is_due(moment, delay_ms, now_ms);
        let due = self.relay.last_cut(progress.value.target().sequence, is_due)?;
        if progress.value.retarget(self.role.generation, due, head) {
            self.relay.advance(&mut progress).await?;
        }
        self.reach_target(&mut progress).await
    }

    /// Fixes the last cut that will ever be applied, which is no later than `until_ms` unless a later one was begun. `None` if there is no cut.
    pub(crate) async fn seal(&self, until_ms: i64) -> Result<Option<Moment>> {
        let mut progress = self.progress().await?;
        let last =
            self.relay.last_cut(progress.value.target().sequence, |moment| moment.source_ms <= until_ms)?;
        if progress.value.seal(self.role.generation, last) == Seal::Fixed {
            self.relay.advance(&mut progress).await?;
        }
        Ok(progress.value.target().moment)
    }

    pub(crate) async fn reach_target(&self, progress: &mut Stored<Progress>) -> Result<()> {
        let target = progress.value.target().sequence;
        while progress.value.applied() < target {
            let Batch { items, last, bytes } = self.relay.batch(progress.value.applied(), target)?;
            self.apply_batch(items).await?;
            progress.value.record_applied(last, bytes);
            self.relay.advance(progress).await?;
            if self.is_compaction_due(bytes) {
                self.relay.compact().await?;
            }
        }
        Ok(())
    }

    fn is_compaction_due(&self, deleted_bytes: u64) -> bool {
        let mut garbage = lock(&self.garbage);
        garbage.bytes += deleted_bytes;
        let is_due = garbage.bytes >= COMPACT_BYTES || garbage.since.elapsed() >= COMPACT_INTERVAL.get();
        if is_due {
            *garbage = Garbage::default();
        }
        is_due
    }

    /// Each shard takes its items in order, and the shards do so side by side.
    async fn apply_batch(&self, items: BTreeMap<u64, Item>) -> Result<()> {
        let mut by_shard = BTreeMap::<Shard, BTreeMap<u64, Item>>::new();
        for (sequence, item) in items {
            by_shard.entry(item.shard.clone()).or_default().insert(sequence, item);
        }
        let runs: Vec<_> = by_shard.into_values().map(|items| self.apply_in_order(items)).collect();
        join_all(runs).await.into_iter().collect()
    }

    async fn apply_in_order(&self, items: BTreeMap<u64, Item>) -> Result<()> {
        for (sequence, Item { kind, shard, body }) in items {
            // The odd numbers are for items that take two steps.
            let number = StepNumber { generation: self.role.relay, sequence: 2 * sequence };
            match kind {
                Kind::Step => self.mirror.step(&self.role, &shard, number, decode(body)?).await?,
                Kind::Keyspaces => self.apply_keyspaces(number, &decode(body)?).await?,
                Kind::Page => self.apply_page(sequence, &shard.keyspace, decode(body)?).await?,
                Kind::Digest => self.begin_own_digest(&shard, decode(body)?).await,
            }
        }
        Ok(())
    }

    /// The catalog is changed only between two steps of group 0, so a deposed leader cannot bring an older list back.
    async fn apply_keyspaces(&self, number: StepNumber, source: &Keyspaces) -> Result<()> {
        let keyspaces = self.mirror.keyspaces();
        self.mirror.step(&self.role, &default_shard(), number, Action::Mark).await?;
        let fits = |it: &Keyspace, option: &str, value: &str| {
            self.mirror.paging(&it.model).is_none_or(|paging| paging.fits(option, value, it.replicas))
        };
        let change = |own: &Catalog, members: &[Member]| -> Result<_, KeyspaceError> {
            let mirroring = keyspaces.default_store().mirroring().borrow().clone();
            let is_due = mirroring.is_some_and(|mirroring| mirroring.step == number);
            Ok(if is_due { conform(own, members, source, &fits)? } else { own.clone() })
        };
        keyspaces.update_catalog_for_mirror(&change).await.map_err(Error::Conform)?;
        let second = StepNumber { sequence: number.sequence + 1, ..number };
        self.mirror.step(&self.role, &default_shard(), second, Action::Mark).await
    }
}
