//! Moves the source's checkpoints, entries and cuts into the relay log.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use keyspaces::GroupId;
use service_kit::ApiError;
use state_machine::mirror::Action;
use streams::Cut;
use timeline::time::now_ms;
use tokio::time::Instant;
use types::{Fingerprinter, Slot};

use crate::conform::{self, Keyspaces};
use crate::driver::{Errors, Session};
use crate::protocol::{Fetch, Fetched, Run, decode};
use crate::relay::{Appender, Head, Item, Moment, Position, Ring};
use crate::role::{Part, Shard, rings_of, shards_of};
use crate::source::{Base, Source};
use crate::{RETRY_DELAY, Result, lock, unavailable};

/// One step holds a shard of the mirror for about as long as this many bytes of entries take to apply.
const STEP_BYTES: usize = 512 << 10;
/// One write of the relay log.
const FLUSH_BYTES: usize = 2 << 20;
/// The first copy is applied as it comes, so the relay log need not hold more than this of it.
const FIRST_COPY_BYTES_AHEAD: u64 = 32 << 20;

/// Eventual keyspaces are read whole, and then not for this long, or for this many times as long as that took.
const RING_REST_MIN: Duration = Duration::from_secs(2);
const RING_REST_FACTOR: u32 = 10;

/// The hash of each page that was last received, by its ring and its place in the pass.
pub(crate) type KnownPages = BTreeMap<(u64, usize), u64>;

/// The session's turn to append. If it is dropped with rows that are not stored, the next turn starts from what is.
pub(crate) struct Turn<'a> {
    session: &'a Session,
    _guard: tokio::sync::MutexGuard<'a, ()>,
    pub(crate) appender: Appender,
}

