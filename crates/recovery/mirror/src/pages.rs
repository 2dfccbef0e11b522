//! Mirrors the keyspaces that have a ring and no log. Their model reads and merges them in pages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use keyspaces::export::pages::{Page, PageError, PagedReplica, Paging};
use recovery_core::mirror::Part;
use tokio::time::{Instant, sleep};
use types::Wire;

use crate::driver::{Failures, Session, Task};
use crate::error::{Error, Refusal};
use crate::protocol::{Messages, decode, unframed};
use crate::receive::hash_of;
use crate::relay::{Item, Kind, ReceivedCopy};
use crate::source::{Pass, Source};
use crate::{Mirror, RETRY_DELAY, Result};

/// Rings are read whole, and then not for this long, or for this many times as long as that took.
const REST_MIN: Duration = Duration::from_secs(2);
const REST_FACTOR: u32 = 10;

/// For each ring's id, the hashes of the pages that were last received, in their order.
pub(crate) type KnownPages = BTreeMap<u64, Vec<Option<u64>>>;

/// An archive's copy of a keyspace.
pub(crate) struct ArchivedCopy {
    pub(crate) model: String,
    /// A backup file of that model.
    pub(crate) file: Messages,
    pub(crate) time_ms: i64,
    /// Whether all members had answered for it.
    pub(crate) is_complete: bool,
}

impl Mirror {
    pub(crate) fn paging(&self, model: &str) -> Option<Arc<dyn Paging>> {
        self.keyspaces().model(model)?.paging()
    }

    /// This member's replica of `keyspace`, which reaches the others.
    pub(crate) fn paged_replica(&self, keyspace: &str) -> Result<Arc<dyn PagedReplica>> {
        let catalog = self.catalog()?;
        let open = |it: &keyspaces::Keyspace| self.paging(&it.model)?.open(keyspace, it.ring.as_ref()?.id);
        catalog
            .keyspace(keyspace)
            .and_then(open)
            .ok_or_else(|| Error::NotStarted { keyspace: keyspace.to_owned() })
    }

    /// Each page of this cluster's `keyspace`.
    pub(crate) fn own_pages(&self, keyspace: &str) -> Result<Messages> {
        let replica = self.paged_replica(keyspace)?;
        let pages = stream::try_unfold(Some(0), move |start| {
            let replica = replica.clone();
            async move {
                let Some(start) = start else { return Ok(None) };
                replica.read(start).await.map(|page| Some((page.to_bytes(), page.end)))
            }
        });
        let keyspace = keyspace.to_owned();
        Ok(pages.map_err(move |error| page_error(&keyspace, error)).boxed())
    }

    /// Each page of an archive's copy of `keyspace`.
    pub(crate) fn archived_pages(&self, keyspace: &str, copy: ArchivedCopy) -> Result<Messages> {
        let ArchivedCopy { model, file, is_complete, .. } = copy;
        let keyspace = keyspace.to_owned();
        let Some(paging) = self.paging(&model) else {
            return Err(Refusal::UnmirrorableModel { keyspace, model }.into());
        };
        let frames = unframed(file, paging.file_header_bytes());
        let next = move |(mut frames, start): (Messages, Option<u64>)| {
            let paging = paging.clone();
            let keyspace = keyspace.clone();
            async move {
                let Some(start) = start else { return Result::<_>::Ok(None) };
                loop {
                    let page = paging.page_of_frame(start, frames.try_next().await?, is_complete);
                    if let Some(page) = page.map_err(|error| page_error(&keyspace, error))? {
                        return Ok(Some((page.to_bytes(), (frames, page.end))));
                    }
                }
            }
        };
        Ok(stream::try_unfold((frames, Some(0)), next).boxed())
    }
}

impl Session {
    /// Reads every ring again and again. Never returns.
    pub(crate) async fn follow_rings(&self, source: &Source, failures: &Failures) {
        let mut known = KnownPages::new();
        loop {
            let begun = Instant::now();
            let outcome = self.receive_changed_rings(source, &mut known).await;
            // A pass that has waited for a silent source says nothing about its size.
            let factor = if failures.record(Task::Pages, outcome) { REST_FACTOR } else { 0 };
            sleep(REST_MIN.max(factor * begun.elapsed())).await;
        }
    }

