//! Compares each shard's digest with the source's.
//!
//! The source digests its state at whatever slot it has. The mirror has not received that slot yet, so it can end a step there, and put an
//! item into the relay log at which it digests its own.

use std::time::Duration;

use keyspaces::GroupId;
use recovery_core::mirror::Shard;
use replica_reader::MirroredDigest as Digest;
use sim_hooks::knob;
use timeline::time::{millis, now_ms};
use tokio::sync::oneshot;
use types::Slot;
use types::sync::lock;

use crate::api::Comparison;
use crate::driver::{Failures, Session, Task};
use crate::live::Live;
use crate::parts::group_of;
use crate::protocol;
use crate::relay::{Item, Kind, Position};
use crate::{RETRY_DELAY, Result};

knob! {
    const INTERVAL: Duration = Duration::from_secs(3600), simulated: Duration::from_secs(3)..=Duration::from_secs(20);
}
/// After a comparison that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A digest that the mirror must begin once a shard has applied the source's `slot`.
pub(crate) struct WantedDigest {
    pub(crate) slot: Slot,
    begun: oneshot::Sender<Result<Digest>>,
}

/// One shard's comparison, once the source has its digest.
struct Pending {
    shard: Shard,
    /// The source's.
    group: GroupId,
    expected: u128,
    own: oneshot::Receiver<Result<Digest>>,
}

impl Session {
    /// Never returns.
    pub(crate) async fn compare_regularly(&self, source: &Live, failures: &Failures) {
        loop {
            tokio::time::sleep(RETRY_DELAY).await;
            let is_consistent = self.relay.progress().is_ok_and(|progress| progress.value.moment().is_some());
            let last_ms = self.relay.report().digests.map(|last| last.time_ms);
            let wanted_ms = self.relay.comparison_wanted_ms();
            if !is_consistent
                || last_ms.is_some_and(|last_ms| {
                    last_ms >= wanted_ms && now_ms() - last_ms < millis(INTERVAL.get())
                })
            {
                continue;
            }
            let outcome = self.compare(source, now_ms().max(wanted_ms)).await;
            let has_failed = outcome.is_err();
            match outcome {
                // The status shows the error only if an operator has asked for the comparison.
                Err(error) if last_ms.unwrap_or(0) >= wanted_ms => {
                    tracing::debug!("cannot compare the mirror with its source now: {}", error.describe())
                }
                outcome => _ = failures.record(Task::Compare, outcome),
            }
            if has_failed {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn compare(&self, source: &Live, time_ms: i64) -> Result<()> {
        let mut shards = Vec::new();
        for position in self.relay.head()?.positions {
            shards.extend(self.digest_at_source(source, position.cursor.group).await?);
        }
        let mut comparison = Comparison { time_ms, ..Comparison::default() };
        for mut pending in shards {
            let Some(digest) = self.await_own_digest(&mut pending).await? else { continue };
            if until_ready(|| self.mirror.poll_digest(digest)).await? == pending.expected {
                comparison.equal += 1;
                continue;
            }
            let shard = pending.shard;
            tracing::error!(%shard, slot = digest.slot.0, "the mirror's digest differs from its source's, so it stops following, and keeps its data");
            comparison.differing.push(shard.to_string());
        }
        let differs = !comparison.differing.is_empty();
        self.relay.update_report(|report| report.digests = Some(comparison)).await?;
        // Nothing says which of the two is right.
        while differs && self.mirror.store(self.role.diverge()).await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    /// `None` if the mirror no longer follows that group.
    async fn digest_at_source(&self, source: &Live, group: GroupId) -> Result<Option<Pending>> {
        // Nothing is received during this turn, so the source's slot cannot be passed before it is known.
        let mut turn = self.turn().await?;
        let Some(Position { shard, cursor }) = turn.position(group).cloned() else { return Ok(None) };
        let digest: Digest = source.call(protocol::BEGIN_DIGEST, &cursor).await?;
        let (begun, own) = oneshot::channel();
        lock(&self.wanted_digests).insert(shard.clone(), WantedDigest { slot: digest.slot, begun });
        if digest.slot == cursor.slot {
            turn.appender.push(&Item::new(Kind::Digest, &shard, &digest.slot));
            turn.flush().await?;
        }
        drop(turn);
        let expected = until_ready(|| source.call(protocol::POLL_DIGEST, &digest)).await?;
        Ok(Some(Pending { shard, group, expected, own }))
    }

    /// `None` if the shard has been deleted, or is being copied again.
    async fn await_own_digest(&self, pending: &mut Pending) -> Result<Option<Digest>> {
        loop {
            if let Ok(begun) = tokio::time::timeout(RETRY_INTERVAL, &mut pending.own).await {
                return begun.ok().transpose();
            }
            if self.relay.head()?.positions.iter().all(|position| position.cursor.group != pending.group) {
                return Ok(None);
            }
        }
    }

    /// The shard has applied the source's `slot`, and takes no further step until this returns.
    pub(crate) async fn begin_own_digest(&self, shard: &Shard, slot: Slot) {
        let is_wanted = lock(&self.wanted_digests).get(shard).is_some_and(|wanted| wanted.slot == slot);
        let Some(wanted) = is_wanted.then(|| lock(&self.wanted_digests).remove(shard)).flatten() else {
            return;
        };
        let begun = async {
            let Some(group) = group_of(shard, &self.mirror.catalog()?) else { return Ok(None) };
            // At a later slot, another driver has applied further entries.
            Ok(Some(self.mirror.begin_digest(group, slot).await?).filter(|digest| digest.slot == slot))
        };
        // An error fails the comparison, which must not pass for a shard that it could not read.
        if let Some(outcome) = begun.await.transpose() {
            _ = wanted.begun.send(outcome);
        }
    }
}

/// Each call of `poll` waits a while for the digest.
async fn until_ready<F: Future<Output = Result<Option<u128>>>>(poll: impl Fn() -> F) -> Result<u128> {
    loop {
        if let Some(value) = poll().await? {
            return Ok(value);
        }
    }
}