impl Session {
    pub(crate) async fn turn(&self) -> Result<Turn<'_>> {
        let guard = self.appending.lock().await;
        Ok(Turn { session: self, _guard: guard, appender: self.relay.appender(self.role.relay).await? })
    }

    /// Returns once the relay log ends with a cut that was taken after this call.
    pub(crate) async fn receive_cut(&self, source: &Source) -> Result<()> {
        let (mut turn, mut unfinished, mut own_ms) = (self.turn().await?, None, 0);
        loop {
            if unfinished.is_none() {
                own_ms = now_ms();
            }
            let Fetched { cut, version, runs, lost } =
                source.fetch(&Fetch { cut: unfinished.take(), ..turn.request() }).await?;
            if version > self.mirror.keyspaces().default_store().version() {
                return Err(ApiError::conflict(format_args!(
                    "the source has version {version}: upgrade this cluster, and finalize that"
                )));
            }
            let shards = shards_of(&cut.catalog);
            let is_kept = |it: &Position| {
                shards.contains(&Part { shard: it.shard.clone(), id: it.cursor.group.0 })
                    && !lost.contains(&it.cursor.group)
            };
            turn.appender.head.positions.retain(is_kept);
            // Group 0 is copied first, so that no other data is ever served under this cluster's own users.
            if turn.position(GroupId(0)).is_some() {
                turn.push_keyspaces(&cut);
                for run in runs {
                    turn.push_run(run).await?;
                }
            }
            if let Some(part) = shards.iter().find(|part| turn.position(GroupId(part.id)).is_none()) {
                if lost.contains(&GroupId(part.id)) {
                    tracing::warn!(shard = %part.shard, "the source no longer has the next entries, so the mirror copies the shard again");
                }
                turn.copy_shard(source, &cut, part).await?;
            } else if let Some(ring) = turn.appender.head.rings.iter().position(|ring| !ring.is_copied) {
                turn.copy_ring(source, ring).await?;
            } else if turn.has_reached(&cut) {
                let own_ms = if matches!(source, Source::Live(_)) { own_ms } else { cut.time_ms };
                if turn.appender.head.moment.is_none_or(|last| last.own_ms != own_ms) {
                    turn.appender.push_cut(Moment { source_ms: cut.time_ms, own_ms });
                }
                return turn.flush().await;
            } else {
                unfinished = Some(cut);
            }
            turn.flush().await?;
        }
    }

    /// Reads every eventual keyspace again and again. Never returns.
    pub(crate) async fn follow_rings(&self, source: &Source, errors: &Errors) {
        let (mut known, mut versions) = (KnownPages::new(), BTreeMap::new());
        loop {
            let (begun, mut outcome) = (Instant::now(), Ok(()));
            for Ring { part, .. } in self
                .relay
                .head()
                .map(|head| head.rings)
                .unwrap_or_default()
                .into_iter()
                .filter(|ring| ring.is_copied)
            {
                let version = source.pages_version(&part);
                if version.is_some() && versions.get(&part.id) == Some(&version)
                    || version.is_none() && matches!(source, Source::Archived(_))
                {
                    continue;
                }
                match self.receive_ring(source, &part, &mut known, false).await {
                    Ok(()) => _ = versions.insert(part.id, version),
                    Err(error) => {
                        outcome = Err(unavailable(format_args!(
                            "cannot read keyspace {}: {error}",
                            part.shard.keyspace
                        )))
                    }
                }
            }
            // A pass that has waited for a silent source says nothing about its size.
            let factor = if errors.note("rings", &outcome) { RING_REST_FACTOR } else { 0 };
            tokio::time::sleep(RING_REST_MIN.max(factor * begun.elapsed())).await;
        }
    }

    /// One pass. It appends only the pages that differ from the `known` ones, and lets entries be appended in between. With
    /// `needs_all` it fails unless every member of the source answers.
    pub(crate) async fn receive_ring(
        &self,
        source: &Source,
        ring: &Part,
        known: &mut KnownPages,
        needs_all: bool,
    ) -> Result<()> {
        let (mut pages, mut place) = (source.pages(self.role.timeline, ring).await?, 0);
        while let Some(page) = pages.try_next().await? {
            if needs_all && !decode::<eventual_store::MirroredPage>(page.clone())?.is_complete {
                return Err(unavailable(format_args!(
                    "a member of the source does not answer for keyspace {}",
                    ring.shard.keyspace
                )));
            }
            let hash = hash_of(&page);
            if known.get(&(ring.id, place)) != Some(&hash) {
                let mut turn = self.turn().await?;
                if turn.appender.head.rings.iter().all(|known| known.part != *ring) {
                    return Ok(());
                }
                known.remove(&(ring.id, place));
                turn.appender.push(&Item { kind: Item::PAGE, shard: ring.shard.clone(), body: page });
                turn.flush().await?;
                known.insert((ring.id, place), hash);
            }
            place += 1;
        }
        known.retain(|(id, other), _| *id != ring.id || *other < place);
        Ok(())
    }
}

