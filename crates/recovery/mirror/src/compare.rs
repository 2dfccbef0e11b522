//! Compares each shard's digest with the source's.
//!
//! The source digests its state at whatever slot it has. The mirror has not received that slot yet, so it can end a step there, and put an
//! item into the relay log at which it digests its own.

use std::time::Duration;

use keyspaces::GroupId;
use streams::MirroredDigest as Digest;
use timeline::time::{millis, now_ms};
use tokio::sync::oneshot;
use types::Slot;

use crate::api::Comparison;
use crate::driver::Session;
use crate::live::Live;
use crate::protocol;
use crate::relay::Item;
use crate::role::Shard;
use crate::{RETRY_DELAY, Result, lock};

const INTERVAL: Duration = Duration::from_secs(3600);
/// After a comparison that has failed, or found a difference.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The source's slot, and who waits for the mirror's digest at it.
pub(crate) type WantedDigest = (Slot, oneshot::Sender<Digest>);

impl Session {
    /// Never returns.
    pub(crate) async fn compare_regularly(&self, source: &Live) {
        loop {
            tokio::time::sleep(RETRY_DELAY).await;
            let is_consistent = self.relay.progress().is_ok_and(|progress| progress.value.moment.is_some());
            let last_ms = self.relay.report().digests.map(|last| last.time_ms);
            let wanted_ms = self.relay.comparison_wanted_ms();
            if !is_consistent
                || last_ms
                    .is_some_and(|last_ms| last_ms >= wanted_ms && now_ms() - last_ms < millis(INTERVAL))
            {
                continue;
            }
            if let Err(error) = self.compare(source, now_ms().max(wanted_ms)).await {
                tracing::debug!("cannot compare the mirror with its source now: {error}");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn compare(&self, source: &Live, time_ms: i64) -> Result<()> {
        let mut pending = Vec::new();
        for group in self.relay.head()?.positions.iter().map(|position| position.cursor.group) {
            let Some((shard, digest, own)) = self.begin_comparison(source, group).await? else { continue };
            let value = loop {
                if let Some(value) = source.call::<Option<u128>>(protocol::POLL_DIGEST, &digest).await? {
                    break value;
                }
            };
            pending.push((shard, group, value, own));
        }
        let mut comparison = Comparison { time_ms, ..Comparison::default() };
        for (shard, group, expected, mut own) in pending {
            let digest = loop {
                match tokio::time::timeout(RETRY_INTERVAL, &mut own).await {
                    Ok(digest) => break digest.ok(),
                    Err(_)
                        if self
                            .relay
                            .head()?
                            .positions
                            .iter()
                            .all(|position| position.cursor.group != group) =>
                    {
                        break None;
                    }
                    Err(_) => {}
                }
            };
            // It has been deleted, or is being copied again.
            let Some(digest) = digest else { continue };
            let found = loop {
                if let Some(value) = self.mirror.poll_digest(digest).await? {
                    break value;
                }
            };
            if found == expected {
                comparison.equal += 1;
                continue;
            }
            tracing::error!(%shard, slot = digest.slot.0, "the mirror's digest differs from its source's, so it copies the shard again");
            comparison.differing.push(shard.to_string());
            let mut turn = self.turn().await?;
            turn.appender.head.positions.retain(|position| position.cursor.group != group);
            turn.flush().await?;
        }
        self.relay.update_report(|report| report.digests = Some(comparison)).await
    }

    /// Nothing is received meanwhile, so the source's slot cannot be passed before it is known.
    async fn begin_comparison(
        &self,
        source: &Live,
        group: GroupId,
    ) -> Result<Option<(Shard, Digest, oneshot::Receiver<Digest>)>> {
        let mut turn = self.turn().await?;
        let Some(position) = turn.position(group).cloned() else { return Ok(None) };
        let (digest, (sender, own)): (Digest, _) =
            (source.call(protocol::BEGIN_DIGEST, &position.cursor).await?, oneshot::channel());
        lock(&self.wanted_digests).insert(position.shard.clone(), (digest.slot, sender));
        if digest.slot == position.cursor.slot {
            turn.appender.push(&Item::new(Item::DIGEST, &position.shard, &digest.slot));
            turn.flush().await?;
        }
        Ok(Some((position.shard, digest, own)))
    }

    /// The shard has applied the source's `slot`, and takes no further step until this returns.
    pub(crate) async fn begin_own_digest(&self, shard: &Shard, slot: Slot) {
        let is_wanted = lock(&self.wanted_digests).get(shard).is_some_and(|(wanted, _)| *wanted == slot);
        let Some((_, waiter)) = is_wanted.then(|| lock(&self.wanted_digests).remove(shard)).flatten() else {
            return;
        };
        let Some(group) = self.mirror.catalog().ok().and_then(|catalog| shard.group_in(&catalog)) else {
            return;
        };
        if let Some(digest) =
            self.mirror.begin_digest(group, slot).await.ok().filter(|digest| digest.slot == slot)
        {
            waiter.send(digest).ok(); // or the comparison has failed
        }
    }
}