    /// Each of an archive's copies is read once. A ring that fails does not stop the others.
    pub(crate) async fn receive_changed_rings(&self, source: &Source, known: &mut KnownPages) -> Result<()> {
        let received = self.relay.received_copies(self.role.relay)?;
        let mut outcome = Ok(());
        for ring in self.copied_rings()? {
            let is_received =
                |time_ms| received.contains(&ReceivedCopy { ring: ring.id, time_ms, is_whole: true });
            if let Source::Archived(archived) = source
                && archived.copy_time(&ring).is_none_or(is_received)
            {
                continue;
            }
            if let Err(error) = self.receive_ring(source, &ring, known, false).await {
                outcome = Err(error);
            }
        }
        outcome
    }

    /// Receives every ring from all members of the source. The cut that follows makes the pages count.
    pub(crate) async fn catch_up_rings(&self, source: &Source, known: &mut KnownPages) -> Result<()> {
        self.relay.barrier().await?;
        for ring in self.copied_rings()? {
            self.receive_ring(source, &ring, known, true).await?;
        }
        Ok(())
    }

    fn copied_rings(&self) -> Result<Vec<Part>> {
        Ok(self.relay.head()?.rings.into_iter().filter(|ring| ring.is_copied).map(|ring| ring.part).collect())
    }

    /// One pass. It appends only the pages that differ from the `known` ones, and lets entries be appended in between. With
    /// `needs_all` it fails unless every member of the source answers.
    async fn receive_ring(
        &self,
        source: &Source,
        ring: &Part,
        known: &mut KnownPages,
        needs_all: bool,
    ) -> Result<()> {
        let Pass { mut pages, copy_ms } = source.pass(self, ring).await?;
        if let Some(time_ms) = copy_ms {
            self.turn().await?.begin_copy(ring, time_ms).await?;
        }
        let hashes = known.entry(ring.id).or_default();
        let mut count = 0;
        while let Some(page) = pages.try_next().await? {
            if needs_all && !decode::<Page>(page.clone())?.is_complete {
                return Err(Error::IncompletePage { keyspace: ring.shard.keyspace.clone() });
            }
            let hash = Some(hash_of(&page));
            hashes.resize(hashes.len().max(count + 1), None);
            if hashes[count] != hash {
                let mut turn = self.turn().await?;
                if turn.appender.head.rings.iter().all(|known| known.part != *ring) {
                    return Ok(());
                }
                // If the write fails, either page may be the last in the relay log.
                hashes[count] = None;
                turn.push(Item { kind: Kind::Page, shard: ring.shard.clone(), body: page }).await?;
                turn.flush().await?;
                hashes[count] = hash;
            }
            count += 1;
        }
        hashes.truncate(count);
        if let Some(time_ms) = copy_ms {
            self.turn().await?.finish_copy(ring, time_ms).await?;
        }
        Ok(())
    }

    /// Merges the item `sequence` of the relay log. It waits a while for a new keyspace to start.
    pub(crate) async fn apply_page(&self, sequence: u64, keyspace: &str, page: Page) -> Result<()> {
        let has_started = || self.mirror.paged_replica(keyspace).is_ok();
        timing::wait_until(self.mirror.timeout(), RETRY_DELAY / 10, has_started).await;
        let replica = self.mirror.paged_replica(keyspace)?;
        let difference = replica.difference_to(page).await;
        let Some(rows) = difference.map_err(|error| page_error(keyspace, error))? else { return Ok(()) };
        // After the listing: a deposed leader must not delete keys that a later page, or a client of the promoted cluster, has written.
        if self.progress().await?.value.applied() >= sequence {
            return Ok(());
        }
        replica.merge(rows).await.map_err(|error| page_error(keyspace, error))
    }
}

pub(crate) fn page_error(keyspace: &str, source: PageError) -> Error {
    Error::Page { keyspace: keyspace.to_owned(), source }
}