impl Turn<'_> {
    pub(crate) fn position(&self, group: GroupId) -> Option<&Position> {
        self.appender.head.positions.iter().find(|position| position.cursor.group == group)
    }

    fn has_reached(&self, cut: &Cut) -> bool {
        cut.points
            .iter()
            .all(|point| self.position(point.group).is_none_or(|position| position.cursor.slot == point.slot))
    }

    fn request(&self) -> Fetch {
        let (head, role) = (&self.appender.head, &self.session.role);
        let cursors = head.positions.iter().map(|position| position.cursor).collect();
        let lag_ms = head.moment.map(|moment| (now_ms() - moment.own_ms).max(0).cast_unsigned());
        Fetch { mirror: role.cluster, timeline: role.timeline, cursors, cut: None, lag_ms }
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.session.relay.flush(&mut self.appender).await?;
        self.session.has_received.notify_one();
        Ok(())
    }

    async fn flush_if_large(&mut self) -> Result<()> {
        if self.appender.pending_bytes() < FLUSH_BYTES {
            return Ok(());
        }
        self.flush().await?;
        let Head { moment, bytes, .. } = self.appender.head;
        while moment.is_none() && bytes - self.session.relay.progress()?.value.bytes > FIRST_COPY_BYTES_AHEAD
        {
            tokio::time::sleep(RETRY_DELAY / 10).await;
        }
        Ok(())
    }

    fn push_keyspaces(&mut self, cut: &Cut) {
        let (head, hash) = (&mut self.appender.head, hash_of(&conform::definitions(&cut.catalog)));
        if std::mem::replace(&mut head.keyspaces, hash) == hash {
            return;
        }
        let (known, mut emptied) = (std::mem::take(&mut head.rings), Vec::new());
        for part in rings_of(&cut.catalog) {
            let known = known.iter().find(|ring| ring.part == part).cloned();
            emptied.extend(known.is_none().then(|| part.shard.keyspace.clone()));
            head.rings.push(known.unwrap_or(Ring { part, is_copied: false }));
        }
        self.appender.push(&Item::new(
            Item::KEYSPACES,
            &Shard::of_default(),
            &Keyspaces { catalog: cut.catalog.clone(), emptied },
        ));
    }

    /// A step ends where digests are to be compared.
    async fn push_run(&mut self, Run { group, payloads, fingerprint }: Run) -> Result<()> {
        let Some(index) =
            self.appender.head.positions.iter().position(|position| position.cursor.group == group)
        else {
            return Ok(());
        };
        let Position { shard, mut cursor } = self.appender.head.positions[index].clone();
        let compared = lock(&self.session.wanted_digests).get(&shard).map(|(slot, _)| *slot);
        let (mut step, mut bytes, count) = (Vec::new(), 0, payloads.len());
        for (number, payload) in (1..).zip(payloads) {
            (cursor.slot, bytes) = (cursor.slot.next(), bytes + payload.len());
            step.push(payload);
            if bytes >= STEP_BYTES || number == count || compared == Some(cursor.slot) {
                let first = Slot(cursor.slot.0 + 1 - step.len() as u64);
                self.appender.push(&Item::new(
                    Item::STEP,
                    &shard,
                    &Action::Entries(first, std::mem::take(&mut step)),
                ));
                if compared == Some(cursor.slot) {
                    self.appender.push(&Item::new(Item::DIGEST, &shard, &cursor.slot));
                }
                (bytes, cursor.fingerprint) = (
                    0,
                    if number == count {
                        fingerprint
                    } else {
                        cursor.fingerprint.filter(|_| !self.session.role.has_live_peer())
                    },
                );
                self.appender.head.positions[index].cursor = cursor;
                self.flush_if_large().await?;
            }
        }
        Ok(())
    }

    /// The shard gets its position with the last chunk, so a copy that breaks off begins again.
    async fn copy_shard(&mut self, source: &Source, cut: &Cut, Part { shard, id }: &Part) -> Result<()> {
        let point = cut
            .points
            .iter()
            .find(|point| point.group.0 == *id)
            .ok_or_else(|| unavailable(format_args!("a cut lacks shard {shard}")))?;
        let Base { cursor, chunks } = source.base(self.request(), point.group, point.slot).await?;
        lock(&self.session.wanted_digests).remove(shard);
        self.appender.push(&Item::new(
            Item::STEP,
            shard,
            &if chunks.is_some() { Action::Clear } else { Action::ClearAndFollow },
        ));
        if let Some(mut chunks) = chunks {
            while let Some(chunk) = chunks.try_next().await? {
                self.appender.push(&Item::new(Item::STEP, shard, &Action::Load(chunk)));
                self.flush_if_large().await?;
            }
        }
        self.appender.head.positions.push(Position { shard: shard.clone(), cursor });
        tracing::info!(%shard, slot = cursor.slot.0, "the mirror has received a copy of a shard");
        Ok(())
    }

    async fn copy_ring(&mut self, source: &Source, index: usize) -> Result<()> {
        let ring = self.appender.head.rings[index].part.clone();
        let mut pages = source.pages(self.session.role.timeline, &ring).await?;
        while let Some(body) = pages.try_next().await? {
            self.appender.push(&Item { kind: Item::PAGE, shard: ring.shard.clone(), body });
            self.flush_if_large().await?;
        }
        self.appender.head.rings[index].is_copied = true;
        Ok(())
    }
}

fn hash_of(bytes: &Bytes) -> u64 {
    let mut hasher = Fingerprinter::default();
    hasher.write(bytes);
    hasher.finish()
}
